package mysql_test

import (
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql"
	"github.com/kafkasync/kafkasync/source/mysql/cascade"
)

// newCascadeSource returns a source that follows cascades. Its views may hold a lock for long, so
// that a frozen test machine causes no miss.
func (db *database) newCascadeSource(t *testing.T, selector source.Selector) *mysql.Source {
	t.Helper()
	return newCascadeSourceWith(t, db.config(), selector)
}

func newCascadeSourceWith(t *testing.T, cfg mysql.Config, selector source.Selector) *mysql.Source {
	t.Helper()
	s, err := mysql.New(cfg, mysql.Options{
		Pipeline: "shop", Application: "kafkasync test", Selector: selector, Logger: slog.New(slog.DiscardHandler),
		Skips: true,
	})
	if err != nil {
		t.Fatal(err)
	}

	s.CascadeLimits().LockTime = 6 * time.Second
	return s
}

// startNativeMySQL starts a MySQL server that logs no cascades.
func startNativeMySQL(t *testing.T, namesAndValues ...string) *devstack.MySQL {
	t.Helper()
	settings := map[string]string{"loose_innodb_native_foreign_keys": "ON"}
	for pair := range slices.Chunk(namesAndValues, 2) {
		settings[pair[0]] = pair[1]
	}
	return startServer(t, "MySQL", settings)
}

func (db *database) logsCascades(t *testing.T) bool {
	t.Helper()
	return db.count(t, "SELECT COUNT(*) FROM performance_schema.global_variables "+
		"WHERE variable_name = 'innodb_native_foreign_keys' AND variable_value = 'OFF'") > 0
}

func (db *database) count(t *testing.T, sql string) int64 {
	t.Helper()
	result, err := db.conn.Execute(sql)
	if err != nil {
		t.Fatal(err)
	}

	n, err := result.GetInt(0, 0)
	if err != nil {
		t.Fatal(err)
	}
	return n
}

// cascadeFixture is a database in which only the children have a rule.
type cascadeFixture struct {
	*database

	source *mysql.Source
	reader *streamReader
	marks  int
}

func newCascadeFixture(t *testing.T, server *devstack.MySQL, schema ...string) *cascadeFixture {
	t.Helper()
	if len(schema) == 0 {
		schema = []string{
			"CREATE TABLE parents (id int PRIMARY KEY)",
			"CREATE TABLE children (id int PRIMARY KEY, parent_id int, " +
				"CONSTRAINT up FOREIGN KEY (parent_id) REFERENCES parents (id) ON DELETE CASCADE ON UPDATE CASCADE)",
			"INSERT INTO parents VALUES (1), (2), (3)",
			"INSERT INTO children VALUES (11, 1), (12, 1), (21, 2), (31, 3)",
		}
	}

	f := &cascadeFixture{database: newDatabase(t, server, append(schema, "CREATE TABLE done (id int PRIMARY KEY)")...)}
	f.source = f.newCascadeSource(t, f.selector(columns{"children": nil, "done": nil}))
	return f
}

// with replaces the source by one with other settings.
func (f *cascadeFixture) with(t *testing.T, change func(*mysql.Config)) *cascadeFixture {
	t.Helper()
	cfg := f.config()
	change(&cfg)

	f.source = newCascadeSourceWith(t, cfg, f.selector(columns{"children": nil, "done": nil}))
	return f
}

// useNewUser makes the source connect as a user who may read only some tables, and returns it.
func (f *cascadeFixture) useNewUser(t *testing.T, tables ...string) (account string) {
	t.Helper()
	name := f.name[max(0, len(f.name)-20):]
	account = "'" + name + "'@'%'"

	f.run(t, "CREATE USER "+account, "GRANT REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO "+account)
	t.Cleanup(func() { f.run(t, "DROP USER "+account) })
	for _, table := range tables {
		f.run(t, "GRANT SELECT ON "+table+" TO "+account)
	}

	f.with(t, func(cfg *mysql.Config) { cfg.URL = strings.Replace(cfg.URL, "root", name, 1) })
	return account
}

