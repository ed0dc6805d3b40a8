package catalog

import (
	"cmp"
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/faults"
	"github.com/kafkasync/kafkasync/source/postgres/server"
)

// List returns the names of all ordinary and partitioned user tables, and those tables for which
// captures returns true, ordered by name. Partitions are returned only in their parent's Leaves. It
// runs a fixed number of queries, and locks no table.
func List(ctx context.Context, conn *pgx.Conn, captures func(name string) bool) (all []string, captured []Table, err error) {
	// The names come first, because they are cheap, and a database can have very many other tables.
	type named struct {
		OID         uint32
		Schema, Rel string
	}
	tables, err := server.Collect(ctx, conn, pgx.RowToStructByPos[named], namesSQL)
	if err != nil {
		return nil, nil, server.Classify(err, "listing the tables")
	}

	var oids []uint32
	wanted := map[string]bool{}
	for _, t := range tables {
		name := source.FullName(t.Schema, t.Rel)
		all = append(all, name)
		if captures(name) {
			oids = append(oids, t.OID)
			wanted[name] = true
		}
	}

	// A table may be renamed between the two queries.
	found, err := ListByOID(ctx, conn, oids)
	return all, slicesx.Filter(found, func(t Table) bool { return wanted[t.Name] }), err
}

// ListByOID is like List, but its cost depends only on the given tables.
func ListByOID(ctx context.Context, conn *pgx.Conn, oids []uint32) ([]Table, error) {
	return queryDefinitions(ctx, conn, tablesSQL+` AND c.oid = ANY($1::oid[]) ORDER BY n.nspname, c.relname`, oids)
}

// ListPartitionsByOID returns those of the relations that are partitions, as if they were tables.
func ListPartitionsByOID(ctx context.Context, conn *pgx.Conn, oids []uint32) ([]Table, error) {
	if len(oids) == 0 {
		return nil, nil
	}
	return queryDefinitions(ctx, conn, partitionsSQL, oids)
}

func queryDefinitions(ctx context.Context, conn *pgx.Conn, sql string, oids []uint32) (found []Table, _ error) {
	err := inOneSnapshot(ctx, conn, func() (err error) {
		if found, err = queryTables(ctx, conn, sql, oids); err != nil {
			return err
		}
		return loadDefinitions(ctx, conn, found)
	})
	return found, err
}

// inOneSnapshot lets all queries of read see the same catalog, unless conn is in a transaction. A
// partition that is dropped between the query for partitions and that for their indexes would seem
// to have no key, and its table would be taken out of the publication.
func inOneSnapshot(ctx context.Context, conn *pgx.Conn, read func() error) error {
	if conn.PgConn().TxStatus() != 'I' {
		return read()
	}

	var failed error
	options := pgx.TxOptions{IsoLevel: pgx.RepeatableRead, AccessMode: pgx.ReadOnly}
	err := pgx.BeginTxFunc(ctx, conn, options, func(pgx.Tx) error {
		failed = read()
		return failed
	})
	return cmp.Or(failed, server.Classify(err, "listing the tables"))
}

// byNameSQL uses subqueries, so that the server looks up each table by schema and name. With a
// join it might read all tables of that name, of which each tenant has one.
const byNameSQL = ` AND c.oid = ANY(ARRAY(
	SELECT (SELECT r.oid FROM pg_class r WHERE r.relname = w.rel::name
		AND r.relnamespace = (SELECT s.oid FROM pg_namespace s WHERE s.nspname = w.nsp::name))
	FROM unnest($1::text[], $2::text[]) w (nsp, rel)))`

// FindAll is like Find for many tables. It omits those that do not exist.
func FindAll(ctx context.Context, conn *pgx.Conn, names []string) ([]Table, error) {
	found, err := queryTables(ctx, conn, findTablesSQL, splitNames(names)...)
	if err != nil {
		return nil, err
	}
	return found, loadColumnsAndIndexes(ctx, conn, found)
}

