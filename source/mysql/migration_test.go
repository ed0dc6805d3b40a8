package mysql_test

import (
	"bytes"
	"compress/gzip"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql"
)

// migrationCase is a migration of its own table, which the steps call $.
type migrationCase struct {
	name   string // of the table
	resent bool
	steps  []string
}

const (
	migratedTable = `CREATE TABLE $ (id int PRIMARY KEY, code int NOT NULL, name varchar(20), other varchar(20),
		price decimal(8, 2), state enum('new', 'done'), twice int AS (code * 2)) CHARSET utf8mb4;
		INSERT INTO $ (id, code, name, other, price, state)
			VALUES (1, 71, 'cup', 'x', 1.25, 'new'), (2, 72, 'pot', 'y', 2.5, 'done')`

	// write makes the stream decode rows between two steps.
	write = "UPDATE $ SET code = code + 100"
)

func migrationCases() []migrationCase {
	const lenient, strict = "SET sql_mode = ''; ", "; SET sql_mode = DEFAULT"
	alter := func(clauses ...string) (steps []string) {
		for _, clause := range clauses {
			steps = append(steps, write, "ALTER TABLE $ "+clause)
		}
		return append(steps, write)
	}

	return []migrationCase{
		{"rails", false, alter(
			"CHANGE `name` `name` varchar(20) DEFAULT 'x'",
			"CHANGE `name` `name` varchar(20) DEFAULT 'x' NOT NULL",
			"CHANGE `name` `name` varchar(255) NOT NULL COMMENT 'a, b'",
			"ADD `seen_at` datetime AFTER id",
			"CHANGE seen_at seen_at datetime(6)",
		)},
		{"django", false, alter(
			"ADD COLUMN `data` json NULL",
			"ADD COLUMN `done` bool DEFAULT b'0' NOT NULL",
			"ALTER COLUMN `done` DROP DEFAULT",
			"MODIFY `data` json NULL COMMENT 'x'",
			"MODIFY `price` numeric(10, 2) NOT NULL",
			"MODIFY `code` integer UNSIGNED NOT NULL",
			"MODIFY `name` longtext",
		)},
		{
			"indexes", false,
			alter("ADD UNIQUE k (name)",
				"DROP INDEX k", "ADD CHECK (code > 0)", "ENGINE = InnoDB", "DROP PRIMARY KEY, ADD PRIMARY KEY (id)"),
		},
		{
			"wider", false,
			alter("MODIFY id bigint", "MODIFY state enum('new', 'open', 'done')",
				"CONVERT TO CHARACTER SET utf8mb4 COLLATE utf8mb4_bin"),
		},
		{
			"names", false,
			alter("RENAME COLUMN name TO aside", "RENAME COLUMN aside TO Name", "DROP other", "ADD color int FIRST"),
		},
		{"after_new_name", false, alter("ADD project int AFTER owner, CHANGE other owner varchar(20)", "ADD due date")},

		{"replaced", true, alter("ADD name_new text", "DROP name", "RENAME COLUMN name_new TO name")},
		{"added_again", true, alter("DROP name, ADD NAME varchar(20) DEFAULT 'x'")},
		{"swapped", true, alter("CHANGE name other varchar(20), CHANGE other name varchar(20)")},
		{"rounded", true, alter("MODIFY price decimal(8, 1)")},
		{"rounded_and_back", true, alter("MODIFY price decimal(8, 1)", "MODIFY price decimal(8, 2)")},
		{"expression", true, alter("MODIFY twice int AS (code * 3)")},
		{"recomputed", true, alter("ADD shown varchar(20) AS (concat(price, ''))", "MODIFY price decimal(9, 3)")},
		{"label", true, alter("MODIFY state enum('NEW', 'done')")},
		{
			"filled", true,
			[]string{"UPDATE $ SET name = NULL", lenient + "ALTER TABLE $ MODIFY name varchar(20) NOT NULL" + strict},
		},
		{"new_key", true, alter("DROP PRIMARY KEY, ADD PRIMARY KEY (id, code)")},
		{"key_and_back", true, alter("DROP PRIMARY KEY, ADD PRIMARY KEY (code)", "DROP PRIMARY KEY, ADD PRIMARY KEY (id)")},
		{"key_text", true, alter("MODIFY id decimal(10, 2)")},
		{"key_takes_name", true, []string{
			"ALTER TABLE $ ADD big bigint", "UPDATE $ SET big = id + 1000",
			"ALTER TABLE $ DROP PRIMARY KEY, CHANGE id old_id int, CHANGE big id bigint NOT NULL, ADD PRIMARY KEY (id)",
		}},
		{"shorter_list", true, []string{
			"ALTER TABLE $ PARTITION BY LIST (id) (PARTITION p VALUES IN (1, 2))",
			"ALTER TABLE $ REORGANIZE PARTITION p INTO (PARTITION p VALUES IN (1))",
		}},
	}
}

