package capture

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/faultkind"
	"github.com/kafkasync/kafkasync/internal/lib/finding"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/step"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/faults"
	"github.com/kafkasync/kafkasync/source/findings"
	"github.com/kafkasync/kafkasync/source/postgres/catalog"
	"github.com/kafkasync/kafkasync/source/postgres/server"
)

// Publication is a publication as the catalog describes it: its tables, and which of their changes
// the server sends.
type Publication struct {
	OID    uint32
	Server int // server_version_num
	// Version is the xmin of the catalog row. It changes with each ALTER PUBLICATION, except those
	// that add, drop or exclude tables.
	Version                          string
	Name                             string
	Owned                            bool // the current role has the privileges of its owner
	Made                             bool // the current role is its owner
	Insert, Update, Delete, Truncate bool
	ViaRoot                          bool // changes of partitions carry the root's name
	AllTables                        bool
	Generated                        bool // stored generated columns are sent (since Postgres 18)
	Schemas                          []string
	Members                          []Member
	Excluded                         []Member // by FOR ALL TABLES EXCEPT (since Postgres 19)

	byTable   map[uint32]*Member // points into Members
	hasSchema map[string]bool    // the same as Schemas
}

// Member is a table that was added to a publication by its name.
type Member struct {
	Table   uint32
	Name    string   // schema.table
	Columns []string // nil: all
	Filter  string   // "": all rows
}

// member returns the membership of a table, or nil.
func (p *Publication) member(oid uint32) *Member { return p.byTable[oid] }

// IncludesTable reports whether the table is in the publication: by name, with its schema, or with
// all tables.
func (p *Publication) IncludesTable(t *catalog.Table) bool {
	return p.AllTables && !p.excludes(t.OID) || p.member(t.OID) != nil || p.hasSchema[t.Schema]
}

func (p *Publication) excludes(oid uint32) bool {
	return slices.ContainsFunc(p.Excluded, func(m Member) bool { return m.Table == oid })
}

// publicationSchemasVersion is the first server version whose publications can have schemas, row
// filters and column lists.
const publicationSchemasVersion = 150000

// publicationSQL describes a publication. Catalog columns that only newer Postgres versions have
// are read through JSON, so that they are NULL on older versions.
const publicationSQL = `SELECT p.oid, p.xmin::text, p.pubname, pg_has_role(p.pubowner, 'USAGE'),
		pg_get_userbyid(p.pubowner) = current_user,
		p.pubinsert, p.pubupdate, p.pubdelete, p.pubtruncate, p.pubviaroot, p.puballtables,
		coalesce(to_jsonb(p) ->> 'pubgencols', 'n') = 's'
	FROM pg_publication p WHERE p.pubname = $1`

const (
	membersSQL = `SELECT pr.prrelid, n.nspname, c.relname, NULL::text[], ''
	FROM pg_publication_rel pr
	JOIN pg_class c ON c.oid = pr.prrelid JOIN pg_namespace n ON n.oid = c.relnamespace
	WHERE pr.prpubid = $1::oid ORDER BY 2, 3`

	members15SQL = `SELECT pr.prrelid, n.nspname, c.relname,
		CASE WHEN pr.prattrs IS NOT NULL THEN (SELECT array_agg(a.attname::text ORDER BY a.attnum) FROM pg_attribute a
		 WHERE a.attrelid = pr.prrelid AND a.attnum = ANY(pr.prattrs::int2[])) END,
		coalesce(pg_get_expr(pr.prqual, pr.prrelid), '')
	FROM pg_publication_rel pr
	JOIN pg_class c ON c.oid = pr.prrelid JOIN pg_namespace n ON n.oid = c.relnamespace
	WHERE pr.prpubid = $1::oid ORDER BY 2, 3`

	schemas15SQL = `SELECT n.nspname FROM pg_publication_namespace pn
	JOIN pg_namespace n ON n.oid = pn.pnnspid WHERE pn.pnpubid = $1::oid ORDER BY 1`
)

