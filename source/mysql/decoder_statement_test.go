package mysql_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// schemaSelector captures all tables of a database, like the rule shop.*.
type schemaSelector struct {
	columns
	prefix string
}

func (s schemaSelector) Captures(table string) bool { return strings.HasPrefix(table, s.prefix) }

// The session has binlog_format=STATEMENT, and changes no captured table.
func TestStatementFormatDML_IsIgnoredForUncapturedTables(t *testing.T) {
	tier.Set(t, tier.Integration)
	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		db := newDatabase(t, server, "CREATE TABLE t (id int PRIMARY KEY)", "INSERT INTO t VALUES (1)")
		audit := devtest.DatabaseOnMySQL(t, server)
		db.run(t, fmt.Sprintf("CREATE TABLE %s.log (id int AUTO_INCREMENT PRIMARY KEY, t varchar(90))", audit))
		p := db.startStreamOf(t, db.newSource(t, schemaSelector{columns{}, db.prefix()}))

		db.run(t, "SET binlog_format = STATEMENT")
		for _, statement := range []string{
			"INSERT INTO %s.log (t) VALUES ('insert')",
			"UPDATE %s.log SET t = UPPER(t)",
			"REPLACE INTO %s.log (id, t) SELECT 5, COALESCE(LOWER(CONV(BIT_XOR(CAST(CRC32(CONCAT_WS('#', id)) AS UNSIGNED)), 10, 16)), 0) FROM t",
			"DELETE l FROM %s.log AS l JOIN t ON l.id = t.id",
			"INSERT INTO %s.log (t) VALUES (ST_AsText(ST_GeomFromText('POINT(1 2)')))",
			"CREATE TEMPORARY TABLE passing (id int PRIMARY KEY) -- %s",
			"INSERT INTO passing VALUES (1) -- %s",
			"INSERT INTO %s.log (t) SELECT id FROM passing",
			"DROP TEMPORARY TABLE passing -- %s",
		} {
			db.run(t, fmt.Sprintf(statement, audit))
		}

		db.run(t, "SET binlog_format = ROW", "INSERT INTO t VALUES (7)")
		p.wantLines(t, "t c id=7")
		p.wantGaps(t)
	})
}

func TestStatementFormatDML_RecordsGapForIndirectlyChangedTable(t *testing.T) {
	tier.Set(t, tier.Integration)
	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		db := newDatabase(t, server, "CREATE TABLE t (id int PRIMARY KEY)", "CREATE TABLE u (id int PRIMARY KEY)")
		audit := devtest.DatabaseOnMySQL(t, server)
		p := db.startStream(t, columns{"t": nil})
		db.run(t, "USE "+audit, "CREATE TABLE log (id int PRIMARY KEY)",
			"CREATE TABLE triggers (id int PRIMARY KEY)",
			fmt.Sprintf("CREATE TRIGGER tr AFTER INSERT ON triggers FOR EACH ROW INSERT INTO %s.t VALUES (NEW.id)", db.name),
			fmt.Sprintf("CREATE VIEW v AS SELECT * FROM %s.t", db.name),
			fmt.Sprintf("CREATE FUNCTION f(x int) RETURNS int DETERMINISTIC BEGIN INSERT INTO %s.t VALUES (x); RETURN x; END",
				db.name))

		for i, statement := range []string{
			"INSERT INTO triggers VALUES (11)", "INSERT INTO v VALUES (12)",
			"INSERT INTO log VALUES (f(13))", "SELECT f(14)", "DELETE FROM v",
		} {
			db.run(t, "SET binlog_format = STATEMENT", statement, "SET binlog_format = ROW",
				fmt.Sprintf("INSERT INTO %s.t VALUES (%d)", db.name, 100+i))
			p.wantLines(t, fmt.Sprintf("t c id=%d", 100+i))
			p.wantGaps(t, slices.Repeat([]string{"t"}, i+1)...)
		}

		for _, g := range p.memory.Gaps() {
			if !strings.Contains(g.Cause, "binlog_format") {
				t.Errorf("got the cause %q, want binlog_format in it", g.Cause)
			}
		}
	})
}