// splitNames returns the arguments of byNameSQL.
func splitNames(names []string) []any {
	schemas, rels := make([]string, len(names)), make([]string, len(names))
	for i, name := range names {
		schemas[i], rels[i] = source.SplitName(name)
	}
	return []any{schemas, rels}
}

func queryTables(ctx context.Context, conn *pgx.Conn, sql string, args ...any) ([]Table, error) {
	heaps, err := queryTablesOrPartitions(ctx, conn, sql, args...)
	found := slicesx.Map(heaps, func(h relationWithRoot) Table { return Table{Relation: h.Relation} })
	return found, server.Classify(err, "listing the tables")
}

// loadDefinitions adds the partitions, columns and indexes of tables, and whether they are
// distributed.
func loadDefinitions(ctx context.Context, conn *pgx.Conn, found []Table) error {
	leaves, err := queryPartitions(ctx, conn, OIDs(found)...)
	if err != nil {
		return err
	}

	distributed, err := DistributedTables(ctx, conn)
	if err != nil {
		return err
	}

	for i := range found {
		found[i].Leaves = leaves[found[i].OID]
		found[i].Distributed = distributed[found[i].OID]
	}
	return loadColumnsAndIndexes(ctx, conn, found)
}

func loadColumnsAndIndexes(ctx context.Context, conn *pgx.Conn, found []Table) error {
	columns, err := queryColumns(ctx, conn, OIDs(found)...)
	if err != nil {
		return err
	}
	indexes, err := queryIndexes(ctx, conn, OIDs(found)...)
	if err != nil {
		return err
	}

	for i := range found {
		t := &found[i]
		t.Columns = columns[t.OID]
		t.Indexes = indexes[t.OID]
	}
	return nil
}

// FixDroppedTable is the advice for a backfill whose table does not exist.
const FixDroppedTable = "no action is needed if the table was dropped: its backfill ends automatically"

// Find returns a table with its columns and indexes. If the table does not exist, the error
// suggests fixIfMissing as the remedy. Relation.UnsentIfFull ignores column lists here.
func Find(ctx context.Context, conn *pgx.Conn, name, fixIfMissing string) (*Table, error) {
	heaps, err := queryTablesOrPartitions(ctx, conn, findTablesSQL, splitNames([]string{name})...)
	if err != nil {
		return nil, server.Classify(err, "inspecting table "+name)
	}
	if len(heaps) == 0 {
		return nil, faults.NewRetryableFault("there is no table "+name, fixIfMissing)
	}

	t := &Table{Relation: heaps[0].Relation}
	return t, t.LoadColumnsAndIndexes(ctx, conn)
}

// LookUp returns a user table without its columns, indexes and partitions, or nil.
func LookUp(ctx context.Context, conn *pgx.Conn, name string) (*Table, error) {
	heaps, err := queryTablesOrPartitions(ctx, conn, tablesSQL+byNameSQL, splitNames([]string{name})...)
	if len(heaps) == 0 {
		return nil, err
	}
	return &Table{Relation: heaps[0].Relation}, nil
}

// LoadPartitions adds the partitions of a single table.
func (t *Table) LoadPartitions(ctx context.Context, conn *pgx.Conn) error {
	return inOneSnapshot(ctx, conn, func() error {
		leaves, err := queryPartitions(ctx, conn, t.OID)
		t.Leaves = leaves[t.OID]
		return err
	})
}

// LoadColumnsAndIndexes adds the columns and indexes of a single table.
func (t *Table) LoadColumnsAndIndexes(ctx context.Context, conn *pgx.Conn) error {
	columns, err := queryColumns(ctx, conn, t.OID)
	if err != nil {
		return err
	}

	indexes, err := queryIndexes(ctx, conn, t.OID)
	t.Columns = columns[t.OID]
	t.Indexes = indexes[t.OID]
	return err
}