// findPublication returns the publication of that name, or nil if there is none.
func findPublication(ctx context.Context, conn *pgx.Conn, name string) (_ *Publication, err error) {
	defer func() { err = server.Classify(err, "inspecting publication "+name) }()

	version, err := server.QueryVersion(ctx, conn.PgConn())
	if err != nil {
		return nil, err
	}

	p := &Publication{Server: version, byTable: map[uint32]*Member{}}
	err = conn.QueryRow(ctx, publicationSQL, name).Scan(&p.OID, &p.Version, &p.Name, &p.Owned, &p.Made,
		&p.Insert, &p.Update, &p.Delete, &p.Truncate, &p.ViaRoot, &p.AllTables, &p.Generated)
	if errors.Is(err, pgx.ErrNoRows) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}

	sql := membersSQL
	if version >= publicationSchemasVersion {
		sql = members15SQL
	}
	rows, _ := conn.Query(ctx, sql, p.OID) // CollectRows returns the error
	p.Members, err = pgx.CollectRows(rows, func(row pgx.CollectableRow) (m Member, err error) {
		var schema, name string
		err = row.Scan(&m.Table, &schema, &name, &m.Columns, &m.Filter)
		m.Name = source.FullName(schema, name)
		return m, err
	})

	if p.AllTables { // such a publication lists only its exceptions
		p.Excluded, p.Members = p.Members, nil
	}
	for i, m := range p.Members {
		p.byTable[m.Table] = &p.Members[i]
	}
	if err != nil || version < publicationSchemasVersion {
		return p, err
	}

	p.Schemas, err = server.Collect(ctx, conn, pgx.RowTo[string], schemas15SQL, p.OID)
	p.hasSchema = slicesx.Set(p.Schemas)
	return p, err
}

// TablesNotOwned returns the tables that the role may not add to a publication.
func TablesNotOwned(all []catalog.Table) []catalog.Table {
	return slicesx.Filter(all, func(t catalog.Table) bool { return !t.Owned })
}

// extendPublication adds tables to the publication. It checks the privileges first, to keep failing
// statements out of the server log.
func extendPublication(ctx context.Context, conn *pgx.Conn, p *Publication, missing []catalog.Table) error {
	if err := server.FirstFault(p.RequirePermissionToAddTables(missing)); err != nil {
		return err
	}
	return execPublicationDDLStatements(ctx, conn, addTablesSQL(p.Name, missing))
}

// RequirePermissionToAddTables returns a Fault if the role cannot add the tables to the
// publication.
func (p *Publication) RequirePermissionToAddTables(missing []catalog.Table) *kafkasync.Fault {
	if p.CanAddTables(missing) {
		return nil
	}
	return faults.SQLFix(server.JoinStatements(addTablesSQL(p.Name, missing)), runAsOwnerNote).ToRetryableFault(fmt.Sprintf("publication %s lacks %s, and the role is not allowed to add tables: "+
		"the role must own both the publication and the tables",
		p.Name, findings.JoinNames(catalog.Names(missing)))).WithKind(faultkind.NotInPublication)
}

// CanAddTables reports whether the role may add the tables.
func (p *Publication) CanAddTables(missing []catalog.Table) bool {
	return p.Owned && len(TablesNotOwned(missing)) == 0
}

// WithAddTableAdvice adds ALTER PUBLICATION ... ADD TABLE to the fix of a table that cannot be
// published, if our role is not allowed to add the table. One transaction keeps the table out of
// the publication if the first statement fails. A fix that needs a decision stays as it is.
func (p *Publication) WithAddTableAdvice(fault *kafkasync.Fault, t *catalog.Table) *kafkasync.Fault {
	missing := []catalog.Table{*t}
	if fault.SQL == "" || p.AllTables || p.IncludesTable(t) || p.CanAddTables(missing) {
		return fault
	}

	both := *fault
	both.SQL = "BEGIN; " + fault.SQL + " " + server.JoinStatements(addTablesSQL(p.Name, missing)) + " COMMIT;"
	return both.WithFix(fault.FixSteps().Map(func(text string) string { return strings.Replace(text, fault.SQL, both.SQL, 1) }))
}

// requireValidOptions rejects a publication that leaves out operations, or publishes partitions
// under their own names.
func (p *Publication) requireValidOptions() error {
	if found := p.Problems(); len(found) > 0 {
		return found[0].Fault
	}
	return nil
}

// Problems returns the problems that affect all tables of the publication. Each suggests the same
// statement, which fixes all of them.
func (p *Publication) Problems() (found []Problem) {
	add := func(id, what, risk string) {
		found = append(found, Problem{id, new(kafkasync.Fault{
			Class: kafkasync.Wait, What: "publication " + p.Name + " " + what, Risk: risk,
		}).WithFix(step.SQL(fmt.Sprintf("ALTER PUBLICATION %s SET (publish = 'insert, update, delete, truncate', publish_via_partition_root = true);", server.QuoteName(p.Name))))})
	}

	if !p.Insert || !p.Update || !p.Delete || !p.Truncate {
		add(finding.Publication, "omits some of the operations INSERT, UPDATE, DELETE and TRUNCATE",
			"the omitted operations are not published")
	}
	if !p.ViaRoot {
		add(finding.PartitionRoot, "publishes partitions under their own names",
			"changes of partitions are not published, "+
				"because rules match only the parent table")
	}
	return found
}

