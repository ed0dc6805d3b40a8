package migration

import (
	"context"
	"maps"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/definition"
	"github.com/kafkasync/kafkasync/source/postgres/catalog"
	"github.com/kafkasync/kafkasync/source/postgres/server"
)

// Logical decoding reports no DDL, so the catalog is polled. To read the full definitions of
// thousands of tables each time would be too slow, and a query that locks a table would queue
// behind a migration. So a hash over the xmin of each table's catalog rows shows which tables have
// changed, and only those are read, in one snapshot and without locks.

// tableVersion changes whenever a table's definition may have. DDL gives each catalog row that it
// writes a new xmin, whereas VACUUM and ANALYZE keep it.
type tableVersion struct {
	storage, columns int64
	types            int64 // of all enums and composite types; 0 if the table has only built-in ones
}

const (
	// columnVersionSQL describes a row in pg_attribute a. columnsVersionSQL aggregates those of a
	// table, dropped columns included.
	columnVersionSQL  = `hashtext(a.xmin::text)::bigint`
	columnsVersionSQL = `sum(` + columnVersionSQL + `)::bigint`

	// The lateral join keeps the server from reading all of pg_attribute, most of which describes
	// system columns and indexes.
	tableVersionsSQL = `SELECT t.oid, v.columns, v.has_user_types FROM unnest($1::oid[]) t (oid)
	CROSS JOIN LATERAL (SELECT ` + columnsVersionSQL + ` AS columns, bool_or(a.atttypid >= 16384) AS has_user_types
		FROM pg_attribute a WHERE a.attrelid = t.oid AND a.attnum > 0) v
	WHERE v.columns IS NOT NULL`

	typesVersionSQL = `SELECT ((SELECT coalesce(sum(hashtext(xmin::text)), 0) FROM pg_enum) + (SELECT coalesce(` + columnsVersionSQL + `, 0)
		FROM pg_attribute a WHERE a.attrelid = ANY(ARRAY(SELECT oid FROM pg_class WHERE relkind = 'c'))))::bigint`
)

// queryTableVersions returns the versions of the tables that exist. storage is Catalog.Storage.
func queryTableVersions(ctx context.Context, conn *pgx.Conn, oids []uint32, storage map[uint32]int64) (map[uint32]tableVersion, error) {
	const operation = "checking for changed columns"

	versions := make(map[uint32]tableVersion, len(oids))
	var withUserTypes []uint32

	var oid uint32
	var columns int64
	var hasUserTypes bool
	rows, _ := conn.Query(ctx, tableVersionsSQL, oids) // ForEachRow returns the error
	_, err := pgx.ForEachRow(rows, []any{&oid, &columns, &hasUserTypes}, func() error {
		versions[oid] = tableVersion{storage: storage[oid], columns: columns}
		if hasUserTypes {
			withUserTypes = append(withUserTypes, oid)
		}
		return nil
	})
	if err != nil || len(withUserTypes) == 0 {
		return versions, server.Classify(err, operation)
	}

	types, err := server.QueryValue[int64](ctx, conn, operation, typesVersionSQL)
	for _, oid := range withUserTypes {
		version := versions[oid]
		version.types = types
		versions[oid] = version
	}
	return versions, err
}

// observed is a table as the catalog shows it, without what only the stored definition knows:
// former column names, and which partitions have had rows.
type observed struct {
	definition.Table

	primaryKey []string
	origins    map[uint32]origin // by the OID of a file's relation
	// columnVersions are the terms of ColumnsVersion, in the order of the columns' ids.
	columnVersions []int64
	// staysLogged is set if the publication names the table. Postgres then refuses SET UNLOGGED.
	staysLogged bool
	// labelsByXmin holds the enum labels under the names that formats before 12 have stored.
	labelsByXmin map[string]string
}

// origin is what the catalog says of how a file came into its table.
type origin struct {
	// writtenBy holds the transactions that wrote the row of the relation in pg_class last, and
	// then those of its indexes. Whatever replaces the file writes all, and other DDL only some.
	writtenBy  []uint32
	attachedBy uint32 // to its own parent
}

// onlyAddsColumnsTo reports whether no catalog row of an earlier definition's columns has changed.
func (o *observed) onlyAddsColumnsTo(before *definition.Table) bool {
	var sum int64
	for _, version := range o.columnVersions {
		if sum += version; sum == before.ColumnsVersion {
			return true
		}
	}
	return false
}

// succeed returns the definition that follows before. A partition that only the WAL has shown stays
// in it while the catalog's snapshot may have been too old to see that partition.
func (o *observed) succeed(before *definition.Table, snapshot server.Snapshot) *definition.Table {
	after := o.Clone()
	after.Inherit(before)

	for _, was := range before.Files {
		_, exists := o.origins[was.Relation]
		if was.Node == 0 && !exists && !snapshot.HasEnded(was.Writer) {
			after.Files = append(after.Files, was)
		}
	}

	former := before.FilesByRelation()
	for i := range after.Files {
		after.Files[i].Filled = former[after.Files[i].Relation].Filled
	}
	sortFiles(after.Files)
	return after
}

// readTables returns those of the tables that exist, all as of one moment. It locks none of them.
func (w *Watch) readTables(ctx context.Context, conn *pgx.Conn, oids []uint32) (found map[uint32]*observed, _ error) {
	options := pgx.TxOptions{IsoLevel: pgx.RepeatableRead, AccessMode: pgx.ReadOnly}

	err := pgx.BeginTxFunc(ctx, conn, options, func(tx pgx.Tx) (err error) {
		if found, err = w.readKeys(ctx, tx, oids); err != nil {
			return err
		}
		if err := readColumns(ctx, tx, oids, found); err != nil {
			return err
		}
		if err := readFiles(ctx, tx, oids, found); err != nil {
			return err
		}
		return w.readFilesOfChildren(ctx, tx, found)
	})
	return found, server.Classify(err, "reading the definitions of tables")
}

