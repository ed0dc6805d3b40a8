package mysql_test

import (
	"bytes"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql"
)

// newRouter returns the selector for a config file with these rules.
func newRouter(t *testing.T, all ...route.Rule) *route.Router {
	t.Helper()
	router, err := route.New("shop", all, route.Encoding{})
	if err != nil {
		t.Fatal(err)
	}
	return router
}

// allTablesRouter returns a selector with the rule shop.*.
func (db *database) allTablesRouter(t *testing.T) *route.Router {
	t.Helper()
	return newRouter(t, route.Rule{Match: db.prefix() + "*"})
}

// wantOmitted checks the omitted tables. want has a substring of each reason.
func (r *streamReader) wantOmitted(t *testing.T, s *mysql.Source, want map[string]string) {
	t.Helper()
	got := s.CaptureProblems()
	if len(got) != len(want) {
		t.Errorf("got %q omitted, want %q", got, want)
	}
	for table, why := range want {
		if !strings.Contains(fmt.Sprint(got[r.prefix+table]), why) {
			t.Errorf("got %q for %s, want %q", got[r.prefix+table], table, why)
		}
	}
	for _, c := range r.memory.CapturedTables() {
		if c.IsDropped() {
			continue
		}
		if _, out := want[strings.TrimPrefix(c.Table, r.prefix)]; out != (c.Until != "") {
			t.Errorf("got %+v registered, want an open gap only if the table is omitted", c)
		}
	}
}

func TestCapture_SkipsUnpublishableTableAndContinuesWithOthers(t *testing.T) {
	tier.Set(t, tier.Integration)
	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		db := newDatabase(t, server,
			"CREATE TABLE users (id int PRIMARY KEY)",
			"INSERT INTO users VALUES (1)",
			"CREATE TABLE old_copy AS SELECT * FROM users")
		s := db.newSource(t, db.allTablesRouter(t))
		p := db.startStreamOf(t, s)

		// At the first start, before it has a change.
		p.wantOmitted(t, s, map[string]string{"old_copy": "no primary key"})

		db.run(t,
			"INSERT INTO old_copy VALUES (2)",
			"CREATE TABLE users_backup AS SELECT * FROM users",
			"CREATE TABLE größe (id int PRIMARY KEY)",
			"INSERT INTO größe VALUES (1)",
			"TRUNCATE users_backup",
			"INSERT INTO users VALUES (7)")
		p.wantLines(t, "users c id=7")
		out := map[string]string{
			"old_copy":     "no primary key",
			"users_backup": "no primary key",
			"größe":        "which is not a valid Kafka topic name",
		}
		p.wantOmitted(t, s, out)
		p.wantGaps(t)

		// The next run omits the same tables. A table that a migration has fixed is published
		// immediately.
		s = db.newSource(t, db.allTablesRouter(t))
		p = db.openStream(t, s, p.pos, p.memory)
		p.wantOmitted(t, s, out)

		db.run(t, "ALTER TABLE users_backup ADD PRIMARY KEY (id)", "INSERT INTO users VALUES (8)")
		p.wantLines(t, "users c id=8")
		p.wantGaps(t, "users_backup")

		db.run(t, "DROP TABLE old_copy, größe", "INSERT INTO users_backup VALUES (9)")
		p.wantLines(t, "users_backup c id=9")
		p.wantOmitted(t, s, nil)
	})
}