func (f *cascadeFixture) start(t *testing.T) *cascadeFixture {
	t.Helper()
	f.reader = f.startStreamOf(t, f.source)
	return f
}

// restart closes the stream, runs statements, and resumes at the last position.
func (f *cascadeFixture) restart(t *testing.T, statements ...string) {
	t.Helper()
	_ = f.reader.stream.Close()
	f.run(t, statements...)
	f.reader = f.openStream(t, f.source, f.reader.pos, f.reader.memory)
}

// changesAfter runs statements, and returns the changes up to the next checkpoint, sorted.
func (f *cascadeFixture) changesAfter(t *testing.T, statements ...string) (lines []string) {
	t.Helper()
	f.marks++
	f.run(t, append(statements, fmt.Sprintf("INSERT INTO done VALUES (%d)", f.marks))...)

	f.reader.readUntilDone(t, func(c *source.Change) {
		lines = append(lines, strings.TrimPrefix(formatChange(c), f.prefix()))
	})
	slices.Sort(lines)
	return lines
}

func (f *cascadeFixture) status() source.Cascades {
	status, _ := f.source.Cascades()
	return status
}

// awaitNewView returns once a view is open that began after the call, and after all that was read.
func (f *cascadeFixture) awaitNewView(t *testing.T) {
	t.Helper()
	f.changesAfter(t)
	since := time.Now()

	devtest.Eventually(t, time.Minute, func() string {
		f.changesAfter(t)
		if status := f.status(); status.Views == 0 || status.OldestView > time.Since(since) {
			return fmt.Sprintf("got %+v, want a new view", status)
		}
		return ""
	})
}

// wantMiss checks that children has a gap with a cause, and that its stores were told. An empty
// cause stands for neither.
func (f *cascadeFixture) wantMiss(t *testing.T, cause string) {
	t.Helper()
	gaps := f.reader.memory.Gaps()
	told := slices.ContainsFunc(f.reader.altered, func(a source.Alteration) bool {
		return a.Table == f.prefix()+"children"
	})

	if cause == "" {
		if len(gaps) > 0 || f.status().Missed > 0 {
			t.Errorf("got the gaps %v and %+v, want no miss", gaps, f.status())
		}
		return
	}

	isWanted := func(g source.Gap) bool { return g.Table == f.prefix()+"children" && strings.Contains(g.Cause, cause) }
	if !slices.ContainsFunc(gaps, isWanted) || !told {
		t.Errorf("got the gaps %v and the alterations %v, want children in both, with %q", gaps, f.reader.altered, cause)
	}
}

// numbers is a derived table with n from 0 to 9999.
const numbers = "(WITH RECURSIVE d (n) AS (SELECT 0 UNION ALL SELECT n + 1 FROM d WHERE n < 99) SELECT 100 * a.n + b.n AS n FROM d a, d b) numbers"

func TestCascades_OnMariaDB(t *testing.T) {
	tier.Set(t, tier.Integration)
	t.Parallel()
	runCascadeCases(t, devtest.MariaDB(t))
}

func TestCascades_OnMySQL(t *testing.T) {
	tier.Set(t, tier.MySQL)
	t.Parallel()
	runCascadeCases(t, startNativeMySQL(t))
}

func runCascadeCases(t *testing.T, server *devstack.MySQL) {
	t.Helper()
	for name, test := range map[string]func(*testing.T, *devstack.MySQL){
		"each child once":            eachChildArrivesOnce,
		"cost follows the children":  lookupsReadOnlyTheChildren,
		"types of keys":              keysOfEveryTypeAreFollowed,
		"spelling of composite keys": childKeepsItsOwnSpelling,
		"message key":                takenMessageKeyIsNotDeleted,
		"too many children":          tooManyChildrenAreMissed,
		"too many writes":            fullMemoryIsMissed,
		"restart":                    restartIsMissed,
		"foreign key gone meanwhile": droppedForeignKeyIsMissed,
		"new foreign key":            newForeignKeyIsFollowed,
		"unread rows":                unreadRowsAreMissed,
		"privileges":                 hiddenParentIsReported,
		"locks":                      viewsHoldUpNoDDL,
	} {
		t.Run(name, func(t *testing.T) { test(t, server) })
	}
}