// queryPartitions returns the partitions of tables, with their indexes, by the table's OID.
func queryPartitions(ctx context.Context, conn *pgx.Conn, oids ...uint32) (map[uint32][]Relation, error) {
	leaves, err := queryTablesOrPartitions(ctx, conn, leavesSQL, oids)
	if err != nil || len(leaves) == 0 {
		return nil, server.Classify(err, "listing the partitions")
	}

	indexes, err := queryIndexes(ctx, conn, slicesx.Map(leaves, func(l relationWithRoot) uint32 { return l.OID })...)
	found := map[uint32][]Relation{}
	for _, l := range leaves {
		l.Indexes = indexes[l.OID]
		found[l.root] = append(found[l.root], l.Relation)
	}
	return found, err
}

const relationColumnsSQL = `c.oid, n.nspname, c.relname, c.relkind::text, c.relpersistence::text,
	c.relreplident::text, pg_has_role(c.relowner, 'USAGE'),
	CASE WHEN pg_has_role(c.relowner, 'USAGE') THEN false ELSE (
		SELECT count(*) > 0 FROM pg_depend d WHERE d.classid = 'pg_class'::regclass AND d.objid = c.oid AND d.deptype = 'e') END, (
		SELECT ARRAY[coalesce(max(a.attgenerated::text) FILTER (WHERE c.relreplident = 'f' OR EXISTS (
				SELECT FROM pg_index i WHERE i.indrelid = c.oid AND a.attnum = ANY(i.indkey::int2[])
				AND (c.relreplident = 'd' AND i.indisprimary OR c.relreplident = 'i' AND i.indisreplident))), ''),
			coalesce(max(a.attgenerated::text), '')]
		FROM pg_attribute a
		WHERE current_setting('server_version_num')::int >= 180000
		  AND a.attrelid = c.oid AND a.attnum > 0 AND NOT a.attisdropped AND a.attgenerated <> ''),
	`

// anyColumnListSQL ends relationColumnsSQL. It scans the members of all publications once for each
// query, so a query that runs for each of many tables has false in its place.
const anyColumnListSQL = `c.oid ` + hasColumnList + ` OR coalesce(pg_partition_root(c.oid)::oid, c.oid) ` + hasColumnList

// hasColumnList is an SQL predicate to append to a table's OID. It is true if a publication has a
// column list for the table. Postgres 14 lacks pg_publication_rel.prattrs, so there the name
// prattrs resolves to the NULL column of the subquery named fallback.
const hasColumnList = `IN (SELECT listed.prrelid FROM (SELECT NULL::int2vector AS prattrs) fallback,
	LATERAL (SELECT prrelid FROM pg_publication_rel WHERE prattrs IS NOT NULL) listed)`

// UserTablesWhereSQL restricts pg_class c and pg_namespace n to the tables that a rule can match.
// Schemas named pg_* are reserved for the system and for temporary tables.
const UserTablesWhereSQL = `
	WHERE c.relkind IN ('r', 'p') AND NOT c.relispartition
	  AND n.nspname <> 'information_schema' AND NOT starts_with(n.nspname, 'pg_')`

const (
	fromUserTablesSQL = ` FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace` + UserTablesWhereSQL
	namesSQL          = `SELECT c.oid, n.nspname, c.relname` + fromUserTablesSQL + ` ORDER BY 2, 3`
	tablesSQL         = `SELECT c.oid, ` + relationColumnsSQL + anyColumnListSQL + fromUserTablesSQL
	findTablesSQL     = `SELECT c.oid, ` + relationColumnsSQL + `false` + fromUserTablesSQL + byNameSQL
	partitionsSQL     = `SELECT c.oid, ` + relationColumnsSQL + anyColumnListSQL + `
	FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace WHERE c.relispartition AND c.oid = ANY($1::oid[])`
)

