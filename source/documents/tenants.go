package documents

import (
	"context"

	"github.com/kafkasync/kafkasync/source"
)

// maxShapes limits the statements that a connection keeps on the server, if tenants can make them
// differ. Postgres has up to three for each shape. A connection that reaches the limit is closed.
const maxShapes = 32

// cacheKey returns the key of a query's statement in pooledConn.statements.
func cacheKey(q source.Query) source.Query {
	if q.Shape == "" {
		return q
	}
	return source.Query{Shape: q.Shape, Exact: q.Exact}
}

func (c *pooledConn[C]) hasTooManyShapes() bool {
	if len(c.statements) < maxShapes {
		return false
	}

	shapes := 0
	for q := range c.statements {
		if q.Shape != "" {
			shapes++
		}
	}
	return shapes >= maxShapes
}

var _ source.Rebinder = (*documents[Conn])(nil)

// WithQuery implements source.Rebinder.
func (d *documents[C]) WithQuery(q source.Query) source.Documents {
	other := *d
	other.query = q
	return &other
}

// ListTables implements source.TenantCatalog.
func (l *Loader[C]) ListTables(ctx context.Context, schema string, names []string) (tables []source.TableState, err error) {
	err = l.WithConn(ctx, func(ctx context.Context, c C) (err error) {
		tables, err = c.ListTables(ctx, schema, names)
		return err
	})
	return tables, err
}

// ExplainAbsence implements source.TenantCatalog.
func (l *Loader[C]) ExplainAbsence(ctx context.Context, table string) (absence source.Absence, err error) {
	err = l.WithConn(ctx, func(ctx context.Context, c C) (err error) {
		absence, err = c.ExplainAbsence(ctx, table)
		return err
	})
	return absence, err
}

// keysQuery returns the query that runs MainTableFilter.KeysSQL for q.
func keysQuery(q source.Query, sql string) source.Query {
	keys := source.Query{Table: q.Table, SQL: sql}
	if q.Shape != "" {
		keys.Shape = q.Shape + " keys"
	}
	return keys
}
