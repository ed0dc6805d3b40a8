package pgtable

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/internal/datapath/route"
)

const stateSQL = `CREATE TABLE IF NOT EXISTS %[1]s (target text PRIMARY KEY, name text COLLATE "C" NOT NULL, owner text NOT NULL, ` +
	`mark bigint NOT NULL, floor bigint NOT NULL, columns text[] NOT NULL, identity text NOT NULL);
CREATE TABLE IF NOT EXISTS %[2]s (version bigint NOT NULL, hash bigint, digest bigint, deleted timestamptz, ` +
	`key text COLLATE "C" PRIMARY KEY, id text, sources text, pending boolean);
CREATE INDEX ON %[2]s (pending) WHERE pending;
CREATE INDEX ON %[2]s (deleted) WHERE deleted IS NOT NULL`

// schemaLockID is the advisory lock for DDL in the schema kafkasync. Without the lock, one of two
// concurrent CREATE ... IF NOT EXISTS or GRANT statements fails.
const schemaLockID = 0x6b61666b6173796e

// stateTableNames returns the names of the state tables, without their schema.
func (t *tableTarget) stateTableNames() []string {
	const schema = len(route.StateSchema + ".")
	return []string{t.generationTableName()[schema:], t.versionsTable()[schema:]}
}

func (t *tableTarget) stateTables() string { return t.generationTableName() + ", " + t.versionsTable() }

// execDDL runs statements in one transaction, which holds schemaLockID.
func execDDL(ctx context.Context, conn *session, statements ...string) error {
	var b pgx.Batch
	b.Queue("SELECT pg_advisory_xact_lock($1::bigint)", int64(schemaLockID))
	for _, sql := range statements {
		b.Queue(sql)
	}
	return conn.ExecBatch(ctx, &b)
}

// createStateTables creates the schema kafkasync and the metadata tables NAME_fill and
// NAME_versions if they are missing. It also drops the role's SQL write functions for the target,
// which may be for other columns. Write creates the function that it needs.
func (t *tableTarget) createStateTables(ctx context.Context, conn *session) error {
	// CREATE SCHEMA IF NOT EXISTS would need a privilege on the database even if the schema exists.
	block := fmt.Sprintf(`DECLARE old regprocedure; BEGIN
		IF NOT EXISTS (SELECT FROM pg_namespace WHERE nspname = '%s') THEN CREATE SCHEMA %[1]s; END IF;
		IF (SELECT count(*) FROM pg_tables WHERE schemaname || '.' || tablename IN ('%s', '%s')) < 2 THEN
			DROP TABLE IF EXISTS %[3]s; %s;
		END IF;
		FOR old IN SELECT oid FROM pg_proc WHERE pronamespace = '%[1]s'::regnamespace AND starts_with('%[1]s.' || proname, '%[5]s_write_')
			AND pg_has_role(proowner, 'USAGE') LOOP
			EXECUTE 'DROP FUNCTION ' || old;
		END LOOP;
	END`, route.StateSchema, t.generationTableName(), t.versionsTable(),
		fmt.Sprintf(stateSQL, t.generationTableName(), t.versionsTable()), t.prefix)
	return t.shareState(ctx, conn, "DO "+quoteText(block))
}

// dumpGrant is a privilege on the state schema or tables that another role needs for pg_dump, which
// locks every table even with --schema-only.
type dumpGrant struct {
	Role      string // quoted
	OnSchema  bool
	Grantable bool // the store's role owns the object, or the object does not exist yet
}

// dumpGrantsSQL lists the dumpGrants that are missing for the target $1.$2, the state schema $3 and
// the state tables $4. The state reveals the target's keys, so only these count: the owners of
// the target and of the database, and a backup role, which may read all rows of all other tables.
const dumpGrantsSQL = `WITH target AS (SELECT c.* FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
	WHERE nspname = $1 AND relname = $2),
	dumpers AS (
		SELECT relowner AS role FROM target
		UNION SELECT datdba FROM pg_database WHERE datname = current_database()
		UNION SELECT r.oid FROM target, aclexplode(relacl) a JOIN pg_roles r ON r.oid = a.grantee
		WHERE privilege_type = 'SELECT' AND NOT EXISTS (SELECT FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
			WHERE c.relkind IN ('r', 'p') AND nspname !~ '^pg_' AND nspname NOT IN ('information_schema', $3)
				AND (NOT has_table_privilege(r.oid, c.oid, 'SELECT') OR c.relrowsecurity AND NOT rolbypassrls))),
	roles AS (SELECT oid, quote_ident(rolname) AS name FROM pg_roles
		WHERE oid IN (TABLE dumpers) AND NOT pg_has_role(oid, 'pg_read_all_data', 'USAGE') AND NOT pg_has_role(oid, current_user, 'USAGE'))
	SELECT r.name, true, coalesce(pg_has_role(nspowner, 'USAGE'), true) FROM roles r LEFT JOIN pg_namespace n ON nspname = $3
	WHERE has_schema_privilege(r.oid, n.oid, 'USAGE') IS NOT TRUE
	UNION ALL
	SELECT r.name, false, bool_and(coalesce(pg_has_role(relowner, 'USAGE'), true)) FROM roles r CROSS JOIN unnest($4::name[]) state
	LEFT JOIN pg_class c ON relname = state AND relnamespace = to_regnamespace($3::text)
	GROUP BY r.name HAVING bool_or(has_table_privilege(r.oid, c.oid, 'SELECT') IS NOT TRUE)
	ORDER BY 1, 2 DESC`