// leavesSQL lists the leaf partitions of tables. It avoids pg_partition_tree, which would lock
// every partition and wait behind DDL.
const leavesSQL = `WITH RECURSIVE tree (root, oid) AS (
		SELECT c.oid, c.oid FROM pg_class c WHERE c.oid = ANY($1::oid[]) AND c.relkind = 'p'
		UNION ALL
		SELECT t.root, i.inhrelid FROM tree t JOIN pg_inherits i ON i.inhparent = t.oid)
	SELECT t.root, ` + relationColumnsSQL + anyColumnListSQL + `
	FROM tree t JOIN pg_class c ON c.oid = t.oid JOIN pg_namespace n ON n.oid = c.relnamespace
	WHERE c.relkind <> 'p'
	ORDER BY n.nspname, c.relname`

// relationWithRoot is a table or partition, with the OID of its partition root.
type relationWithRoot struct {
	Relation
	root uint32
}

func queryTablesOrPartitions(ctx context.Context, conn *pgx.Conn, sql string, args ...any) ([]relationWithRoot, error) {
	rows, _ := conn.Query(ctx, sql, args...) // the rows have the error, too
	return pgx.CollectRows(rows, func(row pgx.CollectableRow) (relationWithRoot, error) {
		var h relationWithRoot
		var kind, persistence, identity string
		var generated []string // attgenerated: [0] in the replica identity, [1] in any column
		var listed bool

		err := row.Scan(&h.root, &h.OID, &h.Schema, &h.Rel, &kind, &persistence, &identity, &h.Owned, &h.OfExtension, &generated, &listed)
		if err == nil {
			h.Name = source.FullName(h.Schema, h.Rel)
			h.Kind = kind[0]
			h.Persistence = persistence[0]
			h.Identity = identity[0]
			h.Unsent = parseAttgenerated(generated[0])
			h.UnsentIfFull = listed || generated[1] != ""
		}
		return h, err
	})
}

// parseAttgenerated converts attgenerated to a byte, which is 0 for an ordinary column.
func parseAttgenerated(generated string) byte {
	if generated == "" {
		return 0
	}
	return generated[0]
}

// JoinUnvalidated joins a column (alias a) with its NOT NULL constraint (alias nn), if the
// constraint is NOT VALID. Postgres 18 sets attnotnull for such a column, although older rows may
// contain NULL.
const JoinUnvalidated = ` LEFT JOIN pg_constraint nn ON nn.conrelid = a.attrelid AND nn.contype = 'n' AND NOT nn.convalidated AND nn.conkey[1] = a.attnum`

const columnsSQL = `SELECT attrelid, attname, atttypid, format_type(atttypid, atttypmod), attnotnull AND nn.oid IS NULL, attgenerated::text, attcollation,
		coalesce(NOT collisdeterministic, false), coalesce(nn.conname::text, ''), atttypid IN (SELECT enumtypid FROM pg_enum)
	FROM pg_attribute a LEFT JOIN pg_collation c ON c.oid = attcollation` + JoinUnvalidated + `
	WHERE attrelid = ANY($1::oid[]) AND attnum > 0 AND NOT attisdropped
	ORDER BY attrelid, attnum`

func queryColumns(ctx context.Context, conn *pgx.Conn, oids ...uint32) (map[uint32][]Column, error) {
	rows, _ := conn.Query(ctx, columnsSQL, oids) // the rows have the error, too

	found := map[uint32][]Column{}
	var oid uint32
	var a Column
	var generated string
	into := []any{&oid, &a.Name, &a.TypeOID, &a.TypeName, &a.NotNull, &generated, &a.Collation, &a.Folds, &a.Unvalidated, &a.IsEnum}

	_, err := pgx.ForEachRow(rows, into, func() error {
		a.Generated = parseAttgenerated(generated)
		found[oid] = append(found[oid], a)
		return nil
	})
	return found, server.Classify(err, "listing the columns")
}