// catchUp reads until the stream has judged all migrations so far. It reads the catalog when it
// passes the first row, and has reached the position of that reading when it passes the second.
func (db *database) catchUp(t *testing.T, p *streamReader) {
	t.Helper()
	db.readToMarker(t, p)
	db.readToMarker(t, p)
}

// wantResent checks which tables have gaps, however many.
func (r *streamReader) wantResent(t *testing.T, want ...string) {
	t.Helper()

	causes := map[string]string{}
	for _, g := range r.memory.Gaps() {
		causes[strings.TrimPrefix(g.Table, r.prefix)] = g.Cause
	}

	if got := slices.Sorted(maps.Keys(causes)); !slices.Equal(got, slices.Sorted(slices.Values(want))) {
		t.Errorf("got %q resent, want %q: %q", got, want, causes)
	}
}

// stepsBeforeCrash is how many steps of each case the definitions have, and the checkpoint lacks, in
// the mode "crashed": mostly a write, an ALTER TABLE and another write.
const stepsBeforeCrash = 3

// runMigrations runs the cases side by side, and checks which tables are resent. mode says what
// the pipeline does meanwhile.
func runMigrations(t *testing.T, server *devstack.MySQL, mode string, cases []migrationCase) {
	t.Helper()

	db := newDatabase(t, server, "CREATE TABLE done (id int PRIMARY KEY)")
	var resent []string
	steps := 0
	for _, c := range cases {
		db.run(t, strings.ReplaceAll(migratedTable, "$", c.name))
		steps = max(steps, len(c.steps))
		if c.resent {
			resent = append(resent, c.name)
		}
	}

	p := db.startStreamOf(t, db.newSource(t, db.allTablesRouter(t)))
	restart := func() {
		_ = p.stream.Close()
		p = db.openStream(t, db.newSource(t, db.allTablesRouter(t)), p.pos, p.memory)
	}
	if mode == "down" {
		_ = p.stream.Close()
	}
	checkpoint := p.pos

	for i := range steps {
		for _, c := range cases {
			if i < len(c.steps) {
				db.run(t, strings.ReplaceAll(c.steps[i], "$", c.name))
			}
		}
		if mode == "running" || mode == "crashed" && i < stepsBeforeCrash {
			db.catchUp(t, p)
		}
	}

	if mode == "down" || mode == "crashed" {
		p.pos = checkpoint
		restart()
	}
	db.catchUp(t, p)
	p.wantResent(t, resent...)

	gaps := len(p.memory.Gaps())
	restart()
	db.catchUp(t, p)
	if got := p.memory.Gaps()[gaps:]; len(got) > 0 {
		t.Errorf("got the gaps %+v after a restart, want no further ones", got)
	}
}

func testMigrations(t *testing.T, server *devstack.MySQL) {
	t.Helper()
	for _, mode := range []string{"running", "behind", "down", "crashed"} {
		t.Run(mode, func(t *testing.T) { runMigrations(t, server, mode, migrationCases()) })
	}
}