// When the stream reaches the binlog position at which it was opened, it reads the key from the
// catalog. Later rows in the binlog may still lack that key.
func TestCapture_RecordsGapWhileTableHasNoPrimaryKey(t *testing.T) {
	tier.Set(t, tier.Integration)
	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		db := newDatabase(t, server, "CREATE TABLE t (n int PRIMARY KEY)", "CREATE TABLE log (v int)")
		// Each source has its own server_id. With a shared one, the first dump could end the
		// second.
		first := db.startStreamOf(t, db.newSource(t, db.allTablesRouter(t)))
		s := db.newSource(t, db.allTablesRouter(t))

		db.run(t, "INSERT INTO log VALUES (1)")
		p := db.openStream(t, s, first.pos, first.memory)

		db.run(t,
			"INSERT INTO t WITH RECURSIVE some AS (SELECT 1 AS n UNION ALL SELECT n + 1 FROM some WHERE n < 900) SELECT a.n * 1000 + b.n FROM some a JOIN some b ON b.n < 20",
			"INSERT INTO log VALUES (2)",
			"ALTER TABLE log ADD COLUMN id int AUTO_INCREMENT PRIMARY KEY",
			"INSERT INTO log VALUES (3, 30)")
		for !slices.Contains(p.lines, "log c id=30") {
			p.readLines(t, len(p.lines)+1)
		}

		p.wantGaps(t, "log", "log")
		p.wantOmitted(t, s, nil)
	})
}

// A waiting pipeline is restarted repeatedly, and hundreds of tables may be omitted.
func TestCapture_LogsSkippedTableOnceAcrossRestarts(t *testing.T) {
	tier.Set(t, tier.Integration)
	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		db := newDatabase(t, server,
			"CREATE TABLE t (id int PRIMARY KEY)",
			"CREATE TABLE a (v int)",
			"CREATE TABLE b (v int)",
			"CREATE TABLE gone (id int PRIMARY KEY)")

		var logs bytes.Buffer
		start := func(router *route.Router) *mysql.Source {
			logger := slog.New(slog.NewTextHandler(&logs, &slog.HandlerOptions{Level: slog.LevelWarn}))
			s, err := mysql.New(db.config(), mysql.Options{Pipeline: "shop", Selector: router, Logger: logger})
			if err != nil {
				t.Fatal(err)
			}
			return s
		}

		p := db.startStreamOf(t, start(db.allTablesRouter(t)))
		s := start(newRouter(t, route.Rule{Match: db.prefix() + "?"}))
		for i := range 3 {
			p = db.openStream(t, s, p.pos, p.memory)
			db.run(t, "INSERT INTO a VALUES (1)", fmt.Sprintf("INSERT INTO t VALUES (%d)", i))
			p.wantLines(t, fmt.Sprintf("t c id=%d", i))
			p.close(t)
		}

		// Two from the first run, and one more with the second config file.
		if lines := strings.Count(logs.String(), "\n"); lines != 5 {
			t.Errorf("got %d lines, want each table once for each file:\n%s", lines, logs.String())
		}
	})
}

// If two tables would share a topic, the one that was registered first keeps it, whichever of them
// is written first.
func TestCapture_SkipsTableWhoseTopicBelongsToAnotherTable(t *testing.T) {
	tier.Set(t, tier.Integration)
	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		first := newDatabase(t, server, "CREATE TABLE t (id int PRIMARY KEY)")
		second := devtest.DatabaseOnMySQL(t, server)
		file := func() *route.Router {
			return newRouter(t, route.Rule{Match: first.prefix() + "*"}, route.Rule{Match: second + ".*"})
		}
		s := first.newSource(t, file())
		p := first.startStreamOf(t, s)

		first.run(t,
			fmt.Sprintf("CREATE TABLE %s.t (id int PRIMARY KEY)", second),
			fmt.Sprintf("INSERT INTO %s.t VALUES (1)", second),
			"INSERT INTO t VALUES (2)")
		p.wantLines(t, "t c id=2")

		for i := range 2 {
			if why := fmt.Sprint(s.CaptureProblems()[second+".t"]); !strings.Contains(why, "topic t would be shared by") {
				t.Errorf("got %q, want the shared topic named", why)
			}
			s = first.newSource(t, file())
			p = first.openStream(t, s, p.pos, p.memory)
			if tables := s.Tables(); !slices.Equal(tables, []string{first.prefix() + "t"}) {
				t.Errorf("got the tables %q, want those that have topics", tables)
			}
			first.run(t,
				fmt.Sprintf("INSERT INTO %s.t VALUES (%d)", second, 10+i),
				fmt.Sprintf("INSERT INTO t VALUES (%d)", 20+i))
			p.wantLines(t, fmt.Sprintf("t c id=%d", 20+i))
		}

		first.run(t,
			"DROP TABLE t",
			fmt.Sprintf("ALTER TABLE %s.t ADD COLUMN a int", second),
			fmt.Sprintf("INSERT INTO %s.t VALUES (-1, 1)", second))
		p.wantLines(t, second+".t c id=-1")
	})
}

