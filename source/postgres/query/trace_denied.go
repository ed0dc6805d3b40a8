package query

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/kafkasync/kafkasync/internal/lib/quote"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/step"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/documents"
	"github.com/kafkasync/kafkasync/source/faults"
	"github.com/kafkasync/kafkasync/source/postgres/catalog"
	"github.com/kafkasync/kafkasync/source/postgres/server"
	"github.com/kafkasync/kafkasync/source/sqltree"
	"github.com/kafkasync/kafkasync/source/trace"
)

// missingGrantsFault returns the Fault for a query that the role may not run. Every role can read
// the catalog, so the query can still be analyzed. The Fault therefore lists all missing grants at
// once, and carries other advice for the query's tables, such as missing indexes.
func (db *Database) missingGrantsFault(ctx context.Context, relations *traceCatalog, q source.Query, refused *pgconn.PgError) error {
	c := &catalogForDeniedQuery{traceCatalog: relations}
	in, err := db.analysisInputForDeniedQuery(ctx, relations.conn, q)
	if err != nil {
		return err
	}

	denied := &source.DeniedError{Err: serverMessage{refused}}
	if denied.Trace, err = c.analyzeQueryDependencies(ctx, in); err != nil {
		return server.Classify(err, "analyzing the query's dependencies")
	}
	for i := range denied.Trace.Tables {
		denied.Tables = append(denied.Tables, denied.Trace.Tables[i].Table)
	}

	role := db.Dialer.Settings.User
	fault := c.adviseMissingGrants(role).ToRetryableFault("role " + role + " is not allowed to run the query")
	fault.Err = denied
	return fault
}

// analysisInputForDeniedQuery returns the input for the dependency analysis of a query that the
// server refuses to prepare, so that there is no query plan.
func (db *Database) analysisInputForDeniedQuery(ctx context.Context, conn *pgx.Conn, q source.Query) (trace.Input, error) {
	in := trace.Input{Table: q.Table}
	t, err := catalog.Find(ctx, conn, q.Table, catalog.FixDroppedTable)
	if err != nil {
		return in, err
	}

	if in.Key, err = db.Selector.WantedColumns(q.Table, t.ColumnNames(), t.DefaultKey(db.Selector)); err != nil {
		return in, fmt.Errorf("choosing the key of %s: %w", q.Table, err)
	}

	q.SQL = cmp.Or(q.SQL, "SELECT * FROM ONLY "+quoteName(t.Schema, t.Rel))
	text, err := documents.ParseQueryTemplate(q, sqltree.Syntax{})
	in.SQL = text.SQL
	return in, err
}

// catalogForDeniedQuery is a trace.Catalog that needs no privileges. For each relation that is
// looked up, it records the privileges that the role lacks. In place of a plan, it assumes that
// every table is scanned, so that the analysis names each missing index on a large table.
type catalogForDeniedQuery struct {
	*traceCatalog

	plan            []trace.Access
	schemas, tables []string // quoted; the role lacks USAGE or SELECT on them
}

func (c *catalogForDeniedQuery) analyzeQueryDependencies(ctx context.Context, in trace.Input) (*source.Trace, error) {
	// Look up every table name in the query's text, so that all missing privileges are recorded.
	// trace.Analyze below also finds the tables behind views, but it is not enough on its own: it
	// stops at SQL that it does not understand.
	tokens, _ := sqltree.Lex(in.SQL, sqltree.Syntax{})
	for _, path := range sqltree.TableNames(tokens) {
		if _, err := c.Relation(ctx, path); err != nil {
			return nil, err
		}
	}

	if _, err := trace.Analyze(ctx, c, in); err != nil { // this first run only completes c.plan
		return nil, err
	}

	in.Plan = c.plan
	t, err := trace.Analyze(ctx, c, in)
	if err != nil {
		return nil, err
	}

	for i := range t.Tables {
		t.Tables[i].Scanned = 0 // the full scans were assumed, not taken from a real plan
	}
	return t, nil
}

const relationPrivilegesSQL = `SELECT n.nspname, has_schema_privilege(n.oid, 'USAGE'), has_table_privilege(c.oid, 'SELECT'),
		greatest(c.reltuples, pg_stat_get_live_tuples(c.oid), 1)::bigint
	FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace WHERE c.oid = (` + namedRelationSQL + `)`

// Relation implements trace.Catalog.
func (c *catalogForDeniedQuery) Relation(ctx context.Context, path []string) (*trace.Relation, error) {
	r, err := c.traceCatalog.Relation(ctx, path)
	if r == nil || err != nil {
		return nil, err
	}

	path = append([]string{""}, path...)
	var schema string
	var usable, readable bool
	step := trace.Access{Table: r.Name}
	err = c.conn.QueryRow(ctx, relationPrivilegesSQL, path[len(path)-2], path[len(path)-1]).Scan(&schema, &usable, &readable, &step.Scanned)
	if err != nil {
		return nil, err
	}

	if !usable {
		c.schemas = append(c.schemas, quoteName(schema))
	}
	if !readable {
		c.tables = append(c.tables, r.SQL)
	}

	if r.View == "" && !slices.ContainsFunc(c.plan, func(known trace.Access) bool { return known.Table == r.Name }) {
		c.plan = append(c.plan, step)
	}
	return r, nil
}

// Explain implements trace.Catalog.
func (c *catalogForDeniedQuery) Explain(context.Context, *source.Lookup) ([]trace.Access, error) {
	return c.plan, nil
}

// adviseMissingGrants returns the fix that lets a role read the relations.
func (c *catalogForDeniedQuery) adviseMissingGrants(role string) faults.Fix {
	var fixes []string
	add := func(privilege string, objects []string) {
		objects = slicesx.SortedSet(objects)
		if len(objects) > 0 {
			fixes = append(fixes, fmt.Sprintf("GRANT %s %s TO %s;", privilege, strings.Join(objects, ", "), server.QuoteName(role)))
		}
	}

	add("USAGE ON SCHEMA", c.schemas)
	add("SELECT ON", c.tables)

	if len(fixes) == 0 {
		return faults.Fix{Text: step.Prose(fmt.Sprintf("grant role %s the privilege that the server's error names, such as EXECUTE on a function", quote.Name(role)))}
	}
	return faults.SQLFix(strings.Join(fixes, "\n"), "")
}