func eachChildArrivesOnce(t *testing.T, server *devstack.MySQL) {
	f := newCascadeFixture(t, server).start(t)

	wantLines(t, f.changesAfter(t, "DELETE FROM parents WHERE id = 1"), "children d <- id=11", "children d <- id=12")
	wantLines(t, f.changesAfter(t, "UPDATE parents SET id = 4 WHERE id = 2"), "children u id=21 <- id=21")

	// No view has this child, and the application deletes the other one itself.
	got := f.changesAfter(t,
		"BEGIN",
		"INSERT INTO children VALUES (32, 3)",
		"DELETE FROM children WHERE id = 31",
		"DELETE FROM parents WHERE id = 3",
		"COMMIT")
	wantLines(t, got, "children c id=32", "children d <- id=31", "children d <- id=32")

	wantLines(t, f.changesAfter(t, "SET foreign_key_checks = 0", "DELETE FROM parents", "SET foreign_key_checks = 1"))

	f.wantMiss(t, "")
	if got := f.status().Followed; got != 3 {
		t.Errorf("got %d followed cascades, want 3", got)
	}
}

func lookupsReadOnlyTheChildren(t *testing.T, server *devstack.MySQL) {
	f := newCascadeFixture(t, server)
	f.run(t,
		"INSERT INTO parents SELECT n + 100 FROM "+numbers+" WHERE n < 1000",
		"INSERT INTO children SELECT n + 100, n DIV 10 + 100 FROM "+numbers)
	f.start(t)

	if got := f.changesAfter(t, "DELETE FROM parents WHERE id = 500"); len(got) != 10 || f.status().RowsRead != 10 {
		t.Errorf("got %d changes for %d rows read, want 10 and 10", len(got), f.status().RowsRead)
	}

	// More than one batch holds.
	if got := f.changesAfter(t, "DELETE FROM parents WHERE id >= 100"); len(slices.Compact(got)) != 9990 {
		t.Errorf("got %d changes, want 9990", len(got))
	}
	f.wantMiss(t, "")
}

func keysOfEveryTypeAreFollowed(t *testing.T, server *devstack.MySQL) {
	// Each has the parent's value, and an equal one for its children.
	keys := [][3]string{
		{"bigint unsigned", "18446744073709551615", "18446744073709551615"},
		{"decimal(30,2)", "-1234567890123456789012345.60", "-1234567890123456789012345.6"},
		{"binary(16)", "x'00ff27'", "x'00ff27'"},
		{"varbinary(9)", "''", "''"},
		{"char(9) CHARACTER SET latin1", "'é''\\\\'", "'E''\\\\'"},
		{"varchar(9) COLLATE utf8mb4_unicode_ci", "'straße'", "'STRASSE '"},
		{"varchar(9) COLLATE utf8mb4_bin", "'🙂'", "'🙂 '"},
		{"varchar(9)", "'Ab'", "'aB'"},
		{"date", "'2026-02-03'", "'2026-02-03'"},
		{"datetime(3)", "'2026-02-03 04:05:06.7'", "'2026-02-03 04:05:06.7'"},
		{"timestamp", "'2026-02-03 04:05:06'", "'2026-02-03 04:05:06'"},
		{"time", "'-30:05:06'", "'-30:05:06'"},
		{"enum('2','1')", "'1'", "'1'"},
	}
	if server.Flavour() == mysql.MariaDB {
		keys = append(keys, [3]string{
			"uuid", "'123e4567-e89b-12d3-a456-426614174000'", "'123E4567-E89B-12D3-A456-426614174000'",
		})
	}

	for _, key := range keys {
		f := newCascadeFixture(t, server,
			"CREATE TABLE parents (k "+key[0]+" NOT NULL PRIMARY KEY)",
			"CREATE TABLE children (id int, k "+key[0]+" NOT NULL, PRIMARY KEY (id, k), FOREIGN KEY (k) REFERENCES parents (k) ON DELETE CASCADE)",
			"INSERT INTO parents VALUES ("+key[1]+")", "INSERT INTO children VALUES (1, "+key[2]+")").start(t)

		got := f.changesAfter(t, "BEGIN", "INSERT INTO children VALUES (2, "+key[2]+")", "DELETE FROM parents", "COMMIT")
		if len(got) != 3 {
			t.Fatalf("%s: got %q and the gaps %v, want an insert and two deletes", key[0], got, f.reader.memory.Gaps())
		}

		value := strings.TrimPrefix(got[0], "children c id=2")
		wantLines(t, got[1:], "children d <- id=1"+value, "children d <- id=2"+value)

		// A living row is found by its key.
		got = f.changesAfter(t,
			"BEGIN",
			"INSERT INTO parents VALUES ("+key[1]+")",
			"INSERT INTO children VALUES (3, "+key[2]+")",
			"DELETE FROM parents",
			"INSERT INTO parents VALUES ("+key[1]+")",
			"INSERT INTO children VALUES (3, "+key[2]+")",
			"COMMIT")
		wantLines(t, got, "children c id=3"+value, "children c id=3"+value)
		_ = f.reader.stream.Close()
	}
}

