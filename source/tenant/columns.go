package tenant

import (
	"context"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
)

// Columns returns the columns of the documents: the tenant, and those that the query returns for
// most tenants.
func (d *Directory) Columns(ctx context.Context) ([]source.ResultColumn, error) {
	usual, err := d.usualVerdict(ctx, failureLifetime)
	if err != nil {
		return nil, err
	}

	first := source.ResultColumn{Name: d.tenants.Field, Type: source.TypeText, Key: true, Tenant: true}
	if !d.template.query.Exact {
		return slices.Concat([]source.ResultColumn{first}, usual.columns), nil
	}
	first.SQLType = "text"
	first.KeyOrder = 1

	names, err := d.Names(ctx)
	if err != nil {
		return nil, err
	}

	groups := d.acceptedGroups()
	columns := []source.ResultColumn{first}
	for _, c := range usual.columns {
		if c.KeyOrder > 0 {
			c.KeyOrder++
		}

		c.Tenants = names
		c.UsualType = c.SQLType
		c.SQLType = sharedType(&c, c.SQLType)
		for _, g := range groups {
			if own := slicesx.Find(g.columns, func(other source.ResultColumn) bool { return other.Name == c.Name }); own != nil {
				c.SQLType = source.CommonType(c.SQLType, sharedType(&c, own.SQLType))
			}
		}
		columns = append(columns, c)
	}
	return columns, nil
}

// sharedType replaces a tenant's own type. Dropping the tenant would drop a target's column with
// it.
func sharedType(c *source.ResultColumn, sqlType string) string {
	switch {
	case !c.IsTenantType(sqlType):
		return sqlType
	case strings.HasSuffix(sqlType, "[]"):
		return "text[]"
	}
	return "text"
}
