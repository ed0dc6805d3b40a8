package postgres

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/querytext"
)

// Examine implements source.Examiner. It reads two plans, which need no more than the right to run the query: that of the statement that
// loads documents, for the tables that it reads as a whole, and one that shows all columns and joins (query_plan.go).
func (s *Source) Examine(ctx context.Context, q source.Query) (r *source.Reading, err error) {
	loader := s.newLoader(func() source.Position { return "" }) // of its own, because examine changes the settings of the session
	defer loader.Close(ctx)
	err = loader.Use(ctx, func(ctx context.Context, c *documentConn) error {
		statement, err := c.statement(ctx, q)
		var refused *pgconn.PgError
		if errors.As(err, &refused) && refused.Code == "42501" && refused.Routine == "aclcheck_error" { // a privilege is missing; row security has the same code
			schema, _ := source.SplitName(q.Table)
			return &kafkasync.Fault{
				Class: kafkasync.Wait, What: "role " + s.conn.User + " may not run the query: " + refused.Message,
				Fix: "GRANT SELECT ON ALL TABLES IN SCHEMA " + quoteName(schema) + " TO " + quoteName(s.conn.User) + "; -- or on each table that the query reads",
			}
		}
		if err != nil {
			return err
		}
		r, err = examine(ctx, c.conn, statement)
		return classify(err, "examining the query for "+q.Table)
	})
	return r, err
}

// plainPlan keeps the planner from the ways that hide a condition or show a column that is not read. An index scan leaves out the condition
// of a partial index, which a bitmap scan repeats. A table that is scanned may become a hash, whose condition is not printed.
const plainPlan = "SET enable_indexscan = off; SET enable_indexonlyscan = off; SET enable_seqscan = off; SET enable_mergejoin = off"

func examine(ctx context.Context, conn *pgx.Conn, s *documentStatement) (*source.Reading, error) {
	loading, err := planOf(ctx, conn, "EXECUTE "+s.name+"('{}'"+strings.Repeat(", '{}'", len(s.key)-1)+")")
	if err != nil {
		return nil, err
	}
	if _, err := conn.Exec(ctx, plainPlan); err != nil {
		return nil, err
	}
	// The planner compares each table that holds the key with the key of this row, also in subqueries, wherever that keeps the result.
	var key, same []string
	for _, name := range s.key {
		key = append(key, documentRow+"."+quoteName(name))
		same = append(same, "q."+quoteName(name)+" = "+key[len(key)-1])
	}
	plain, err := planOf(ctx, conn, fmt.Sprintf("SELECT d.* FROM jsonb_populate_record(NULL::%s, '{}') %s CROSS JOIN LATERAL (SELECT * FROM (%s) q WHERE %s OFFSET 0) d",
		quoteTable(s.of.Table), documentRow, s.text.With("("+strings.Join(key, ", ")+")"), strings.Join(same, " AND ")))
	if err != nil {
		return nil, err
	}
	known, err := relationsOf(ctx, conn, s.of.Table, loading, plain)
	if err != nil {
		return nil, err
	}
	r := &source.Reading{Uses: []source.Use{{Table: s.of.Table, Columns: slices.Clone(s.key)}}, Scanned: map[string]int64{}, Quote: `"`}
	called := readPlan(r, plain, known)
	known.addScans(r.Scanned, loading)
	if r.Opaque, err = opaqueFunctions(ctx, conn, called); err != nil {
		return nil, err
	}
	return r, known.describe(ctx, conn, r)
}

func planOf(ctx context.Context, conn *pgx.Conn, sql string) (*planNode, error) {
	var plans []struct{ Plan *planNode }
	if err := conn.QueryRow(ctx, "EXPLAIN (VERBOSE, FORMAT JSON) "+sql, pgx.QueryExecModeExec).Scan(&plans); err != nil {
		return nil, err
	}
	return plans[0].Plan, nil
}

// opaqueSQL leaves out the functions that read no table: immutable ones, and those of the server and of extensions that are written in C.
const opaqueSQL = `SELECT DISTINCT 'the function ' || p.oid::regproc::text FROM pg_proc p JOIN pg_language l ON l.oid = p.prolang
	WHERE p.proname = ANY($1::text[]) AND p.provolatile <> 'i' AND p.pronamespace <> 'pg_catalog'::regnamespace AND l.lanname NOT IN ('c', 'internal') ORDER BY 1`

