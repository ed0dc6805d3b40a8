package catalog

import (
	"context"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/postgres/server"
)

// familiesSQL pairs each table with all that inherit from it. A foreign table's writes are not logged.
const familiesSQL = `WITH RECURSIVE tree (root, oid) AS (
		SELECT p.oid, i.inhrelid FROM pg_class p JOIN pg_inherits i ON i.inhparent = p.oid
		WHERE p.relkind = 'r' AND p.relhassubclass AND p.relpersistence <> 't'
		UNION
		SELECT t.root, i.inhrelid FROM tree t JOIN pg_inherits i ON i.inhparent = t.oid)
	SELECT n.nspname, c.relname, ` + KeysSQL + `, cn.nspname, child.relname, child.oid,
		(SELECT sum(hashtext(i.xmin::text)) FROM pg_inherits i WHERE i.inhrelid = child.oid), child.relkind <> 'r'
	FROM tree t JOIN pg_class c ON c.oid = t.root JOIN pg_namespace n ON n.oid = c.relnamespace
	JOIN pg_class child ON child.oid = t.oid JOIN pg_namespace cn ON cn.oid = child.relnamespace
	WHERE child.relpersistence <> 't' ORDER BY c.oid, child.oid`

// Families returns the tables from which others inherit. It leaves out the given Hypertables,
// because TimescaleDB moves the rows of their chunks about.
func Families(ctx context.Context, conn *pgx.Conn, sel source.Selector, hypertables []string) (all []source.Family, _ error) {
	var parentSchema, parent, schema, name string
	var primary, identity []string
	var child source.Child
	into := []any{&parentSchema, &parent, &primary, &identity, &schema, &name, &child.OID, &child.Attachment, &child.Excluded}

	rows, _ := conn.Query(ctx, familiesSQL) // ForEachRow returns the error
	_, err := pgx.ForEachRow(rows, into, func() error {
		if parent := source.FullName(parentSchema, parent); len(all) == 0 || all[len(all)-1].Parent != parent {
			key := source.DefaultKey(sel, parent, primary, identity)
			all = append(all, source.Family{Parent: parent, PrimaryKey: slices.Clone(key)})
		}

		child.Name = source.FullName(schema, name)
		family := &all[len(all)-1]
		family.Children = append(family.Children, child)
		return nil
	})
	if err != nil {
		return nil, server.Classify(err, "listing child tables")
	}

	return slices.DeleteFunc(all, func(f source.Family) bool { return slices.Contains(hypertables, f.Parent) }), nil
}
