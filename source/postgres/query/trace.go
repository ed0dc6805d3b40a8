package query

import (
	"cmp"
	"context"
	"errors"
	"regexp"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/faults"
	"github.com/kafkasync/kafkasync/source/postgres/server"
	"github.com/kafkasync/kafkasync/source/sqltree"
	"github.com/kafkasync/kafkasync/source/trace"
)

// NewTraceSession returns a session that analyzes queries on any primary. It does not share a
// connection with other loaders, because the analysis changes the planner's settings.
func (db *Database) NewTraceSession() source.TraceSession {
	return trace.NewSession(db.NewLoader, db.analyzeDependencies)
}

func (db *Database) analyzeDependencies(ctx context.Context, c *documentConn, q source.Query) (*source.Trace, error) {
	if !c.prefersIndexes {
		if _, err := c.conn.Exec(ctx, preferIndexesSQL); err != nil {
			return nil, server.Classify(err, "analyzing the query of "+q.Table)
		}
		c.prefersIndexes = true
	}

	catalog := &traceCatalog{conn: c.conn}
	statement, err := c.prepareStatement(ctx, q)
	if err != nil {
		return nil, db.explainPrepareError(ctx, catalog, q, err)
	}

	t, err := catalog.analyzeQueryDependencies(ctx, statement)
	if err != nil {
		return t, statement.classifyError(err)
	}
	return t, nil
}

// explainPrepareError replaces the error from preparing a query with a Fault that suggests a fix,
// if the cause is a common one. Other errors are returned unchanged.
func (db *Database) explainPrepareError(ctx context.Context, catalog *traceCatalog, q source.Query, err error) error {
	schema, name := source.SplitName(q.Table)

	// Row-level security errors have the same SQLSTATE, so check the routine too.
	if refused, ok := errors.AsType[*pgconn.PgError](err); ok && refused.Code == "42501" && refused.Routine == "aclcheck_error" {
		return db.missingGrantsFault(ctx, catalog, q, refused)
	}

	switch root, _ := catalog.Relation(ctx, []string{schema, name}); {
	case root == nil:
	case root.View != "":
		return trace.TableIsViewFault(root)
	case root.Name != q.Table:
		return faults.NewRetryableFault(q.Table+" is a partition, and kafkasync captures its changes as changes of "+root.Name,
			"set the store's table to "+root.Name+"; to get documents only for this partition, "+
				"select from it in the store's query, as in SELECT * FROM "+root.SQL)
	}
	return err
}

// preferIndexesSQL makes the planner use an index wherever possible. A table that is still scanned
// lacks a suitable index, whatever its statistics say.
const preferIndexesSQL = "SET enable_seqscan = off; SET enable_hashjoin = off; SET enable_mergejoin = off"

func (c *traceCatalog) analyzeQueryDependencies(ctx context.Context, s *documentStatement) (*source.Trace, error) {
	plan, err := c.explainTableAccesses(ctx, s.sqlToExecuteWithNoKeys())
	if err != nil {
		return nil, err
	}

	for i := range plan {
		plan[i].Alias = ""
	}

	t, err := trace.Analyze(ctx, c, trace.Input{Table: s.spec.Table, Key: s.key, SQL: s.text.SQL, Tenant: s.spec.Tenant(), Plan: plan})
	if err != nil {
		return nil, err
	}
	return t, fingerprintTables(ctx, c.conn, t, s.spec.Tenant())
}

// Explain implements trace.Catalog.
func (c *traceCatalog) Explain(ctx context.Context, l *source.Lookup) ([]trace.Access, error) {
	// Plan the query with empty arrays in place of the changed rows' values. The subquery keeps the
	// planner from seeing that they are empty and optimizing the table accesses away.
	rows := changedRowsSQL(l, func(int) string { return "(SELECT '{}'::text[])" }, source.MaxFoundKeys)
	plan, err := c.explainTableAccesses(ctx, trace.ChangedRowsCTE(l, rows)+l.FastestSQL())
	if isRefusal(err) {
		return nil, classifyLookupError(err)
	}
	return plan, err
}

// isRefusal reports whether the server would reject a statement again. Only that may shape the
// result of an analysis, unlike a timeout or a lack of memory.
func isRefusal(err error) bool {
	// The SQLSTATEs mean, in order: unsupported, a bad value, a domain check, a write, a missing
	// schema, invalid or forbidden SQL, a limit of the server, and five classes of function errors.
	lasting := []string{"0A", "22", "23", "25006", "3F", "42", "54", "2F", "38", "39", "P0", "XX000"}

	refused, ok := errors.AsType[*pgconn.PgError](err)
	return ok && slices.ContainsFunc(lasting, func(class string) bool { return strings.HasPrefix(refused.Code, class) })
}

// planStep is a node of EXPLAIN (VERBOSE, FORMAT JSON).
type planStep struct {
	Type      string `json:"Node Type"`
	Schema    string
	Relation  string `json:"Relation Name"`
	Alias     string
	Index     string  `json:"Index Name"`
	IndexCond string  `json:"Index Cond"`
	Recheck   string  `json:"Recheck Cond"`
	Rows      float64 `json:"Plan Rows"`
	Filter    string
	Plans     []*planStep
}

// relationScan is a plan node that reads a relation.
type relationScan struct {
	*planStep

	limited bool // unfiltered and directly below a LIMIT, so it reads few rows
}

// relationScans returns the plan nodes that read a relation.
func (s *planStep) relationScans(belowLimit bool) (all []relationScan) {
	if s.Relation != "" {
		all = append(all, relationScan{s, belowLimit && s.Filter == ""})
	}

	for _, child := range s.Plans {
		all = append(all, child.relationScans(s.Type == "Limit")...)
	}
	return all
}

