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

// labelRevision changes with the enum labels of the columns that the query may use, even if the
// change was undone. It is "" if they have none, or if the verdict cannot tell.
func (m *member) labelRevision(v *verdict, tenants *source.Tenants) string {
	var parts []string
	for i := range v.sampleTables {
		own, sample := &m.tables[i], &v.sampleTables[i]
		table := source.FullName(tenants.Match, own.Name)

		for n, revision := range strings.Fields(own.LabelRevisions) {
			if revision != "-" && n < len(sample.Columns) && v.trace.MayUse(table, sample.Columns[n].Name) {
				parts = append(parts, revision)
			}
		}
	}

	if len(parts) == 0 {
		return ""
	}
	return digest(parts)[:12]
}