func opaqueFunctions(ctx context.Context, conn *pgx.Conn, called []string) ([]string, error) {
	rows, err := conn.Query(ctx, opaqueSQL, called)
	if err != nil {
		return nil, err
	}
	return pgx.CollectRows(rows, pgx.RowTo[string])
}

// plannedRelation is a table, a partition or a materialized view that a plan reads.
type plannedRelation struct {
	Schema, Name         string
	RootSchema, RootName string // of the partitioned table, if it is a partition
	Kind, Persistence    string
	Rows                 int64
	Indexes              []plannedIndex
	Generated            map[string]string // the expressions of generated columns
}

type plannedIndex struct {
	Name            string
	Columns         []string // "" for an expression
	Primary, Unique bool
	Partial         bool
}

// root returns the name under which the changes of the relation are published.
func (p *plannedRelation) root() string { return source.FullName(p.RootSchema, p.RootName) }

// plannedRelations has the relations of some plans, and the partitioned tables to which they belong, by name.
type plannedRelations map[string]*plannedRelation

// plannedSQL takes the number of rows also from the statistics of activity, because the table may have been filled since it was analyzed.
const plannedSQL = `SELECT n.nspname, c.relname, rn.nspname, r.relname, c.relkind::text, c.relpersistence::text,
		greatest(c.reltuples, pg_stat_get_live_tuples(c.oid))::bigint,
		(SELECT json_agg(json_build_object('Name', x.relname, 'Primary', i.indisprimary, 'Unique', i.indisunique, 'Partial', i.indpred IS NOT NULL,
			'Columns', ARRAY(SELECT coalesce(a.attname::text, '') FROM unnest(i.indkey::int2[]) WITH ORDINALITY k (attnum, n)
				LEFT JOIN pg_attribute a ON a.attrelid = c.oid AND a.attnum = k.attnum WHERE k.n <= i.indnkeyatts ORDER BY k.n)) ORDER BY NOT i.indisprimary, x.relname)
			FROM pg_index i JOIN pg_class x ON x.oid = i.indexrelid WHERE i.indrelid = c.oid AND i.indisvalid),
		(SELECT json_object_agg(a.attname, pg_get_expr(d.adbin, d.adrelid)) FROM pg_attribute a JOIN pg_attrdef d ON d.adrelid = a.attrelid AND d.adnum = a.attnum
			WHERE a.attrelid = c.oid AND a.attgenerated <> '')
	FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
	JOIN pg_class r ON r.oid = coalesce(pg_partition_root(c.oid), c.oid) JOIN pg_namespace rn ON rn.oid = r.relnamespace
	WHERE c.oid IN (SELECT unnest(ARRAY[t.oid, pg_partition_root(t.oid)::oid]) FROM unnest($1::text[], $2::text[]) asked (nspname, relname)
		JOIN pg_namespace tn ON tn.nspname = asked.nspname JOIN pg_class t ON t.relnamespace = tn.oid AND t.relname = asked.relname)`

func relationsOf(ctx context.Context, conn *pgx.Conn, table string, plans ...*planNode) (plannedRelations, error) {
	schema, name := source.SplitName(table)
	schemas, names := []string{schema}, []string{name}
	for _, plan := range plans {
		plan.each(nil, func(n, _ *planNode) { schemas, names = append(schemas, n.Schema), append(names, n.Relation) })
	}
	rows, err := conn.Query(ctx, plannedSQL, schemas, names)
	if err != nil {
		return nil, err
	}
	found, err := pgx.CollectRows(rows, pgx.RowToAddrOfStructByPos[plannedRelation])
	known := plannedRelations{}
	for _, one := range found {
		known[source.FullName(one.Schema, one.Name)] = one
	}
	return known, err
}

// of returns the relation that a node scans; nil if it scans none.
func (known plannedRelations) of(n *planNode) *plannedRelation {
	return known[source.FullName(n.Schema, n.Relation)]
}

// addScans adds the rows of the relations that a plan reads as a whole.
func (known plannedRelations) addScans(scanned map[string]int64, plan *planNode) {
	plan.each(nil, func(n, parent *planNode) {
		if relation := known.of(n); relation != nil && relation.readAsWhole(n, parent) {
			scanned[relation.root()] += relation.Rows
		}
	})
}