func TestMigration_ResendsExactlyTheTablesWhoseRowsChanged(t *testing.T) {
	tier.Set(t, tier.Integration)
	onSharedServers(t, testMigrations)
}

func TestMigration_NeedsNoColumnNamesInBinlog(t *testing.T) {
	tier.Set(t, tier.MySQL)
	t.Parallel()
	onPrivateServers(t, map[string]string{"binlog_row_metadata": "MINIMAL"}, func(t *testing.T, server *devstack.MySQL) {
		testMigrations(t, server)

		// These messages take nothing from the primary key.
		db := newSwapDatabase(t, server)
		p := db.startStream(t, columns{"t": {"name"}, "done": nil})
		db.run(t, "UPDATE t SET name = id", "ALTER TABLE t DROP PRIMARY KEY, ADD PRIMARY KEY (id, name)")
		db.catchUp(t, p)
		p.wantGaps(t)
	})
}

// The server is the judge here: a table must be resent if the text of a value has changed.
func TestMigration_ResendsEveryConversionThatChangesAValue(t *testing.T) {
	tier.Set(t, tier.Integration)

	conversions := []struct {
		from, to, value string
		// keptIf names the modes in which nothing may be resent.
		keptIf string
	}{
		{"int", "bigint", "-7", "strict lenient"},
		{"int", "tinyint", "7", "strict"},
		{"int", "tinyint", "700", ""},
		{"int", "int unsigned", "-7", ""},
		{"int unsigned", "int", "4000000000", ""},
		{"int", "int(5) zerofill", "7", ""},
		{"int", "int NOT NULL", "NULL", ""},
		{"int NOT NULL UNIQUE", "int NOT NULL AUTO_INCREMENT", "0", ""},
		{"timestamp NULL", "timestamp NOT NULL DEFAULT CURRENT_TIMESTAMP", "NULL", ""},
		{"decimal(5, 2)", "decimal(9, 2)", "1.25", "strict lenient"},
		{"decimal(5, 2)", "decimal(3, 2)", "100", ""},
		{"datetime(3)", "datetime", "'2027-01-01 10:00:00.7'", ""},
		{"float", "double", "0.1", ""},
		{"char(5)", "varchar(5)", "'ab'", "strict lenient"},
		{"varchar(5)", "char(5)", "'ab '", ""},
		{"varchar(5)", "varchar(3)", "'ab   '", ""},
		{"varchar(255)", "varchar(100)", "RPAD('a', 200, ' ')", ""},
		{"varchar(255)", "varchar(3)", "'ab   '", ""},
		{"varchar(5) CHARSET latin1", "varchar(3) CHARSET latin1", "'ab   '", ""},
		{"varchar(300) CHARSET latin1", "varchar(3) CHARSET latin1", "'ab   '", ""},
		{"varchar(5) CHARSET latin1", "varchar(3)", "'ab   '", ""},
		{"varchar(255)", "varchar(100)", "'ab '", "strict"},
		{"varchar(9)", "varchar(3)", "'abcdef'", ""},
		{"text", "varchar(3)", "'ab   '", ""},
		{"varchar(300)", "tinytext", "CONCAT('a', REPEAT(' ', 299))", ""},
		{"varchar(255)", "text", "'ü'", "strict lenient"},
		{"varchar(5) CHARSET latin1", "varchar(5) CHARSET utf8mb4", "'ü'", "strict lenient"},
		{"tinytext CHARSET latin1", "tinytext CHARSET utf8mb4", "REPEAT('ü', 200)", ""},
		{"varchar(5) CHARSET utf8mb4", "varchar(5) CHARSET latin1", "'漢'", ""},
		{"binary(2)", "binary(3)", "'ab'", ""},
		{"enum('a', 'b')", "enum('b', 'c', 'a')", "'a'", "strict lenient"},
		{"enum('a', 'b')", "varchar(5)", "'a'", "strict"},
		{"varchar(5)", "enum('a')", "'A'", ""},
		{"set('a', 'b')", "set('a', 'c', 'b')", "'a,b'", "strict lenient"},
		{"set('a', 'b')", "set('b', 'a')", "'a,b'", ""},
	}

	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		db := newDatabase(t, server, "CREATE TABLE done (id int PRIMARY KEY)", "SET NAMES utf8mb4")
		modes := map[string]string{"strict": "STRICT_TRANS_TABLES", "lenient": ""}
		for mode := range modes {
			for i, c := range conversions {
				db.run(t, fmt.Sprintf("CREATE TABLE %s%d (id int PRIMARY KEY, v %s) CHARSET utf8mb4; INSERT INTO %[1]s%[2]d VALUES (1, %[4]s)", mode, i, c.from, c.value))
			}
		}
		p := db.startStreamOf(t, db.newSource(t, db.allTablesRouter(t)))

		value := func(table string) string {
			found, err := server.Query(t.Context(), db.name, "SELECT QUOTE(CONVERT(v USING utf8mb4)) FROM "+table)
			if err != nil {
				t.Fatal(err)
			}
			return found[0][0]
		}

		mustResend := map[string]bool{}
		for mode, setting := range modes {
			db.run(t, "SET sql_mode = '"+setting+"'")
			for i, c := range conversions {
				table := fmt.Sprint(mode, i)
				before := value(table)
				_, err := db.conn.Execute("ALTER TABLE " + table + " MODIFY v " + c.to)

				switch after := value(table); {
				case strings.Contains(c.keptIf, mode) && (err != nil || after != before):
					t.Errorf("%s to %s, %s: got %s and %v, want %s", c.from, c.to, mode, after, err, before)
				case strings.Contains(c.keptIf, mode), after != before:
					mustResend[table] = after != before
				}
			}
		}

		db.catchUp(t, p)
		for table, want := range mustResend {
			got := slices.ContainsFunc(p.memory.Gaps(), func(g source.Gap) bool { return g.Table == db.prefix()+table })
			if got != want {
				t.Errorf("got %s resent: %t, want %t", table, got, want)
			}
		}
	})
}

