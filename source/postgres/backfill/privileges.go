package backfill

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/quote"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/step"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/faults"
	"github.com/kafkasync/kafkasync/source/findings"
	"github.com/kafkasync/kafkasync/source/postgres/catalog"
	"github.com/kafkasync/kafkasync/source/postgres/server"
)

// privilegesSQL returns the privileges that the role lacks to read the given columns. $1, $2 and $3
// are arrays with one element per column: its table, its name, and whether it is a key column.
//
// For a key column, the role also needs USAGE on the schema of the column's type, and of a domain's
// base type. That is because key values are cast to the type and compared with its operators.
const privilegesSQL = `WITH RECURSIVE wanted AS (
		SELECT w.oid, w.keyed, a.attnum, a.atttypid
		FROM unnest($1::oid[], $2::text[], $3::bool[]) w (oid, name, keyed) JOIN pg_attribute a ON a.attrelid = w.oid AND a.attname = w.name::name
	), types (oid, type) AS (
		SELECT oid, atttypid FROM wanted WHERE keyed
		UNION
		SELECT k.oid, t.typbasetype FROM types k JOIN pg_type t ON t.oid = k.type WHERE t.typtype = 'd'
	), schemas (oid, schema) AS (
		SELECT w.oid, c.relnamespace FROM wanted w JOIN pg_class c ON c.oid = w.oid
		UNION
		SELECT k.oid, t.typnamespace FROM types k JOIN pg_type t ON t.oid = k.type
	)
	SELECT oid, '', true, false FROM wanted WHERE NOT has_column_privilege(oid, attnum, 'SELECT')
	UNION
	SELECT oid, '', false, true FROM wanted WHERE row_security_active(oid)
	UNION
	SELECT s.oid, n.nspname::text, false, false FROM schemas s JOIN pg_namespace n ON n.oid = s.schema WHERE NOT has_schema_privilege(n.oid, 'USAGE')`

// missingPrivilege is a privilege that the role needs to read a table. Exactly one of the last
// three fields is set.
type missingPrivilege struct {
	Table  uint32
	Schema string // USAGE on this schema
	Select bool   // on the table, or on a column that is read
	Bypass bool   // row-level security applies to the role
}

// UnreadableTablesFault returns a Fault for the tables that the role cannot read, or nil if it can
// read all.
func UnreadableTablesFault(ctx context.Context, conn *pgx.Conn, sel source.Selector, all []catalog.Table) (*kafkasync.Fault, error) {
	found, err := queryMissingPrivileges(ctx, conn, sel, all)
	if err != nil || len(found) == 0 {
		return nil, err
	}
	return missingPrivilegesFault(conn.Config().User, all, found), nil
}

func queryMissingPrivileges(ctx context.Context, conn *pgx.Conn, sel source.Selector, all []catalog.Table) ([]missingPrivilege, error) {
	var (
		oids    []uint32
		columns []string
		keyed   []bool
	)

	for _, t := range all {
		key := t.MessageKey(sel)
		keys := slices.Concat(key, t.PaginationColumns(key))
		wanted, err := t.WantedColumns(sel)
		if err != nil {
			wanted = nil // package capture reports the error
		}

		for _, name := range slicesx.SortedSet(wanted, keys) {
			oids = append(oids, t.OID)
			columns = append(columns, name)
			keyed = append(keyed, slices.Contains(keys, name))
		}
	}

	found, err := server.Collect(ctx, conn, pgx.RowToStructByPos[missingPrivilege], privilegesSQL, oids, columns, keyed)
	return found, server.Classify(err, "checking which tables the role can read")
}

