package pgtable

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/faultkind"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/step"
	"github.com/kafkasync/kafkasync/internal/store/target"
	"github.com/kafkasync/kafkasync/source"
)

// TryWrite implements target.Writer. It fails until the table fits the configured query, so the
// previous query stays in use until the user has altered the table.
func (t *tableTarget) TryWrite(ctx context.Context, doc target.Document) error {
	l, err := t.checkSchema(ctx, doc.Vectors...)
	if err != nil || doc.Body == nil {
		return t.wrapWithRemedy("checking", err)
	}

	args, err := t.batchArgs(l, []target.Document{doc})
	if err == nil {
		err = t.withConn(ctx, func(ctx context.Context, conn *session) error {
			var b pgx.Batch
			b.Queue("BEGIN")
			b.Queue("WITH d AS ("+l.batchAsRowsSQL(1)+") "+t.upsertSQL(l, ""), args...)
			for _, sql := range t.replaceChunksSQL(l, 1, "true") {
				b.Queue(sql, args...)
			}
			b.Queue("ROLLBACK")
			return conn.ExecBatch(ctx, &b)
		})
	}

	if isBadValueError(err) {
		err = (&columnFinder{t: t, columns: slices.Clone(l.columns)}).reason(ctx, &doc, err)
	}
	return t.wrapWithRemedy("writing the sample document "+doc.ID+" to", err)
}

// CheckFit implements target.FitChecker.
func (t *tableTarget) CheckFit(ctx context.Context) (target.Fit, error) {
	_, fit, err := t.inspect(ctx, nil)
	for _, fault := range []*kafkasync.Fault{fit.Mismatch, fit.Hazard} {
		if fault != nil {
			*fault = kafkasync.Flatten(t.wrapWithRemedy("checking", fault))
		}
	}
	return fit, t.wrapWithRemedy("checking", err)
}

// schemaMismatchError returns the error for a target table that does not fit the documents being
// written. If the table does not fit the query in the config file either, the error includes the
// SQL that fixes the table. Otherwise the documents come from an older query, and the error says to
// wait for the reindex.
func (t *tableTarget) schemaMismatchError(ctx context.Context, what string) error {
	if _, err := t.checkSchema(ctx); err != nil {
		return err
	}

	fix := target.FixReindexing
	if t.mayHaveTenants() { // checkSchema knows only the columns of most tenants
		fix = "if a migration has given only some tenants the column, add it to the table; otherwise " + fix
	}
	return &kafkasync.Fault{Class: kafkasync.Wait, Kind: faultkind.AwaitsReindex, What: what, Fix: fix}
}

// schemaProblems collects what is wrong with the table, and the statements that fix it.
type schemaProblems struct {
	what, sql []string
	// needsReview is set if a statement drops or converts something.
	needsReview bool
	// subscribed is set if the subscribers of a publication need the new tables first.
	subscribed bool
}

func (p *schemaProblems) add(what, sql string, args ...any) {
	p.what = append(p.what, what)
	p.sql = append(p.sql, fmt.Sprintf(sql, args...)+";")
}

// fault returns nil if there are no problems.
func (p *schemaProblems) fault(database string) *kafkasync.Fault {
	if len(p.what) == 0 {
		return nil
	}

	fix := step.Prose("run in the target's database "+quoteName(database)+":\n") + step.SQL(strings.Join(p.sql, "\n"))
	if p.needsReview {
		fix = "change the query; or review and " + fix
	}
	if p.subscribed {
		fix = "first create the same schemas and tables in each subscribing database; then " + fix
	}
	return new(kafkasync.Fault{Class: kafkasync.Wait, What: strings.Join(p.what, "; ")}).WithFix(fix)
}

// checkSchema checks that the table and the role's privileges suit the configured query, and
// returns the column layout. If they do not, it returns a Fault with the SQL that fixes them.
func (t *tableTarget) checkSchema(ctx context.Context, sample ...target.Vector) (*columnLayout, error) {
	l, fit, err := t.inspect(ctx, sample)
	if err == nil && fit.Mismatch != nil {
		return nil, fit.Mismatch
	}
	return l, err
}