func TestMigration_JudgesOnlineSchemaChangeAsItsAlter(t *testing.T) {
	tier.Set(t, tier.Integration)

	byGhost := func(prepare, alter string) []string {
		return []string{
			"ALTER TABLE $ " + prepare,
			"create /* gh-ost */ table _$_gho like $; alter /* gh-ost */ table _$_gho " + alter,
			"INSERT IGNORE INTO _$_gho (id, code) SELECT id, code FROM $; rename /* gh-ost */ table $ to _$_del, _$_gho to $",
		}
	}
	cases := []migrationCase{
		{"wider", false, byGhost("ADD UNIQUE (name)", "MODIFY id bigint, MODIFY name varchar(50), ADD color int")},
		{"dropped", false, byGhost("ADD UNIQUE (name)", "DROP name, MODIFY other varchar(20) COLLATE utf8mb4_bin")},
		{"spirit", false, []string{
			"CREATE TABLE _$_new LIKE $; ALTER TABLE _$_new MODIFY id bigint, ALGORITHM=COPY",
			"CREATE TABLE _$_chkpnt (id int PRIMARY KEY, copier_watermark TEXT, checksum_watermark TEXT)",
			"INSERT IGNORE INTO _$_new (id, code) SELECT id, code FROM $; RENAME TABLE $ TO _$_old, _$_new TO $; DROP TABLE _$_old, _$_chkpnt",
		}},

		{"rounded", true, byGhost("FORCE", "MODIFY price decimal(8, 1)")},
		{"required", true, byGhost("FORCE", "MODIFY name varchar(20) NOT NULL")},
		{
			"collation", true,
			byGhost("MODIFY name varchar(20) COLLATE utf8mb4_bin UNIQUE", "MODIFY name varchar(20) COLLATE utf8mb4_general_ci"),
		},
		{"shrunk_index", true, byGhost("ADD UNIQUE k (name, other)", "DROP INDEX k, DROP other")},
	}

	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		for _, mode := range []string{"running", "down"} {
			t.Run(mode, func(t *testing.T) { runMigrations(t, server, mode, cases) })
		}
	})
}

