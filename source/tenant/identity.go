package tenant

import (
	"strings"

	"github.com/kafkasync/kafkasync/source"
)

// usedIdentity is a tenant's identity without the columns that the query cannot use. DDL that
// leaves it equal has changed no document. It is "" if the verdict cannot tell.
//
// The tenants of a group have the same columns, so only the versions are the tenant's own.
func (d *Directory) usedIdentity(m *member, v *verdict) string {
	if v.sampleTables == nil {
		return ""
	}

	parts := []string{m.schemaID}
	for i := range m.tables {
		own, sample := &m.tables[i], &v.sampleTables[i]
		table := source.FullName(d.tenants.Match, own.Name)
		versions := strings.Fields(own.Versions)

		parts = append(parts, own.Frame)
		for n, c := range sample.Columns {
			if !v.trace.MayUse(table, c.Name) {
				continue
			}

			parts = append(parts, c.Definition)
			if n < len(versions) {
				parts = append(parts, versions[n])
			}
		}
	}
	return digest(parts)[:12]
}