func (t *tableTarget) missingDumpGrants(ctx context.Context, conn *session) ([]dumpGrant, error) {
	rows := conn.Query(ctx, dumpGrantsSQL, t.schema, t.name, route.StateSchema, t.stateTableNames())
	return pgx.CollectRows(rows, pgx.RowToStructByPos[dumpGrant])
}

func (t *tableTarget) dumpGrantSQL(g dumpGrant) string {
	if g.OnSchema {
		return "GRANT USAGE ON SCHEMA " + route.StateSchema + " TO " + g.Role
	}
	return "GRANT SELECT ON " + t.stateTables() + " TO " + g.Role
}

// shareState runs the statements, and grants the missing dumpGrants that the role can grant. Both
// share a transaction, so that no dump sees a new table without its grant.
func (t *tableTarget) shareState(ctx context.Context, conn *session, statements ...string) error {
	grants, err := t.missingDumpGrants(ctx, conn)
	for _, g := range grants {
		if g.Grantable {
			statements = append(statements, t.dumpGrantSQL(g))
		}
	}

	if err == nil && len(statements) > 0 {
		err = execDDL(ctx, conn, statements...)
	}
	t.shared.Store(err == nil)
	return err
}

// publicationsSQL lists the publications that would include a new table in schema $1, if a program
// other than kafkasync may subscribe to them. It finds FOR TABLES IN SCHEMA through pg_depend,
// because Postgres 14 lacks pg_publication_namespace.
const publicationsSQL = `SELECT ARRAY(SELECT pubname::text FROM pg_publication p
	WHERE (puballtables OR EXISTS (SELECT FROM pg_depend a JOIN pg_depend b USING (classid, objid)
			WHERE a.refclassid = p.tableoid AND a.refobjid = p.oid
				AND b.refclassid = 'pg_namespace'::regclass AND b.refobjid = to_regnamespace($1)))
		AND EXISTS (SELECT FROM pg_replication_slots LEFT JOIN pg_stat_activity ON pid = active_pid
			WHERE database = current_database() AND plugin = 'pgoutput'
				AND slot_name !~ '^kafkasync' AND coalesce(application_name, '') !~ '^kafkasync')
	ORDER BY 1)`

// checkState finds the harm that the state tables would do, and that the store cannot prevent.
//
// A subscription stops at the first change to a table that the subscriber lacks. The store cannot
// see the subscribers, so the user confirms that they are ready by creating the tables here too.
func (t *tableTarget) checkState(ctx context.Context, conn *session, p *schemaProblems, a rolePrivileges) error {
	var publications []string
	if !a.HasState {
		if err := conn.QueryRow(ctx, publicationsSQL, route.StateSchema).Scan(&publications); err != nil {
			return err
		}
	}

	p.subscribed = len(publications) > 0
	if p.subscribed {
		if a.HasStateSchema { // the subscribers may lack it
			p.sql = append(p.sql, "CREATE SCHEMA IF NOT EXISTS "+route.StateSchema+";")
		} else if a.CreatesState { // otherwise checkPrivileges has done so
			suggestStateSchema(p, a)
		}
		p.add("the publication "+strings.Join(publications, ", ")+
			" would include the store's state tables, and a subscriber that lacks them would stop",
			stateSQL, t.generationTableName(), t.versionsTable())
		p.sql = append(p.sql, fmt.Sprintf("GRANT SELECT, INSERT, UPDATE, DELETE ON %s TO %s;", t.stateTables(), quoteName(a.Role)))
	}

	grants, err := t.missingDumpGrants(ctx, conn)
	for _, g := range grants {
		what := "pg_dump fails for role " + g.Role + " unless the role can read the store's state tables"
		switch {
		case p.subscribed, g.OnSchema && !a.HasStateSchema && !a.CreatesState: // the user creates the object
		case g.Grantable && !a.loaded: // Create grants it
			continue
		case !slices.Contains(p.what, what):
			p.what = append(p.what, what)
		}
		p.sql = append(p.sql, t.dumpGrantSQL(g)+";")
	}
	return err
}