func childKeepsItsOwnSpelling(t *testing.T, server *devstack.MySQL) {
	const shop = "shop varchar(9) CHARACTER SET utf8mb4 COLLATE utf8mb4_general_ci"
	f := newCascadeFixture(t, server,
		"CREATE TABLE parents ("+shop+", `No(internal)` int, PRIMARY KEY (shop, `No(internal)`))",
		"CREATE TABLE children ("+shop+", code int, PRIMARY KEY (shop, code), "+
			"FOREIGN KEY (shop, code) REFERENCES parents (shop, `No(internal)`) ON DELETE CASCADE ON UPDATE CASCADE)",
		"INSERT INTO parents VALUES ('acme', 1)", "INSERT INTO children VALUES ('ACME', 1)").start(t)

	wantLines(t, f.changesAfter(t, "BEGIN", "UPDATE parents SET `No(internal)` = 2", "DELETE FROM parents", "COMMIT"),
		"children d <- shop=ACME code=1", "children d <- shop=ACME code=2")
}

func takenMessageKeyIsNotDeleted(t *testing.T, server *devstack.MySQL) {
	f := newCascadeFixture(t, server)
	f.run(t,
		"ALTER TABLE children ADD sku int",
		"UPDATE children SET sku = id",
		"ALTER TABLE children MODIFY sku int NOT NULL, ADD UNIQUE (sku)")
	f.source = f.newCascadeSource(t, f.selector(columns{"children": {"sku", "id"}, "done": nil}))
	f.start(t)

	got := f.changesAfter(t, "BEGIN", "DELETE FROM parents WHERE id = 2", "INSERT INTO children VALUES (99, 1, 21)",
		"COMMIT")
	wantLines(t, got, "children c sku=21 id=99", "children u sku=21 id=99 <- sku=21 id=21")
}

// noticeSelector gives all rules the key notices.
type noticeSelector struct {
	columns

	policy source.NoticePolicy
}

func (s noticeSelector) NoticePolicy(string) source.NoticePolicy { return s.policy }