func TestCapture_RecordsMissedChangesWhenTableIsAddedBackToConfig(t *testing.T) {
	tier.Set(t, tier.Integration)
	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		db := newDatabase(t, server,
			"CREATE TABLE t (id int PRIMARY KEY)",
			"CREATE TABLE u (id int PRIMARY KEY)",
			"CREATE TABLE skipped (id int PRIMARY KEY)")
		p := db.startStreamOf(t, db.newSource(t, db.allTablesRouter(t)))

		some := []route.Rule{{Match: db.prefix() + "t"}, {Match: db.prefix() + "skipped", Skip: true}}
		s := db.newSource(t, newRouter(t, some...))
		p = db.openStream(t, s, p.pos, p.memory)
		p.wantOmitted(t, s, map[string]string{"u": "no longer matches any rule in the config file"})
		p.wantCovered(t, "t", "u")

		db.run(t, "INSERT INTO u VALUES (1)", "INSERT INTO t VALUES (1)")
		p.wantLines(t, "t c id=1")

		withU := func() *route.Router { return newRouter(t, append(some, route.Rule{Match: db.prefix() + "u"})...) }
		p = db.openStream(t, db.newSource(t, withU()), p.pos, p.memory)
		db.run(t, "INSERT INTO u VALUES (2)")
		p.wantLines(t, "u c id=2")
		p.wantGaps(t, "u")

		// After the pipeline starts over on another server, earlier positions cannot be compared.
		covered := p.memory.CapturedTables()
		for i := range covered {
			if covered[i].Table == db.prefix()+"u" {
				covered[i].Until = map[string]source.Position{
					mysql.MySQL:   "mysql:3e11fa47-71ca-11e1-9e33-c80aa9429562:1-9",
					mysql.MariaDB: "mariadb:7-7-9",
				}[server.Flavour()]
			}
		}
		if err := p.memory.SaveCapturedTables(t.Context(), covered, nil); err != nil {
			t.Fatal(err)
		}

		p = db.openStream(t, db.newSource(t, withU()), p.pos, p.memory)
		db.run(t, "INSERT INTO u VALUES (3)")
		p.wantLines(t, "u c id=3")
		p.wantGaps(t, "u", "u")

		// This is what kafkasync table forget does.
		p = db.openStream(t, s, p.pos, p.memory)
		kept := slices.DeleteFunc(p.memory.CapturedTables(), func(c source.Coverage) bool {
			return c.Table == db.prefix()+"u"
		})
		if err := p.memory.SaveCapturedTables(t.Context(), kept, nil); err != nil {
			t.Fatal(err)
		}
		p = db.openStream(t, s, p.pos, p.memory)
		p.wantOmitted(t, s, nil)
	})
}

// If a rule names a table literally, the pipeline stops, so that the config file can be corrected
// without losing a row.
func TestCapture_StopsIfConfigExplicitlyNamesUnpublishableTable(t *testing.T) {
	tier.Set(t, tier.Integration)
	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		db := newDatabase(t, server, "CREATE TABLE t (id int PRIMARY KEY, a int)", "CREATE TABLE u (id int PRIMARY KEY)")
		payload := []route.Column{{Name: "id", Source: "id"}, {Name: "b", Source: "b"}}

		for i, c := range []struct {
			match string
			stops bool
		}{{"t", true}, {"t*", false}} {
			p := db.startStreamOf(t,
				db.newSource(t,
					newRouter(t, route.Rule{Match: db.prefix() + c.match, Payload: payload},
						route.Rule{Match: db.prefix() + "*"})))
			db.run(t, fmt.Sprintf("INSERT INTO t VALUES (%d, 2)", i), fmt.Sprintf("INSERT INTO u VALUES (%d)", i))
			if c.stops {
				wantStop(t, p.readUntilError(t), `has no column "b"`, "the table's columns are id, a")
				continue
			}
			p.wantLines(t, "u c id=1")
		}
	})
}