// The definitions are stored before the checkpoint, so a crash makes the stream read DDL that they
// already include.
func TestMigration_IsNotAppliedTwiceAfterCrash(t *testing.T) {
	tier.Set(t, tier.Integration)
	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		db := newSwapDatabase(t, server)
		p := db.startStreamOf(t, db.newSource(t, db.allTablesRouter(t)))
		checkpoint := p.pos

		db.run(t, "ALTER TABLE t CHANGE name title varchar(30), ADD color int")
		db.catchUp(t, p)

		p = db.openStream(t, db.newSource(t, db.allTablesRouter(t)), checkpoint, p.memory)
		db.catchUp(t, p)
		p.wantGaps(t)

		db.run(t, "ALTER TABLE t ADD name int")
		db.catchUp(t, p)
		p.wantGaps(t, "t")
	})
}

// After an upgrade or a rollback, Raft has no definitions, and the catalog is ahead of the stream.
func TestMigration_ResendsNothingForMissingDefinitions(t *testing.T) {
	tier.Set(t, tier.Integration)
	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		db := newSwapDatabase(t, server)
		p := db.startStreamOf(t, db.newSource(t, db.allTablesRouter(t)))
		p.forgetDefinitions(t)

		db.run(t, "UPDATE t SET name = 'x'", "ALTER TABLE t CHANGE name title varchar(30), MODIFY id bigint, ADD color int")
		for range 2 { // the second stream finds the definitions of the first
			p = db.openStream(t, db.newSource(t, db.allTablesRouter(t)), p.pos, p.memory)
		}
		db.catchUp(t, p)
		p.wantGaps(t)

		db.run(t, "ALTER TABLE t MODIFY color varchar(5)")
		db.catchUp(t, p)
		p.wantGaps(t, "t")
	})
}

// storedByEarlierRelease is what v0.11.0 has stored on MariaDB 10.11, whose spelling of types MySQL
// does not share. $ stands for the prefix of the table.
const storedByEarlierRelease = `{"position":"mariadb:0-1-2","columns":[[{"name":"id","id":1,"type":"int(11) not null"},
{"name":"code","id":2,"type":"int(11) not null"},{"name":"name","id":3,"type":"varchar(20) charset utf8mb4 collate utf8mb4_bin"},
{"name":"founded","id":4,"type":"year(4)"},{"name":"flags","id":5,"type":"bit(1)"},
{"name":"state","id":6,"type":"enum(new,done) charset utf8mb4 collate utf8mb4_bin"},
{"name":"twice","id":7,"type":"int(11)","expression":"\u0060code\u0060 * 2"}]],
"tables":{"$t":{"key":[1],"binlog":{"primary_key":[1],"unique_keys":[[2]]},"columns":0}},
"history":[{"id":"$t","until":"mariadb:0-1-2"},
{"id":"$t","until":"mariadb:0-1-2","table":{"key":[1],"binlog":{"primary_key":[1],"unique_keys":[[2]]},"columns":0}}]}`