// inspect compares the target's database with what the configured query needs. A hazard counts as a
// mismatch until the first load, so that it blocks a new store but not a running one.
func (t *tableTarget) inspect(ctx context.Context, sample []target.Vector) (l *columnLayout, fit target.Fit, err error) {
	query, err := t.cfg.Columns(ctx)
	if err != nil {
		return nil, fit, fmt.Errorf("%w: %w", target.ErrQueryColumns, err)
	}
	t.query.Store(new(query))

	err = t.withConn(ctx, func(ctx context.Context, conn *session) error {
		a, err := t.readPrivileges(ctx, conn)
		if err != nil {
			return err
		}
		if query, err = replaceUnknownTypesWithText(ctx, conn, query); err != nil {
			return err
		}
		vectors, chunked, err := t.vectorColumns(ctx, conn, sample)
		if err != nil {
			return err
		}

		var p, warnings schemaProblems
		hazards := &p
		columns := slices.Concat(query, vectors)
		if a.loaded {
			hazards = &warnings
		}

		switch a.Kind {
		case "":
			t.suggestCreateTable(&p, a, columns)
		case "r", "p":
			if err = findHazards(ctx, conn, hazards, a.Table); err == nil {
				l, err = t.checkTableFitsQuery(ctx, conn, &p, hazards, a, columns)
			}
		default:
			err = &kafkasync.Fault{
				Class: kafkasync.Wait,
				What:  "it is not an ordinary table",
				Fix:   "set the store's postgres.table to another name",
			}
		}

		if err == nil {
			err = t.checkPrivileges(ctx, conn, &p, a, columns)
		}
		for i := 0; err == nil && i < len(chunked); i++ {
			err = t.checkChunkTable(ctx, conn, &p, hazards, l, query, chunked[i])
		}
		if err == nil {
			err = t.checkState(ctx, conn, hazards, a)
		}

		t.suggestCreateExtension(&p)
		fit = target.Fit{Mismatch: p.fault(a.Database), Hazard: warnings.fault(a.Database)}
		return err
	})
	return l, fit, err
}

// replaceUnknownTypesWithText replaces the types that the target's database lacks, such as the
// source's enums, with text.
func replaceUnknownTypesWithText(ctx context.Context, conn *session, query []source.ResultColumn) ([]source.ResultColumn, error) {
	var known []string
	// Unlike to_regtype, this needs no privileges on the type's schema.
	err := conn.QueryRow(ctx, `SELECT ARRAY(SELECT format_type(oid, NULL) FROM pg_type
		WHERE typnamespace <> 'pg_catalog'::regnamespace AND typelem = 0 AND format_type(oid, NULL) = ANY ($1::text[]))`,
		userDefinedTypeNames(query)).Scan(&known)

	query = slices.Clone(query)
	for i, name := range userDefinedTypeNames(query) {
		if name != "" && !slices.Contains(known, name) {
			query[i].SQLType = "text"
		}
	}
	return query, err
}

// userDefinedTypeNames returns the name of each column's user-defined type, without a type
// modifier, or "" for a built-in type. For an array column it returns the element type.
func userDefinedTypeNames(query []source.ResultColumn) []string {
	names := make([]string, len(query))
	for i, c := range query {
		if schemaPrefix.MatchString(c.SQLType) {
			names[i] = source.WithoutModifier(strings.TrimSuffix(c.SQLType, "[]"))
		}
	}
	return names
}

var schemaPrefix = regexp.MustCompile(`^("([^"]|"")*"|[^".(]+)\.`)

func keyColumnList(query []source.ResultColumn) string {
	key := slicesx.Filter(query, func(c source.ResultColumn) bool { return c.KeyOrder > 0 })
	slices.SortFunc(key, func(a, b source.ResultColumn) int { return a.KeyOrder - b.KeyOrder })
	return joinFormatted(key, func(_ int, c source.ResultColumn) string { return quoteName(c.Name) })
}

func (t *tableTarget) suggestCreateTable(p *schemaProblems, a rolePrivileges, query []source.ResultColumn) {
	if !a.HasSchema {
		p.sql = append(p.sql, "CREATE SCHEMA IF NOT EXISTS "+quoteName(t.schema)+";")
	}
	columns := joinFormatted(query, func(_ int, c source.ResultColumn) string { return quoteName(c.Name) + " " + a.qualify(c.SQLType) })
	p.add("the table does not exist", "CREATE TABLE %s (%s, PRIMARY KEY (%s))", t.table, columns, keyColumnList(query))
}