// tablesPerStatement limits the tables in one publication statement. The server locks each table
// until the transaction ends, and by default has room for about 8000 locks across all sessions.
// When the lock table is full, the application's statements fail.
const tablesPerStatement = 500

// createPublicationSQL returns the statements that create the publication. Each needs a transaction
// of its own: see tablesPerStatement.
func createPublicationSQL(name string, found []catalog.Table) []string {
	first := found[:min(len(found), tablesPerStatement)]
	create := fmt.Sprintf("CREATE PUBLICATION %s FOR TABLE %s WITH (publish = 'insert, update, delete, truncate', publish_via_partition_root = true);",
		server.QuoteName(name), tableListSQL(first))
	return append([]string{create}, addTablesSQL(name, found[len(first):])...)
}

// addTablesSQL returns the statements that add tables to the publication. Each statement needs a
// transaction of its own: see tablesPerStatement.
func addTablesSQL(name string, missing []catalog.Table) (statements []string) {
	for some := range slices.Chunk(missing, tablesPerStatement) {
		statements = append(statements, fmt.Sprintf("ALTER PUBLICATION %s ADD TABLE %s;", server.QuoteName(name), tableListSQL(some)))
	}
	return statements
}

// publicationLockTimeout is how long ALTER PUBLICATION may wait for a table that is being vacuumed,
// indexed or altered. While waiting, it holds locks on other tables, and an ALTER TABLE queued
// behind it blocks all queries. The timeout exceeds deadlock_timeout, after which autovacuum
// yields.
const publicationLockTimeout = 2 * time.Second

// execPublicationDDLStatements runs statements that change the publication, each in a transaction
// of its own. If a statement fails, the pipeline's next run adds the remaining tables.
func execPublicationDDLStatements(ctx context.Context, conn *pgx.Conn, statements []string) error {
	for _, statement := range statements {
		if err := execPublicationDDL(ctx, conn, statement); err != nil {
			return err
		}
	}
	return nil
}

// execPublicationDDL runs a statement that changes the publication. If the role lacks a privilege,
// or a table is locked, it returns a Fault that contains the statement.
func execPublicationDDL(ctx context.Context, conn *pgx.Conn, statement string) error {
	err := server.WithSettings(ctx, conn, fmt.Sprintf("SET LOCAL lock_timeout = %d", publicationLockTimeout.Milliseconds()), func() error {
		_, err := conn.Exec(ctx, statement)
		return err
	})

	switch {
	case server.HasSQLState(err, "42501"):
		return new(kafkasync.Fault{
			Class: kafkasync.Wait, What: "the role is not allowed to change the publication",
			Err: err,
		}).WithFix(step.SQL(statement + runAsOwnerNote))
	case server.HasSQLState(err, "55P03"):
		return new(kafkasync.Fault{
			Class: kafkasync.Wait, What: "the publication cannot be changed while a table is locked by " +
				"a maintenance operation or schema change", Err: err,
		}).WithFix("kafkasync retries automatically; if the lock persists, end the session that holds the lock (see pg_stat_activity). " +
			"The blocked statement is: " + step.SQL(statement))
	}
	return server.Classify(err, "running "+statement)
}

// runAsOwnerNote is appended to a publication statement that our role is not allowed to run.
const runAsOwnerNote = " -- run this as a superuser, or as a role that owns the tables and has CREATE on the database"

// tableListSQL returns the table list for a statement on a publication.
func tableListSQL(found []catalog.Table) string {
	return strings.Join(slicesx.Map(found, func(t catalog.Table) string { return withOnlyKeyword(t.QuotedName()) }), ", ")
}

// withOnlyKeyword prefixes a table name with ONLY. Without it, Postgres would also add or remove
// the table's inheritance children. Children do not inherit the primary key, so publishing them
// would make the application's updates fail. ONLY has no effect on a partitioned table, whose
// partitions are always included.
func withOnlyKeyword(quoted string) string { return "ONLY " + quoted }

// MissingPublicationError returns the error for a slot whose publication does not exist.
func MissingPublicationError(name string) error {
	return source.WrapInLostError(server.StopFault("changes made after the publication was dropped are not published", step.Command(faults.NewSlot),
		"the publication %s no longer exists", name).WithKind(faultkind.NeedsRecovery))
}