func TestMigration_ReadsDefinitionsOfEarlierRelease(t *testing.T) {
	tier.Set(t, tier.Integration)
	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		db := newDatabase(t, server, "CREATE TABLE done (id int PRIMARY KEY)",
			`CREATE TABLE t (id int PRIMARY KEY, code int NOT NULL UNIQUE, name varchar(20), founded year, flags bit,
				state enum('new', 'done'), twice int AS (code * 2)) CHARSET utf8mb4 COLLATE utf8mb4_bin`)
		p := db.startStreamOf(t, db.newSource(t, db.allTablesRouter(t)))

		var zipped bytes.Buffer
		w := gzip.NewWriter(&zipped)
		_, err := io.WriteString(w, strings.ReplaceAll(storedByEarlierRelease, "$", db.prefix()))
		err = errors.Join(err, w.Close())
		if err := errors.Join(err, p.memory.SaveDefinitions(t.Context(), base64.StdEncoding.EncodeToString(zipped.Bytes()))); err != nil {
			t.Fatal(err)
		}

		db.run(t, "INSERT INTO t (id, code) VALUES (1, 2)", "ALTER TABLE t MODIFY code bigint NOT NULL FIRST, RENAME COLUMN name TO title")
		p = db.openStream(t, db.newSource(t, db.allTablesRouter(t)), p.pos, p.memory)
		db.catchUp(t, p)
		p.wantGaps(t)

		// Only the stored definition has that name.
		db.run(t, "ALTER TABLE t ADD name int")
		db.catchUp(t, p)
		p.wantGaps(t, "t")
	})
}

func TestMigration_FollowsKeyOfRule(t *testing.T) {
	tier.Set(t, tier.Integration)
	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		db := newSwapDatabase(t, server)
		payload := []route.Column{{Name: "id", Source: "id"}, {Name: "name", Source: "name"}}
		withKey := func(key ...string) *mysql.Source {
			return db.newSource(t,
				newRouter(t, route.Rule{Match: db.prefix() + "t", Key: key, Payload: payload},
					route.Rule{Match: db.prefix() + "done"}))
		}

		// The payload stays the same, but the message key does not.
		p := db.startStreamOf(t, withKey())
		db.run(t, "ALTER TABLE t DROP PRIMARY KEY, ADD PRIMARY KEY (id, name)")
		db.catchUp(t, p)
		p.wantGaps(t, "t")

		p = db.openStream(t, withKey("id"), p.pos, p.memory)
		p.wantGaps(t, "t", "t")

		db.run(t, "ALTER TABLE t DROP PRIMARY KEY, ADD PRIMARY KEY (name, id)")
		db.catchUp(t, p)
		p.wantGaps(t, "t", "t")
	})
}

func TestMigration_OfNewTableIsFollowed(t *testing.T) {
	tier.Set(t, tier.Integration)
	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		db := newSwapDatabase(t, server)
		p := db.startStreamOf(t, db.newSource(t, db.allTablesRouter(t)))

		// The catalog never shows the first key of early.
		db.run(t,
			"CREATE TABLE early (id datetime PRIMARY KEY); INSERT INTO early VALUES ('2027-01-01')",
			"ALTER TABLE early MODIFY id date",
			"CREATE TABLE late LIKE t; INSERT INTO late VALUES (1, '07')",
			"ALTER TABLE late ADD color int")
		db.catchUp(t, p)
		p.wantGaps(t, "early")

		db.run(t, "ALTER TABLE late MODIFY name int")
		db.catchUp(t, p)
		p.wantGaps(t, "early", "late")
	})
}

func TestMigration_IsJudgedOnceCatalogIsReachableAgain(t *testing.T) {
	tier.Set(t, tier.Integration)
	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		db := newSwapDatabase(t, server)
		proxy := newProxy(t, server.Addr())
		cfg := db.config()
		cfg.URL = "mysql://root@" + proxy.addr()
		p := db.startStreamOf(t, newSource(t, cfg, db.allTablesRouter(t)))

		db.readToMarker(t, p)
		if err := proxy.listener.Close(); err != nil {
			t.Fatal(err)
		}
		db.run(t, "ALTER TABLE t MODIFY name char(20)")
		db.catchUp(t, p)
		p.wantGaps(t)

		p = db.openStream(t, db.newSource(t, db.allTablesRouter(t)), p.pos, p.memory)
		db.catchUp(t, p)
		p.wantGaps(t, "t")
	})
}