func tooManyChildrenAreMissed(t *testing.T, server *devstack.MySQL) {
	for _, policy := range []source.NoticePolicy{source.RepairRoutinely, source.ShowNotices} {
		f := newCascadeFixture(t, server)
		f.run(t, "INSERT INTO children SELECT n + 100, 1 + n % 2 FROM "+numbers, "ANALYZE TABLE children")

		f.source = f.newCascadeSource(t, noticeSelector{f.selector(columns{"children": nil, "done": nil}), policy})
		f.source.CascadeLimits().Rows = 100
		f.source.CascadeLimits().NoticeRows = 1000
		f.start(t)

		wantLines(t, f.changesAfter(t, "DELETE FROM parents WHERE id = 1"))
		if got := f.status(); got.RowsRead != 101 || got.Missed != 1 {
			t.Errorf("got %+v, want one miss after 101 rows", got)
		}

		notices := f.reader.memory.Notices()
		switch {
		case policy == source.RepairRoutinely:
			f.wantMiss(t, "too many rows")
		case len(notices) != 1 || len(f.reader.memory.Gaps()) > 0 || len(f.reader.altered) != 1:
			t.Errorf("got the notices %v, the gaps %v and the alterations %v, want 1, 0 and 1",
				notices, f.reader.memory.Gaps(), f.reader.altered)
		}

		f.awaitNewView(t)
		wantLines(t, f.changesAfter(t, "DELETE FROM parents WHERE id = 3"), "children d <- id=31")
	}
}

func fullMemoryIsMissed(t *testing.T, server *devstack.MySQL) {
	f := newCascadeFixture(t, server)
	f.source.CascadeLimits().MemoryBytes = 10_000
	f.start(t)

	f.changesAfter(t,
		"BEGIN",
		"INSERT INTO children SELECT n + 100, 1 FROM "+numbers+" WHERE n < 500",
		"DELETE FROM parents WHERE id = 1",
		"COMMIT")
	f.wantMiss(t, "more children than")
}

func restartIsMissed(t *testing.T, server *devstack.MySQL) {
	f := newCascadeFixture(t, server).start(t)

	f.restart(t, "INSERT INTO children VALUES (13, 1)")
	f.changesAfter(t)
	f.wantMiss(t, "")

	f.restart(t, "DELETE FROM parents WHERE id = 1")
	wantLines(t, f.changesAfter(t))
	f.wantMiss(t, "no read view")

	wantLines(t, f.changesAfter(t, "DELETE FROM parents WHERE id = 2"), "children d <- id=21")
}

func droppedForeignKeyIsMissed(t *testing.T, server *devstack.MySQL) {
	f := newCascadeFixture(t, server).start(t)

	f.restart(t, "DELETE FROM parents WHERE id = 1", "ALTER TABLE children DROP FOREIGN KEY up")
	f.changesAfter(t)
	f.wantMiss(t, "altered before")

	f = newCascadeFixture(t, server).start(t)
	f.restart(t, "DELETE FROM parents WHERE id = 1", "RENAME TABLE parents TO elders")
	f.changesAfter(t)
	f.wantMiss(t, "altered before")
}

func newForeignKeyIsFollowed(t *testing.T, server *devstack.MySQL) {
	f := newCascadeFixture(t, server).start(t)

	f.changesAfter(t, "CREATE TABLE elders (id int PRIMARY KEY)", "INSERT INTO elders VALUES (1), (2), (3)",
		"ALTER TABLE parents ADD FOREIGN KEY (id) REFERENCES elders (id) ON DELETE CASCADE")
	f.awaitNewView(t)
	wantLines(t, f.changesAfter(t, "DELETE FROM elders WHERE id = 2"), "children d <- id=21")

	f.changesAfter(t, "RENAME TABLE elders TO ancestors", "ALTER TABLE ancestors RENAME COLUMN id TO number")
	f.awaitNewView(t)
	wantLines(t, f.changesAfter(t, "DELETE FROM ancestors WHERE number = 3"), "children d <- id=31")
}