// If the user sees neither the table nor its triggers, the statement may have changed any table in
// the databases that it used. Only MySQL logs those databases.
func TestStatementFormatDML_RecordsMissedChangesIfUserCannotSeeTable(t *testing.T) {
	tier.Set(t, tier.Integration)
	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		db := newDatabase(t, server, "CREATE TABLE t (id int PRIMARY KEY)", "CREATE TABLE other (id int PRIMARY KEY)")
		audit := devtest.DatabaseOnMySQL(t, server)
		db.run(t, fmt.Sprintf("CREATE TABLE %s.log (id int PRIMARY KEY)", audit))

		user := fmt.Sprintf("plain%d", nextID.Add(1))
		if err := server.CreateUser(t.Context(), user, passwordPlugin(server), "pass"); err != nil {
			t.Fatal(err)
		}
		grant := map[string]string{"mysql": "REPLICATION CLIENT", "mariadb": "BINLOG MONITOR"}[server.Flavour()]
		db.run(t,
			fmt.Sprintf("GRANT REPLICATION SLAVE, %s ON *.* TO '%s'@'%%'", grant, user),
			fmt.Sprintf("GRANT SELECT ON %s.* TO '%s'@'%%'", db.name, user))

		cfg := db.config()
		cfg.URL = "mysql://" + user + "@" + server.Addr()
		cfg.Password = "pass"
		s := newSource(t, cfg, db.selector(columns{"t": nil}))
		p := db.startStreamOf(t, s)

		db.run(t,
			"SET binlog_format = STATEMENT",
			fmt.Sprintf("INSERT INTO %s.log VALUES (1)", audit),
			"SET binlog_format = ROW",
			"INSERT INTO t VALUES (1)")
		p.wantLines(t, "t c id=1")
		var gaps []string
		if server.Flavour() == "mariadb" {
			gaps = append(gaps, "t")
		}
		p.wantGaps(t, gaps...)

		printedGrant := func() string {
			_, notes := s.Warnings()
			_, sql, _ := strings.Cut(strings.Join(notes, ""), "to prevent that: ")
			return sql
		}
		if len(gaps) > 0 {
			db.run(t, printedGrant(),
				"SET binlog_format = STATEMENT",
				fmt.Sprintf("INSERT INTO %s.log VALUES (2)", audit),
				"SET binlog_format = ROW",
				"INSERT INTO t VALUES (4)")
			p.wantLines(t, "t c id=4")
			p.wantGaps(t, gaps...)
		}

		var emptied []string
		if server.Flavour() == "mysql" {
			// MySQL marks the DELETE with which it empties a MEMORY table.
			db.run(t,
				"SET binlog_format = STATEMENT",
				"DELETE FROM t /* generated by server, implicitly emptying in-memory table */")
			emptied = append(emptied, "t t")
		}
		db.run(t, "SET binlog_format = ROW", "INSERT INTO t VALUES (5)")
		p.wantLines(t, append(emptied, "t c id=5")...)
		p.wantGaps(t, gaps...)

		db.run(t,
			"SET binlog_format = STATEMENT",
			"INSERT INTO other VALUES (1)",
			"SET binlog_format = ROW",
			"INSERT INTO t VALUES (2)")
		p.wantLines(t, "t c id=2")
		p.wantGaps(t, append(gaps, "t")...)

		db.run(t,
			printedGrant(),
			"SET binlog_format = STATEMENT",
			"INSERT INTO other VALUES (2)",
			"SET binlog_format = ROW",
			"INSERT INTO t VALUES (3)")
		p.wantLines(t, "t c id=3")
		p.wantGaps(t, append(gaps, "t")...)
	})
}

func TestLoggedStatement_MariaDBPrefixIsIgnored(t *testing.T) {
	tier.Set(t, tier.Integration)
	db := newDatabase(t, devtest.MariaDB(t),
		"CREATE TABLE t (id int PRIMARY KEY) PARTITION BY RANGE (id) (PARTITION a VALUES LESS THAN (10), PARTITION b VALUES LESS THAN (20))")
	p := db.startStream(t, columns{"t": nil})

	db.run(t,
		"SET STATEMENT lock_wait_timeout = 500 FOR TRUNCATE TABLE t",
		"SET STATEMENT lock_wait_timeout = 500, max_statement_time = 900 FOR ALTER TABLE t DROP PARTITION a",
		"INSERT INTO t VALUES (11)")
	p.wantLines(t, "t t", "t c id=11")
	p.wantGaps(t, "t")
}

// A statement is logged in the charset and the sql_mode of its session.
func TestStream_ParsesDDLWithCharsetAndSQLModeOfSessionThatRanIt(t *testing.T) {
	tier.Set(t, tier.MySQL)
	t.Parallel()
	test := func(t *testing.T, server *devstack.MySQL) {
		db := newDatabase(t, server,
			"SET NAMES utf8mb4",
			"CREATE TABLE größe (id int PRIMARY KEY)",
			"CREATE TABLE a (id int PRIMARY KEY)",
			"CREATE TABLE b (id int PRIMARY KEY)")
		p := db.startStream(t, columns{"größe": nil, "gbk": nil, "plain": nil})
		p.wantCovered(t, "größe")

		db.run(t,
			"TRUNCATE TABLE größe",
			"SET NAMES latin1",
			"TRUNCATE TABLE gr\xf6\xdfe",
			"SET NAMES gbk",
			"ALTER TABLE a COMMENT '\x95\\', RENAME TO gbk",
			"SET NAMES utf8mb4",
			"SET sql_mode = 'ANSI_QUOTES'",
			`TRUNCATE TABLE "größe"`,
			"SET sql_mode = 'NO_BACKSLASH_ESCAPES'",
			`ALTER TABLE b COMMENT '\', RENAME TO plain`,
			"INSERT INTO größe VALUES (1)")

		p.wantLines(t, "größe t", "größe t", "größe t", "größe c id=1")
		p.wantCovered(t, "gbk", "größe", "plain")
	}

	onSharedServers(t, test)
	t.Run("a default charset that is not Unicode", func(t *testing.T) {
		test(t, startServer(t, "MariaDB", map[string]string{"character_set_server": "latin1"}))
	})
}