// missingPrivilegesFault returns a Fault whose fix grants all missing privileges at once.
func missingPrivilegesFault(role string, all []catalog.Table, found []missingPrivilege) *kafkasync.Fault {
	of := map[uint32][]missingPrivilege{}
	for _, l := range found {
		of[l.Table] = append(of[l.Table], l)
	}

	var names, schemas, tables, lacks, fixes []string
	bypass := false
	for _, t := range all {
		for _, l := range of[t.OID] {
			switch {
			case l.Select:
				tables = append(tables, t.QuotedName())
			case l.Bypass:
				bypass = true
			case !slices.Contains(schemas, server.QuoteName(l.Schema)):
				schemas = append(schemas, server.QuoteName(l.Schema))
			}
		}

		if len(of[t.OID]) > 0 {
			names = append(names, t.Name)
		}
	}

	add := func(what, fix string, args ...any) {
		lacks = append(lacks, what)
		fixes = append(fixes, fmt.Sprintf(fix, append(args, server.QuoteName(role))...))
	}
	if len(schemas) > 0 {
		slices.Sort(schemas)
		add("the role lacks USAGE on a schema", "GRANT USAGE ON SCHEMA %s TO %s;", strings.Join(schemas, ", "))
	}

	if len(tables) > catalog.MaxTablesInFix {
		add("the role lacks SELECT", "GRANT pg_read_all_data TO %s;")
	} else if len(tables) > 0 {
		add("the role lacks SELECT", "GRANT SELECT ON %s TO %s;", strings.Join(tables, ", "))
	}

	grants := strings.Join(fixes, " ") // omits BYPASSRLS, which the operator must decide on
	if bypass {
		add("row-level security hides rows from the role", fixBypass)
	}

	return faults.Fix{Text: step.SQL(strings.Join(fixes, " ")), SQL: grants}.ToRetryableFault(fmt.Sprintf("role %s is not allowed to read %s: %s",
		role, findings.JoinNames(names), strings.Join(lacks, ", and ")))
}

// fixBypass is the suggested statement that lets a role read all rows despite row-level security.
const fixBypass = "ALTER ROLE %s BYPASSRLS; -- or make the role a member of the tables' owner role"

// deniedObject extracts the object's kind and name from an English "permission denied" message.
var deniedObject = regexp.MustCompile(`^permission denied for (table|view|materialized view|foreign table|schema) (.+)$`)

// permissionDeniedFault returns the Fault for a SELECT of a table's rows that failed for lack of a
// privilege. If the role can read the table itself, the user's WHERE condition must refer to some
// other object, whose name is taken from the server's error message.
func (p *pagePlan) permissionDeniedFault(refused *pgconn.PgError, page source.Page, role string) *kafkasync.Fault {
	if p.unreadable != nil {
		fault := *p.unreadable
		fault.Err = refused
		return &fault
	}

	fault := &kafkasync.Fault{
		Class: kafkasync.Wait, What: fmt.Sprintf("role %s is not allowed to read %s", role, page.Table), Err: refused,
		Fix: fmt.Sprintf("grant role %s the privilege that the server's error names, such as SELECT on a table", quote.Name(role)),
	}
	if page.Where != "" {
		fault.What = fmt.Sprintf("role %s lacks a privilege on a table or column that the WHERE condition for %s uses", role, page.Table)
	}

	object := deniedObject.FindStringSubmatch(refused.Message)
	switch {
	case server.MatchesMessageOrRoutine(refused, "row-level security", "check_enable_rls"):
		fault.WithFix(step.SQL(fmt.Sprintf(fixBypass, server.QuoteName(role))))
	case object == nil:
	case object[1] == "schema":
		fault.SQL = fmt.Sprintf("GRANT USAGE ON SCHEMA %s TO %s;", server.QuoteName(object[2]), server.QuoteName(role))
		fault.WithFix(step.SQL(fault.SQL))
	default:
		fault.SQL = fmt.Sprintf("GRANT SELECT ON %s TO %s;", server.QuoteName(object[2]), server.QuoteName(role))
		fault.WithFix(step.SQL(fault.SQL + " -- add the schema name if the table is not on the search path"))
	}
	return fault
}