// readAsWhole reports whether a node reads all rows of the relation, or a whole index, because it has no other way.
func (p *plannedRelation) readAsWhole(n, parent *planNode) bool {
	if p.Kind == "f" || n.Filter == "" && parent != nil && parent.Type == "Limit" {
		return false
	}
	leads := func(column string) bool {
		return slices.ContainsFunc(p.Indexes, func(x plannedIndex) bool { return x.Columns[0] == column && !x.Partial })
	}
	for _, pair := range querytext.Equalities(querytext.Postgres().Split(n.Filter)) {
		// An index would find the rows of the document. The planner prefers to scan, because they are a large part of the table, or the
		// table is a small partition.
		if len(pair[0].Path) == 2 && len(pair[1].Path) == 2 &&
			(pair[0].Path[0] == n.Alias && leads(pair[0].Path[1]) || pair[1].Path[0] == n.Alias && leads(pair[1].Path[1])) {
			return false
		}
	}
	whole := n.Type == "Seq Scan"
	n.each(nil, func(scan, _ *planNode) {
		at := slices.IndexFunc(p.Indexes, func(x plannedIndex) bool { return x.Name == scan.Index })
		if at < 0 || scan != n && scan.Type != "Bitmap Index Scan" || p.Indexes[at].Partial || p.Indexes[at].Columns[0] == "" {
			return
		}
		narrowed := false
		querytext.Walk(querytext.Postgres().Split(scan.IndexCond), func(t querytext.Token, _ bool) {
			narrowed = narrowed || slices.Equal(t.Path, []string{n.Alias, p.Indexes[at].Columns[0]})
		})
		whole = whole || !narrowed
	})
	return whole
}

// describe sets the tables of a reading.
func (known plannedRelations) describe(ctx context.Context, conn *pgx.Conn, r *source.Reading) error {
	r.Tables = map[string]*source.ReadTable{}
	for i, use := range r.Uses {
		r.Tables[use.Table] = known.table(use.Table)
		for _, column := range use.Columns {
			if expression, generated := known[use.Table].Generated[column]; generated && i > 0 {
				readInstead(r, source.UsedColumn{Use: i, Name: column}, expression)
			}
		}
	}
	logged, err := tables(ctx, conn, func(name string) bool { return r.Tables[name] != nil })
	for i := range logged {
		t := &logged[i]
		r.Tables[t.Name].Old, r.Tables[t.Name].OldFix = t.identityColumns(), wholeRowFix(t)
		for use := range r.Uses {
			if u := &r.Uses[use]; u.Table == t.Name {
				u.Columns = slices.DeleteFunc(u.Columns, func(name string) bool { return !slices.Contains(attributeNames(t.Columns), name) })
			}
		}
	}
	return err
}

// readInstead replaces a generated column, which the log may lack, with the names in its expression. Those that are no columns are removed later.
func readInstead(r *source.Reading, c source.UsedColumn, expression string) {
	r.Uses[c.Use].Columns = slices.DeleteFunc(slices.Clone(r.Uses[c.Use].Columns), func(name string) bool { return name == c.Name })
	querytext.Walk(querytext.Postgres().Split(expression), func(t querytext.Token, called bool) {
		if len(t.Path) == 1 && !called {
			r.Read(source.UsedColumn{Use: c.Use, Name: t.Path[0]})
		}
	})
}

func (known plannedRelations) table(name string) *source.ReadTable {
	root := known[name]
	t := &source.ReadTable{Partitioned: root.Kind == "p"}
	t.Unlogged = map[string]string{"m": "a materialized view", "f": "a foreign table"}[root.Kind]
	if root.Persistence == "u" {
		t.Unlogged = "an unlogged table"
	}
	for _, x := range root.Indexes {
		if x.Primary {
			t.PrimaryKey = x.Columns
		}
		if x.Unique && !x.Partial {
			t.Unique = append(t.Unique, x.Columns)
		}
	}
	for _, relation := range known { // partitions may have indexes that their table has not
		for _, x := range relation.Indexes {
			if relation.root() == name {
				t.Indexes = append(t.Indexes, x.Columns)
			}
		}
	}
	return t
}

// wholeRowFix returns what makes the log hold the whole old rows of a table; "" if it does.
func wholeRowFix(t *table) string {
	var fixes []string
	for _, h := range t.heaps() {
		switch {
		case h.Identity == 'f':
		case h.UnsentIfFull:
			return "use a unique index that holds the joined columns as the REPLICA IDENTITY of " + h.Name + "; not FULL: " + brokenByFull
		default:
			fixes = append(fixes, h.fullFix())
		}
	}
	return strings.Join(fixes, "\n")
}