const keysSQL = `SELECT c.oid, ARRAY(SELECT ` + columnVersionSQL + ` FROM pg_attribute a WHERE a.attrelid = c.oid AND a.attnum > 0 ORDER BY a.attnum),
		EXISTS (SELECT FROM pg_publication_rel r JOIN pg_publication p ON p.oid = r.prpubid
			WHERE r.prrelid = c.oid AND p.pubname = $2::name AND NOT p.puballtables),
		` + catalog.KeysSQL + `
	FROM pg_class c WHERE c.oid = ANY($1::oid[])`

// readKeys returns the tables with their default keys, and without columns and files.
func (w *Watch) readKeys(ctx context.Context, tx pgx.Tx, oids []uint32) (map[uint32]*observed, error) {
	found := make(map[uint32]*observed, len(oids))

	var oid uint32
	var versions []int64
	var staysLogged bool
	var primary, identity []string
	rows, _ := tx.Query(ctx, keysSQL, oids, w.publication) // ForEachRow returns the error
	_, err := pgx.ForEachRow(rows, []any{&oid, &versions, &staysLogged, &primary, &identity}, func() error {
		key := source.DefaultKey(w.selector, w.tables[oid].Name, primary, identity)
		o := &observed{
			primaryKey:     slices.Clone(key),
			origins:        map[uint32]origin{},
			columnVersions: slices.Clone(versions),
			staysLogged:    staysLogged,
		}
		for _, version := range versions {
			o.ColumnsVersion += version
		}

		found[oid] = o
		return nil
	})
	return found, err
}

// columnsSQL hashes an expression's stored tree, which refers to columns by number. pg_get_expr
// would print their names, and wait for a lock on the table.
const columnsSQL = `SELECT a.attrelid, a.attname, a.attnum, a.atttypid, format_type(a.atttypid, a.atttypmod),
		CASE WHEN a.attgenerated = '' THEN '' ELSE (SELECT hashtextextended(d.adbin::text, 0)::text
			FROM pg_attrdef d WHERE d.adrelid = a.attrelid AND d.adnum = a.attnum) END
	FROM unnest($1::oid[]) t (oid)
	CROSS JOIN LATERAL (SELECT * FROM pg_attribute WHERE attrelid = t.oid AND attnum > 0 AND NOT attisdropped ORDER BY attnum) a
	ORDER BY a.attrelid, a.attnum`

func readColumns(ctx context.Context, tx pgx.Tx, oids []uint32, found map[uint32]*observed) error {
	// The columns that have each user type, as the table's OID and the column's id.
	type columnRef struct {
		table uint32
		id    int
	}
	users := map[uint32][]columnRef{}

	var oid, typeOID uint32
	var c definition.Column
	rows, _ := tx.Query(ctx, columnsSQL, oids) // ForEachRow returns the error
	_, err := pgx.ForEachRow(rows, []any{&oid, &c.Name, &c.ID, &typeOID, &c.Type, &c.Expression}, func() error {
		found[oid].Columns = append(found[oid].Columns, c)
		if typeOID >= firstUserOID {
			users[typeOID] = append(users[typeOID], columnRef{oid, c.ID})
		}
		return nil
	})
	if err != nil || len(users) == 0 {
		return err
	}

	types, err := server.Collect(ctx, tx.Conn(), pgx.RowToStructByPos[userType], userTypesSQL, slices.Collect(maps.Keys(users)))
	labelsByXmin := map[string]string{}
	for _, t := range types {
		maps.Copy(labelsByXmin, t.LabelsByXmin)

		for _, ref := range users[t.OID] {
			found[ref.table].labelsByXmin = labelsByXmin
			column := found[ref.table].ColumnWithID(ref.id)
			column.Type = t.Name
			column.Labels = t.Labels
		}
	}
	return err
}

// filesSQL lists the files of tables. A partition whose DETACH CONCURRENTLY has begun has left.
const filesSQL = `WITH RECURSIVE tree (root, oid, attachment, attached_by) AS (
		SELECT oid, oid, 0::bigint, '0'::xid FROM unnest($1::oid[]) asked (oid)
		UNION ALL
		SELECT t.root, i.inhrelid, t.attachment + hashtext(i.xmin::text), i.xmin
		FROM tree t JOIN pg_class parent ON parent.oid = t.oid AND parent.relkind = 'p'
		JOIN pg_inherits i ON i.inhparent = t.oid AND NOT i.inhdetachpending)
	SELECT t.root, c.oid, c.relfilenode, t.attachment, c.relpersistence = 'u',
		c.xmin || ARRAY(SELECT x.xmin FROM pg_index i JOIN pg_class x ON x.oid = i.indexrelid WHERE i.indrelid = c.oid), t.attached_by
	FROM tree t JOIN pg_class c ON c.oid = t.oid AND c.relkind = 'r'
	ORDER BY c.oid`

func readFiles(ctx context.Context, tx pgx.Tx, oids []uint32, found map[uint32]*observed) error {
	var oid uint32
	var f definition.File
	var from origin
	into := []any{&oid, &f.Relation, &f.Node, &f.Attachment, &f.Unlogged, &from.writtenBy, &from.attachedBy}

	rows, _ := tx.Query(ctx, filesSQL, oids) // ForEachRow returns the error
	_, err := pgx.ForEachRow(rows, into, func() error {
		found[oid].Files = append(found[oid].Files, f)
		found[oid].origins[f.Relation] = from
		from.writtenBy = nil // so that the next Scan does not overwrite the stored slice
		return nil
	})
	return err
}