func TestMigration_RecordsKindOfGap(t *testing.T) {
	tier.Set(t, tier.Integration)
	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		const partitions = " PARTITION BY LIST (id) (PARTITION p VALUES IN (1), PARTITION q VALUES IN (2))"
		cases := map[string]struct {
			sql  string
			want source.GapKind
		}{
			"retyped":   {"ALTER TABLE $ MODIFY n char(5)", source.GapColumns},
			"dropped":   {"ALTER TABLE $ DROP PARTITION p", source.GapPartition},
			"truncated": {"ALTER TABLE $ TRUNCATE PARTITION p", source.GapPartition},
			"shortened": {"ALTER TABLE $ REORGANIZE PARTITION p INTO (PARTITION p VALUES IN (3))", source.GapMigration},
			"unlogged": {
				"SET sql_log_bin = 0; ALTER TABLE $ MODIFY n char(5); SET sql_log_bin = 1; UPDATE $ SET n = 'x'", source.GapMissed,
			},
		}

		db := newDatabase(t, server, "CREATE TABLE done (id int PRIMARY KEY)")
		for table := range cases {
			db.run(t, "CREATE TABLE "+table+" (id int PRIMARY KEY, n int)"+partitions, "INSERT INTO "+table+" VALUES (1, 1), (2, 2)")
		}
		p := db.startStreamOf(t, db.newSource(t, db.allTablesRouter(t)))

		db.run(t, "UPDATE unlogged SET n = 3")
		db.catchUp(t, p)
		for table, c := range cases {
			db.run(t, strings.ReplaceAll(c.sql, "$", table))
		}
		db.catchUp(t, p)

		p.wantResent(t, slices.Collect(maps.Keys(cases))...)
		for _, g := range p.memory.Gaps() {
			if want := cases[strings.TrimPrefix(g.Table, db.prefix())].want; g.Kind != want {
				t.Errorf("got the gap %+v, want the kind %q", g, want)
			}
		}
	})
}

func TestRepairTable_ResendsTableUnlessItIsInnoDB(t *testing.T) {
	tier.Set(t, tier.Integration)
	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		db := newSwapDatabase(t, server)
		db.run(t, "CREATE TABLE old (id int PRIMARY KEY) ENGINE = MyISAM")
		p := db.startStreamOf(t, db.newSource(t, db.allTablesRouter(t)))

		db.run(t, "REPAIR TABLE t, old")
		db.readToMarker(t, p)
		p.wantGaps(t, "old")
	})
}

func TestCapture_TakesNoViewOrSequenceForTable(t *testing.T) {
	tier.Set(t, tier.Integration)
	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		db := newSwapDatabase(t, server)
		db.run(t, "CREATE VIEW mistaken AS SELECT 1")
		p := db.startStreamOf(t, db.newSource(t, db.allTablesRouter(t)))

		mistaken := source.Coverage{Table: db.prefix() + "mistaken", ID: "binlog/" + db.prefix() + "mistaken"}
		if err := p.memory.SaveCapturedTables(t.Context(), append(p.memory.CapturedTables(), mistaken), nil); err != nil {
			t.Fatal(err)
		}
		p = db.openStream(t, db.newSourceWithSkips(t, db.config(), db.allTablesRouter(t)), p.pos, p.memory)

		db.run(t, "CREATE VIEW next AS SELECT id, name FROM t; RENAME TABLE next TO names",
			"CREATE VIEW next AS SELECT 1; RENAME TABLE next TO gone; DROP VIEW gone")
		if server.Flavour() == mysql.MariaDB {
			db.run(t,
				"CREATE SEQUENCE next; RENAME TABLE next TO numbers",
				"RENAME TABLE IF EXISTS missing TO nothing",
				"DROP VIEW IF EXISTS t")
		}
		db.readToMarker(t, p)
		p.wantCovered(t, "done", "t")
		p.wantGaps(t)

		db.run(t, "SET binlog_format = STATEMENT; UPDATE names SET name = 'x'; SET binlog_format = ROW")
		db.readToMarker(t, p)
		p.wantCovered(t, "done", "t")
		p.wantGaps(t, "done", "t")
	})
}