// indexesSQL lists the unique indexes of tables, except expression indexes. It omits INCLUDE
// columns, which are not part of the key.
const indexesSQL = `SELECT i.indrelid, c.relname, k.columns, i.indisprimary, i.indisreplident,
		i.indisvalid AND i.indimmediate AND i.indpred IS NULL, NOT i.indimmediate, k.not_null, k.generated
	FROM pg_index i
	JOIN pg_class c ON c.oid = i.indexrelid
	CROSS JOIN LATERAL (
		SELECT array_agg(a.attname::text ORDER BY u.n) AS columns, bool_and(a.attnotnull AND nn.oid IS NULL) AS not_null,
			bool_or(a.attgenerated <> '') AS generated
		FROM unnest(i.indkey::int2[]) WITH ORDINALITY u (attnum, n)
		JOIN pg_attribute a ON a.attrelid = i.indrelid AND a.attnum = u.attnum` + JoinUnvalidated + `
		WHERE u.n <= i.indnkeyatts) k
	WHERE i.indrelid = ANY($1::oid[]) AND i.indisunique AND i.indexprs IS NULL
	ORDER BY i.indrelid, c.relname`

func queryIndexes(ctx context.Context, conn *pgx.Conn, oids ...uint32) (map[uint32][]Index, error) {
	rows, _ := conn.Query(ctx, indexesSQL, oids) // the rows have the error, too

	found := map[uint32][]Index{}
	var oid uint32
	var x Index
	into := []any{&oid, &x.Name, &x.Columns, &x.Primary, &x.ReplicaIdentity, &x.Usable, &x.Deferrable, &x.NotNull, &x.Generated}

	_, err := pgx.ForEachRow(rows, into, func() error {
		found[oid] = append(found[oid], x)
		x.Columns = nil // so that the next Scan does not overwrite the stored slice
		return nil
	})
	return found, server.Classify(err, "listing the indexes")
}

// KeysSQL has the two arrays that source.DefaultKey takes, for a row of pg_class c: the columns of
// the primary key, and those of the replica identity index.
const (
	KeysSQL = indexColumnsSQL + `i.indisprimary ORDER BY k.n), ` + indexColumnsSQL + `i.indisreplident AND i.indisvalid ORDER BY k.n)`

	indexColumnsSQL = `ARRAY(SELECT a.attname::text FROM pg_index i CROSS JOIN LATERAL unnest(i.indkey::int2[]) WITH ORDINALITY k (attnum, n)
		JOIN pg_attribute a ON a.attrelid = i.indrelid AND a.attnum = k.attnum
		WHERE i.indrelid = c.oid AND k.n <= i.indnkeyatts AND `
)

// PartitionTreeSQL lists the table $1 and its partitions.
const PartitionTreeSQL = `WITH RECURSIVE tree (oid) AS (
		SELECT $1::oid
		UNION ALL
		SELECT i.inhrelid FROM tree t JOIN pg_class c ON c.oid = t.oid AND c.relkind = 'p' JOIN pg_inherits i ON i.inhparent = t.oid)`

// emptySQL sums the sizes of a table, its partitions and the tables that inherit from it.
const emptySQL = `WITH RECURSIVE tree (oid) AS (
		SELECT $1::oid
		UNION
		SELECT i.inhrelid FROM tree t JOIN pg_inherits i ON i.inhparent = t.oid)
	SELECT coalesce(sum(pg_relation_size(oid)), 0) = 0 FROM tree`

// IsEmpty reports whether a table takes no space, so that it has never had a row or was
// truncated. This query needs no SELECT privilege and is cheap. It returns false for a locked
// table.
func IsEmpty(ctx context.Context, conn *pgx.Conn, table uint32) (empty bool, err error) {
	err = server.WithSettings(ctx, conn, "SET LOCAL lock_timeout = 100", func() error {
		return conn.QueryRow(ctx, emptySQL, table).Scan(&empty)
	})

	if server.HasSQLState(err, "55P03") {
		return false, nil
	}
	return empty, server.Classify(err, "checking whether a table is empty")
}