// isFullScan reports whether a plan node scans a whole table or index. firstColumnByIndex maps the
// name of each B-tree index to its leading column.
func (s *planStep) isFullScan(alias string, firstColumnByIndex map[string]string) bool {
	if s.Index == "" {
		return s.Type == "Seq Scan" || slices.ContainsFunc(s.Plans, func(child *planStep) bool {
			return strings.HasPrefix(child.Type, "Bitmap") && child.Relation == "" && child.isFullScan(alias, firstColumnByIndex)
		})
	}

	var names func(t sqltree.Token) bool
	names = func(t sqltree.Token) bool {
		return slices.Equal(t.Path, []string{alias, firstColumnByIndex[s.Index]}) || slices.ContainsFunc(t.Inner, names)
	}

	condition, err := sqltree.Lex(s.IndexCond, sqltree.Syntax{})
	return s.IndexCond == "" || err == nil && firstColumnByIndex[s.Index] != "" && !slices.ContainsFunc(condition, names)
}

// scannedRelationsSQL returns, for each relation, its partition root, its row count and the first
// column of each B-tree index. The row count also uses pg_stat, because rows may have been loaded
// since the table's last ANALYZE.
const scannedRelationsSQL = `SELECT rn.nspname, r.relname, greatest(c.reltuples, pg_stat_get_live_tuples(c.oid), 1)::bigint,
		(SELECT json_object_agg(x.relname, a.attname) FROM pg_index i JOIN pg_class x ON x.oid = i.indexrelid
			JOIN pg_am m ON m.oid = x.relam AND m.amname = 'btree'
			JOIN pg_attribute a ON a.attrelid = c.oid AND a.attnum = i.indkey[0] WHERE i.indrelid = c.oid)
	FROM unnest($1::text[], $2::text[]) WITH ORDINALITY asked (nspname, relname, n)
	JOIN pg_namespace n ON n.nspname = asked.nspname JOIN pg_class c ON c.relnamespace = n.oid AND c.relname = asked.relname
	JOIN pg_class r ON r.oid = coalesce(pg_partition_root(c.oid), c.oid) JOIN pg_namespace rn ON rn.oid = r.relnamespace ORDER BY asked.n`

// aliasSuffix matches the suffix, such as _1, that EXPLAIN adds to a repeated table alias. For
// example, the partitions of a table share one alias.
var aliasSuffix = regexp.MustCompile(`(_\d+)+$`)

// explainTableAccesses returns the tables in the plan of a statement. The scans of a table's
// partitions are added up.
func (c *traceCatalog) explainTableAccesses(ctx context.Context, sql string) (all []trace.Access, err error) {
	var plans []struct{ Plan *planStep }
	if err := c.conn.QueryRow(ctx, "EXPLAIN (VERBOSE, FORMAT JSON) "+sql, pgx.QueryExecModeExec).Scan(&plans); err != nil {
		return nil, err
	}

	scans := plans[0].Plan.relationScans(false)
	var schemas, names []string
	for _, step := range scans {
		schemas = append(schemas, step.Schema)
		names = append(names, step.Relation)
	}

	type scanned struct {
		Schema, Root string
		Rows         int64
		Leading      map[string]string
	}
	relations, err := server.Collect(ctx, c.conn, pgx.RowToStructByPos[scanned], scannedRelationsSQL, schemas, names)
	if err != nil {
		return nil, err
	}
	if len(relations) != len(scans) {
		return nil, errors.New("a table in the query plan was dropped while the query was being analyzed")
	}

	counted := map[[3]string]bool{}
	for i, step := range scans {
		r := relations[i]
		access := trace.Access{Table: source.FullName(r.Schema, r.Root), Alias: aliasSuffix.ReplaceAllString(step.Alias, "")}
		at := slices.IndexFunc(all, func(other trace.Access) bool { return other.Table == access.Table && other.Alias == access.Alias })
		if at < 0 {
			at = len(all)
			all = append(all, access)
		}

		switch scan := [3]string{step.Schema, step.Relation, access.Alias}; {
		case counted[scan], step.limited:
		case step.isFullScan(step.Alias, r.Leading):
			all[at].Scanned += r.Rows
			counted[scan] = true
		default:
			matched, err := c.estimateConstantSearch(ctx, step.planStep)
			if err != nil {
				return nil, err
			}
			all[at].Matched = max(all[at].Matched, matched)
		}
	}
	return all, nil
}

// estimateConstantSearch returns how many rows a plan node reads if it searches an index only for
// constants, and otherwise 0. The node's own estimate leaves out the rows that its filter removes.
func (c *traceCatalog) estimateConstantSearch(ctx context.Context, s *planStep) (int64, error) {
	var varies func(t sqltree.Token) bool
	varies = func(t sqltree.Token) bool {
		return len(t.Path) > 1 && t.Path[0] != s.Alias || strings.HasPrefix(t.Text, "$") || t.Is("initplan", "subplan") || slices.ContainsFunc(t.Inner, varies)
	}

	condition := cmp.Or(s.IndexCond, s.Recheck)
	tokens, err := sqltree.Lex(condition, sqltree.Syntax{})
	if constant := err == nil && len(tokens) > 0 && !slices.ContainsFunc(tokens, varies); !constant {
		return 0, nil
	}

	var plans []struct{ Plan planStep }
	from := quoteName(s.Schema, s.Relation) + " " + quoteName(s.Alias)
	switch err := c.conn.QueryRow(ctx, "EXPLAIN (FORMAT JSON) SELECT FROM "+from+" WHERE "+condition, pgx.QueryExecModeExec).Scan(&plans); {
	case isRefusal(err): // the role may read the table only through a view
		return int64(s.Rows), nil
	case err != nil:
		return 0, err
	}
	return int64(plans[0].Plan.Rows), nil
}