// checkTableFitsQuery compares an existing table with the query, and returns the layout for the
// query.
func (t *tableTarget) checkTableFitsQuery(
	ctx context.Context, conn *session, p, hazards *schemaProblems, a rolePrivileges, query []source.ResultColumn,
) (*columnLayout, error) {
	table, err := t.readColumns(ctx, conn)
	if err != nil {
		return nil, err
	}

	var generation generationRow
	alter := "ALTER TABLE " + t.table
	for _, q := range query {
		generation.Columns = append(generation.Columns, q.Name)
		if findColumn(table, q.Name) == nil {
			p.add("the table has no column "+quoteName(q.Name), "%s ADD COLUMN %s %s", alter, quoteName(q.Name), a.qualify(q.SQLType))
		}
	}
	harmless := len(p.sql)

	// Constraints come first, because they can prevent the changes to their columns.
	err = t.findConflictingConstraints(ctx, conn, p, a.Table, table, query)
	for _, c := range table {
		name := quoteName(c.Name)
		if at := slices.Index(generation.Columns, c.Name); at >= 0 {
			t.checkColumn(p, hazards, a, c, query[at])
		} else if c.Required {
			p.add("column "+name+" needs a value, but the query does not return the column",
				"%s ALTER COLUMN %s DROP NOT NULL", alter, name)
		}
	}
	p.needsReview = len(p.sql) > harmless

	for _, field := range t.cfg.Chunks {
		generation.Columns = append(generation.Columns, chunksMarker+field)
	}
	return t.newColumnLayout(generation, table), err
}

// checkColumn checks that the store can write the values of the query's column q to column c.
func (t *tableTarget) checkColumn(p, hazards *schemaProblems, a rolePrivileges, c column, q source.ResultColumn) {
	alter := "ALTER TABLE " + t.table
	name := quoteName(c.Name)
	sqlType := q.SQLType

	switch what := "column " + name + " is generated, but the query returns the column"; c.Generated {
	case "a":
		p.add(what, "%s ALTER COLUMN %s DROP IDENTITY", alter, name)
	case "s":
		p.add(what, "%s ALTER COLUMN %s DROP EXPRESSION", alter, name)
	case "v": // has neither data nor indexes
		p.add(what, "%s DROP COLUMN %s, ADD COLUMN %[2]s %s", alter, name, a.qualify(sqlType))
		return
	}

	switch {
	case q.Tenant && (c.Folds || c.Unlimited != "text" && c.Unlimited != "character varying"):
		// In a citext column, the rows of the tenants Acme and acme would overwrite each other.
		p.add("column "+name+" must be of the type text with a deterministic collation, or it could take two tenants for one",
			`%s ALTER COLUMN %s TYPE text COLLATE "default"`, alter, name)
	case t.canStoreVector(c, sqlType):
	case slices.Contains(t.cfg.Vectors, c.Name) && c.Type != "text":
		p.add(fmt.Sprintf("column %s has the type %s, but embed needs %s", name, c.Type, sqlType),
			"%s ALTER COLUMN %s TYPE %s USING NULL", alter, name, a.qualify(sqlType))
	case q.IsTenantType(c.Type):
		hazards.add(fmt.Sprintf("column %s has the type %s, so dropping that tenant would drop the column for all tenants", name, c.Type),
			"%s %s", alter, retypeSQL(c, sqlType))
	case canStoreType(c, sqlType):
	case q.UsualType != "" && canStoreType(c, q.UsualType): // a few tenants must not block the others
		hazards.add(fmt.Sprintf("column %s has the type %s, but the values of some tenants need %s", name, c.Type, sqlType),
			"%s %s", alter, retypeSQL(c, sqlType))
	default:
		p.add(fmt.Sprintf("column %s has the type %s, but the query returns %s", name, c.Type, sqlType),
			"%s %s", alter, retypeSQL(c, sqlType))
	}
}

// retypeSQL returns the clauses of ALTER TABLE that give a column another type.
func retypeSQL(c column, sqlType string) string {
	name := quoteName(c.Name)
	value := name
	if sqlType == "json" || sqlType == "jsonb" { // few types have a cast to JSON
		value = "to_json(" + name + ")"
	} else if c.Category == "E" { // an enum has casts only to strings
		value += "::text"
	}

	retype := fmt.Sprintf("ALTER COLUMN %s TYPE %s USING %s::%[2]s", name, sqlType, value)
	if value != name { // the default cannot be cast either, and the store does not use it
		return "ALTER COLUMN " + name + " DROP DEFAULT, " + retype
	}
	return retype
}

// canStoreType reports whether column c is safe for values of sqlType: Postgres either stores each
// value exactly or returns an error. An unsafe column could silently round a value.
func canStoreType(c column, sqlType string) bool {
	have := schemaPrefix.ReplaceAllString(c.Type, "")
	want := schemaPrefix.ReplaceAllString(sqlType, "")
	unlimited := source.WithoutModifier(want)

	switch {
	case have == unlimited, have == source.CommonType(have, want), have == "json" && want == "jsonb":
		return true
	case have == "boolean" && unlimited == "smallint": // MySQL's BOOL is an integer
		return true
	}

	// A text value may also go into a string, enum or user-defined column, such as a uuid. The user
	// has chosen that column type, and Postgres rejects a text that the type cannot parse.
	return slices.Contains([]string{"text", "character varying"}, unlimited) && strings.Contains("SEU", c.Category)
}