// An application archives a table and continues with a new one, which keeps the topic, even in the
// next run.
func TestCapture_TableRecreatedAfterRenameTakesOverTheKafkaTopic(t *testing.T) {
	tier.Set(t, tier.Integration)
	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		archive := devtest.DatabaseOnMySQL(t, server)
		for _, rotate := range [][]string{
			{"RENAME TABLE t TO %s.t", "CREATE TABLE t (id int PRIMARY KEY)"},
			{"CREATE TABLE fresh LIKE t", "RENAME TABLE t TO %s.t, fresh TO t"},
			{"RENAME TABLE t TO %s.t", "RENAME TABLE %s.t TO t", "CREATE TABLE %s.t (id int PRIMARY KEY)"},
			// Loads and swaps again and again.
			{"CREATE TABLE %s.t LIKE t", "RENAME TABLE t TO old, %s.t TO t", "CREATE TABLE %s.t LIKE t"},
		} {
			db := newDatabase(t, server, "CREATE TABLE t (id int PRIMARY KEY)")
			file := func() *route.Router {
				return newRouter(t, route.Rule{Match: db.prefix() + "*"}, route.Rule{Match: archive + ".*"})
			}

			s := db.newSource(t, file())
			p := db.startStreamOf(t, s)

			db.run(t, "INSERT INTO t VALUES (1)")
			for _, statement := range rotate {
				db.run(t, strings.ReplaceAll(statement, "%s", archive))
			}
			db.run(t, fmt.Sprintf("INSERT INTO %s.t VALUES (2)", archive), "INSERT INTO t VALUES (3)")
			p.wantLines(t, "t c id=1", "t c id=3")

			s = db.newSource(t, file())
			p = db.openStream(t, s, p.pos, p.memory)
			db.run(t, fmt.Sprintf("INSERT INTO %s.t VALUES (4)", archive), "INSERT INTO t VALUES (5)")
			p.wantLines(t, "t c id=5")

			if why := fmt.Sprint(s.CaptureProblems()[archive+".t"]); !strings.Contains(why, "topic t would be shared by") {
				t.Errorf("after %q: got %q, want the shared topic named", rotate, why)
			}
			db.run(t, fmt.Sprintf("DROP TABLE %s.t", archive))
		}
	})
}

func TestCapture_AcceptsJoinTableWithoutPrimaryKey(t *testing.T) {
	tier.Set(t, tier.Integration)
	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		db := newDatabase(t, server,
			"CREATE TABLE products (id int PRIMARY KEY)",
			"CREATE TABLE pairs (category_id int, product_id int)")
		file := newRouter(t, route.Rule{Match: db.prefix() + "products"}, route.Rule{
			Match: db.prefix() + "pairs", Unpublished: true,
			Touches: []route.TouchRule{
				{Table: db.prefix() + "products", Columns: []route.Column{{Name: "id", Source: "product_id"}}},
			},
		})
		s := db.newSource(t, file)
		p := db.startStreamOf(t, s)

		db.run(t, "INSERT INTO pairs VALUES (10, 1)", "DELETE FROM pairs")
		p.wantLines(t, "pairs c product_id=1", "pairs d <- product_id=1")
		p.wantOmitted(t, s, nil)

		for _, f := range mysql.Check(t.Context(), db.config(), file, mysql.CheckOptions{Backfill: true}) {
			if f.Severity != kafkasync.SeverityOK && strings.Contains(f.What, "pairs") {
				t.Errorf("got %+v, want no problem of the join table", f)
			}
		}
	})
}