func unreadRowsAreMissed(t *testing.T, server *devstack.MySQL) {
	f := newCascadeFixture(t, server).start(t)
	f.changesAfter(t, "SET binlog_format = STATEMENT", "DELETE FROM parents WHERE id = 1", "SET binlog_format = ROW")
	f.wantMiss(t, "statement")

	f = newCascadeFixture(t, server).start(t)
	f.changesAfter(t,
		"SET binlog_row_image = MINIMAL",
		"BEGIN",
		"UPDATE children SET parent_id = 2 WHERE id = 11",
		"DELETE FROM parents WHERE id = 2",
		"COMMIT")
	f.wantMiss(t, "binlog_row_image")

	f = newCascadeFixture(t, server, "CREATE TABLE parents (id double PRIMARY KEY)", "INSERT INTO parents VALUES (1)",
		"CREATE TABLE children (id int PRIMARY KEY, k double, FOREIGN KEY (k) REFERENCES parents (id) ON DELETE CASCADE)").start(t)
	f.changesAfter(t, "DELETE FROM parents")
	f.wantDetected(t, "change the child rows itself")
}

func hiddenParentIsReported(t *testing.T, server *devstack.MySQL) {
	f := newCascadeFixture(t, server)
	f.useNewUser(t, "children", "done")
	f.start(t)

	status := f.status()
	if !status.Incomplete || len(status.Problems) != 1 {
		t.Fatalf("got %+v, want one problem, and an incomplete graph", status)
	}

	f.changesAfter(t, "DELETE FROM parents WHERE id = 1")
	f.wantDetected(t, "GRANT SELECT")

	f.run(t, status.Problems[0].SQL)
	f.awaitStatus(t, "a complete graph", func(c source.Cascades) bool { return !c.Incomplete })

	f.awaitNewView(t)
	wantLines(t, f.changesAfter(t, "DELETE FROM parents WHERE id = 2"), "children d <- id=21")
}

func viewsHoldUpNoDDL(t *testing.T, server *devstack.MySQL) {
	f := newCascadeFixture(t, server)
	*f.source.CascadeLimits() = cascade.DefaultLimits()
	f.start(t)

	// The server fails a statement that waits for longer.
	f.changesAfter(t, "SET lock_wait_timeout = 5", "DELETE FROM parents WHERE id = 1")
	f.run(t, "ALTER TABLE children ADD n int")

	if got := f.status().Views; got > 4 {
		t.Errorf("got %d views, want at most 4", got)
	}
}

func TestCascades_WithoutGTIDsEachIsMissedIfConfigInsists(t *testing.T) {
	tier.Set(t, tier.MySQL)
	t.Parallel()
	f := newCascadeFixture(t, startNativeMySQL(t, "gtid_mode", "OFF", "enforce_gtid_consistency", "OFF"))
	f.with(t, func(cfg *mysql.Config) { cfg.Cascades = mysql.CascadesFollow }).start(t)

	if got := f.status(); got.Views > 0 || len(got.Problems) != 1 || !strings.Contains(got.Problems[0].Fix, "gtid_mode") {
		t.Errorf("got %+v, want no view, and a problem with its fix", got)
	}

	wantLines(t, f.changesAfter(t, "DELETE FROM parents WHERE id = 1"))
	f.wantMiss(t, "no GTIDs")
}

// The replica would log its own cascades, but leaves those of an older primary to InnoDB.
func TestCascades_AreFollowedOnNewerReplica(t *testing.T) {
	tier.Set(t, tier.MySQL)
	t.Parallel()
	f := newCascadeFixture(t, startNativeMySQL(t))

	replica, err := f.server.StartReplica(t.Context(), devstack.MySQLConfig{
		Settings: map[string]string{"loose_innodb_native_foreign_keys": "OFF"},
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = replica.Close() })

	executed, err := f.server.ExecutedGTIDs(t.Context())
	if err == nil {
		err = replica.WaitForGTIDs(t.Context(), executed)
	}
	if err != nil {
		t.Fatal(err)
	}

	cfg := f.config()
	cfg.URL = replica.URL("")
	f.source = newCascadeSourceWith(t, cfg, f.selector(columns{"children": nil, "done": nil}))
	f.start(t)

	f.changesAfter(t, "DELETE FROM parents WHERE id = 1")
	f.wantMiss(t, "no read view")

	f.awaitNewView(t)
	wantLines(t, f.changesAfter(t, "DELETE FROM parents WHERE id = 2"), "children d <- id=21")
}
