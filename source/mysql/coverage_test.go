package mysql_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

// covered returns the names of the registered tables, without the database.
func (r *streamReader) covered() []string {
	var names []string
	for _, c := range r.memory.CapturedTables() {
		if !c.IsDropped() {
			names = append(names, strings.TrimPrefix(c.Table, r.prefix))
		}
	}
	slices.Sort(names)
	return names
}

func (r *streamReader) wantCovered(t *testing.T, want ...string) {
	t.Helper()
	if got := r.covered(); !slices.Equal(got, want) {
		t.Errorf("got %q covered, want %q", got, want)
	}
}

// wantGaps checks the tables of the gaps in any order, because gaps queued within a second are
// stored together.
func (r *streamReader) wantGaps(t *testing.T, want ...string) {
	t.Helper()
	var got []string
	for _, g := range r.memory.Gaps() {
		if g.From != "" || g.To == "" || g.Cause == "" {
			t.Errorf("got the gap %+v, want only an end position, and a cause", g)
		}
		got = append(got, strings.TrimPrefix(g.Table, r.prefix))
	}

	slices.Sort(got)
	if !slices.Equal(got, slices.Sorted(slices.Values(want))) {
		t.Errorf("got the gaps %q, want %q: %+v", got, want, r.memory.Gaps())
	}
}

func TestCapture_StartsAtCreateTableForNewTable(t *testing.T) {
	tier.Set(t, tier.Integration)
	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		db := newDatabase(t, server, "CREATE TABLE t (id int PRIMARY KEY)")
		wanted := columns{"t": nil, "made": nil, "later": nil}
		p := db.startStream(t, wanted)
		p.wantCovered(t, "t")

		db.run(t, "CREATE TABLE made (id int PRIMARY KEY)", "INSERT INTO made VALUES (1)")
		p.wantLines(t, "made c id=1")
		p.wantCovered(t, "made", "t")
		p.close(t)

		// A table may also be created while no stream is open, if its creation is read later.
		db.run(t, "CREATE TABLE later (id int PRIMARY KEY)", "INSERT INTO later VALUES (1)")
		p = db.resumeStream(t, wanted, p.pos, p.memory)
		p.wantLines(t, "later c id=1")
		p.wantCovered(t, "later", "made", "t")
		p.wantGaps(t)
	})
}

func TestCapture_RecordsMissedChangesIfExistingTableIsCapturedLater(t *testing.T) {
	tier.Set(t, tier.Integration)
	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		db := newDatabase(t, server,
			"CREATE TABLE t (id int PRIMARY KEY)",
			"CREATE TABLE late (id int PRIMARY KEY)",
			"INSERT INTO late VALUES (1)")
		p := db.startStream(t, columns{"t": nil})

		db.run(t, "INSERT INTO late VALUES (2)", "INSERT INTO t VALUES (1)")
		p.wantLines(t, "t c id=1")
		p.close(t)

		from := p.pos
		db.run(t,
			"INSERT INTO late VALUES (3)",
			"CREATE TABLE IF NOT EXISTS late (id int PRIMARY KEY)",
			"INSERT INTO late VALUES (4)")
		p = db.resumeStream(t, columns{"t": nil, "late": nil}, from, p.memory)
		p.wantLines(t, "late c id=3", "late c id=4")
		p.wantCovered(t, "late", "t")
		p.wantGaps(t, "late")
		if gap := p.memory.Gaps()[0]; gap.To != from {
			t.Errorf("got a gap up to %s, want %s, where reading began with the rule", gap.To, from)
		}

		// At the end of the binlog, tables are registered at once. A table without rows has no gap.
		db.run(t,
			"CREATE TABLE idle (id int PRIMARY KEY)",
			"INSERT INTO idle VALUES (5)",
			"CREATE TABLE bare (id int PRIMARY KEY)",
			"INSERT INTO t VALUES (9)")
		p.wantLines(t, "t c id=9")

		p = db.resumeStream(t, columns{"t": nil, "late": nil, "idle": nil, "bare": nil}, p.pos, p.memory)
		p.wantCovered(t, "bare", "idle", "late", "t")
		p.wantGaps(t, "late", "idle")
	})
}

func TestCapture_RecordsGapIfTableIsCapturedAfterRename(t *testing.T) {
	tier.Set(t, tier.Integration)
	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		db := newDatabase(t, server,
			"CREATE TABLE t (id int PRIMARY KEY)",
			"CREATE TABLE old (id int PRIMARY KEY)",
			"INSERT INTO old VALUES (1)")
		p := db.startStream(t, columns{"t": nil, "renamed": nil})

		db.run(t, "ALTER TABLE old RENAME TO renamed", "INSERT INTO renamed VALUES (2)")
		p.wantLines(t, "renamed c id=2")
		p.wantCovered(t, "renamed", "t")
		p.wantGaps(t, "renamed")
	})
}

// The binlog does not hold the earlier rows of the new table under this name.
func TestCapture_RecordsMissedChangesForTableReplacedByRename(t *testing.T) {
	tier.Set(t, tier.Integration)
	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		staging := devtest.DatabaseOnMySQL(t, server)
		for _, tt := range []struct {
			name string
			run  []string
			gaps []string
		}{
			{"loaded in another database", []string{"DROP TABLE t", "RENAME TABLE " + staging + ".t TO t"}, []string{"t"}},
			{
				"in its place",
				[]string{"CREATE TABLE fresh LIKE t", "INSERT INTO fresh VALUES (5)", "RENAME TABLE t TO old, fresh TO t"},
				[]string{"t"},
			},
			{
				"back from another name",
				[]string{"ALTER TABLE t RENAME TO old", "DELETE FROM old", "ALTER TABLE old RENAME TO t"},
				[]string{"t"},
			},
			{"its own name", []string{"ALTER TABLE t RENAME TO t"}, nil},
		} {
			t.Run(tt.name, func(t *testing.T) {
				db := newDatabase(t, server, "CREATE TABLE t (id int PRIMARY KEY)", "INSERT INTO t VALUES (1)",
					fmt.Sprintf("CREATE TABLE IF NOT EXISTS %s.t (id int PRIMARY KEY)", staging),
					fmt.Sprintf("REPLACE INTO %s.t VALUES (2), (3)", staging))
				p := db.startStream(t, columns{"t": nil})

				db.run(t, tt.run...)
				db.run(t, "INSERT INTO t VALUES (9)")

				p.wantLines(t, "t c id=9")
				p.wantCovered(t, "t")
				p.wantGaps(t, tt.gaps...)
			})
		}
	})
}

func TestCapture_MissesNoRowsOfNewlyCreatedTables(t *testing.T) {
	tier.Set(t, tier.Integration)
	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		ways := []string{
			"CREATE TABLE IF NOT EXISTS made (id int PRIMARY KEY)",
			"CREATE TABLE IF NOT EXISTS made LIKE t",
			"CREATE TABLE IF NOT EXISTS made (PRIMARY KEY (id)) SELECT 1 AS id",
		}
		if server.Flavour() == "mariadb" {
			ways = append(ways, "CREATE OR REPLACE TABLE made (id int PRIMARY KEY)",
				"CREATE OR REPLACE TABLE made (PRIMARY KEY (id)) SELECT 1 AS id")
		}

		db := newDatabase(t, server, "CREATE TABLE t (id int PRIMARY KEY)")
		wanted := columns{"t": nil}
		for i := range 2 * len(ways) {
			wanted[fmt.Sprintf("made%d", i)] = nil
		}
		p := db.startStream(t, wanted)

		made := 0
		for _, down := range []bool{false, true} {
			for _, way := range ways {
				name := fmt.Sprintf("made%d", made)
				made++
				way = strings.Replace(way, "made", name, 1)

				if down {
					p.close(t)
				}
				db.run(t, way, "INSERT INTO "+name+" VALUES (7)")
				if down {
					p = db.resumeStream(t, wanted, p.pos, p.memory)
				}

				want := []string{name + " c id=7"}
				if strings.Contains(way, "SELECT") {
					want = []string{name + " c id=1", name + " c id=7"}
				}
				p.wantLines(t, want...)
				p.wantCovered(t, name, "t")

				db.run(t, "DROP TABLE "+name, "INSERT INTO t VALUES (1)", "DELETE FROM t")
				p.wantLines(t, "t c id=1", "t d <- id=1")
				p.wantCovered(t, "t")
			}
		}

		p.wantGaps(t)
	})
}

// Consumers may still hold rows of the former table, also if the new one has none.
func TestCapture_RecordsMissedChangesForRecreatedTable(t *testing.T) {
	tier.Set(t, tier.Integration)
	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		const (
			drop   = "DROP TABLE IF EXISTS t"
			create = "CREATE TABLE t (id int PRIMARY KEY)"
		)
		ways := [][]string{
			{drop, create},
			{create}, // the previous case left the table dropped
			{drop, "CREATE TABLE IF NOT EXISTS t (code int PRIMARY KEY, id int)"},
			{drop, "CREATE TABLE fresh (id int PRIMARY KEY)", "RENAME TABLE fresh TO t"},
			{"ALTER TABLE t RENAME TO aside", create, "DROP TABLE aside"},
		}
		if server.Flavour() == "mariadb" {
			ways = append(ways, []string{"CREATE OR REPLACE TABLE t (id int PRIMARY KEY)"}, []string{
				"CREATE OR REPLACE TABLE t (PRIMARY KEY (id)) SELECT 5 AS id",
			})
		}

		db := newDatabase(t, server, create, "CREATE TABLE u (id int PRIMARY KEY)")
		wanted := columns{"t": nil, "u": nil}
		p := db.startStream(t, wanted)

		n := 0
		seen := map[source.Gap]bool{}
		catchUp := func() {
			t.Helper()
			n++
			db.run(t, fmt.Sprintf("INSERT INTO u VALUES (%d)", n))
			p.readLines(t, 1)
			for p.lines[len(p.lines)-1] != fmt.Sprintf("u c id=%d", n) {
				p.readLines(t, len(p.lines)+1)
			}
			p.lines = nil
		}

		for _, restart := range []bool{false, true} {
			for i, way := range ways {
				if i == 1 {
					db.run(t, drop)
					catchUp()
					p.wantCovered(t, "u")
				}

				if restart {
					p.close(t)
				}
				db.run(t, way...)
				if restart {
					p = db.resumeStream(t, wanted, p.pos, p.memory)
				}
				catchUp()

				p.wantCovered(t, "t", "u")
				gaps := p.memory.Gaps()
				last := gaps[len(gaps)-1]
				if len(gaps) != len(seen)+1 || seen[last] || last.Table != db.prefix()+"t" ||
					last.Kind != source.GapRecreated && i != 3 {
					t.Errorf("%q, restarted: %t: got the gaps %+v, want a new one of t", way, restart, gaps[len(seen):])
				}
				for _, g := range gaps {
					seen[g] = true
				}
			}
		}
	})
}

func TestCapture_RecordsMissedChangesIfRowsAreRemovedWithoutBinlogEvents(t *testing.T) {
	tier.Set(t, tier.Integration)
	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		db := newDatabase(t, server,
			"CREATE TABLE t (id int PRIMARY KEY) PARTITION BY RANGE (id) (PARTITION a VALUES LESS THAN (10), PARTITION b VALUES LESS THAN (20))",
			"INSERT INTO t VALUES (1), (11)")
		p := db.startStream(t, columns{"t": nil})

		db.run(t, "ALTER TABLE t TRUNCATE PARTITION a", "INSERT INTO t VALUES (12)")
		p.wantLines(t, "t c id=12")
		p.wantGaps(t, "t")

		db.run(t, "ALTER TABLE t DROP PARTITION a", "INSERT INTO t VALUES (13)")
		p.wantLines(t, "t c id=13")
		p.wantGaps(t, "t", "t")
	})
}

// Consumers hold the rows under obsolete ids.
func TestCapture_RequiresBackfillWhenPrimaryKeyColumnsChange(t *testing.T) {
	tier.Set(t, tier.Integration)
	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		tables := columns{"t": nil, "steps": nil, "named": {"id"}, "blank": nil, "copied": nil}
		var schema, moves []string
		for _, table := range []string{"t", "steps", "named", "blank", "copied"} {
			schema = append(schema, "CREATE TABLE "+table+" (id int PRIMARY KEY, code int NOT NULL)")
			if table != "blank" {
				schema = append(schema, "INSERT INTO "+table+" VALUES (1, 71)")
			}
			if table != "steps" && table != "copied" {
				moves = append(moves, "ALTER TABLE "+table+" DROP PRIMARY KEY, ADD PRIMARY KEY (code)")
			}
		}

		moves = append(moves, "ALTER TABLE steps DROP PRIMARY KEY", "ALTER TABLE steps ADD PRIMARY KEY (code)",
			"CREATE TABLE _copied_gho LIKE copied",
			"ALTER TABLE _copied_gho DROP PRIMARY KEY, ADD PRIMARY KEY (code)",
			"INSERT INTO copied VALUES (2, 72)",
			"INSERT INTO _copied_gho SELECT * FROM copied", "RENAME TABLE copied TO _copied_del, _copied_gho TO copied",
			"INSERT INTO t VALUES (2, 72)")

		db := newDatabase(t, server, schema...)
		p := db.startStream(t, tables)

		db.run(t, moves...)
		p.wantLines(t, "copied c id=2", "t c code=72")
		p.wantGaps(t, "copied", "steps", "t")

		p.close(t)
		db.run(t, "ALTER TABLE t DROP PRIMARY KEY, ADD PRIMARY KEY (id)", "INSERT INTO t VALUES (3, 73)")
		p = db.resumeStream(t, tables, p.pos, p.memory)
		p.wantLines(t, "t c id=3")
		p.wantGaps(t, "copied", "steps", "t", "t")
	})
}

func TestCapture_RequiresBackfillWhenKeyColumnIsRecreated(t *testing.T) {
	tier.Set(t, tier.Integration)
	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		db := newDatabase(t, server,
			"CREATE TABLE t (id int PRIMARY KEY, note text)",
			"CREATE TABLE pair (shop int, id int, PRIMARY KEY (shop, id))")
		p := db.startStream(t, columns{"t": nil, "pair": nil})

		db.run(t,
			"INSERT INTO t VALUES (7, '')",
			"INSERT INTO pair VALUES (1, 2)",
			"ALTER TABLE t ADD COLUMN more text, DROP COLUMN note",
			"ALTER TABLE t ADD COLUMN region int, DROP PRIMARY KEY, ADD PRIMARY KEY (id)",
			"INSERT INTO t (id) VALUES (6)")
		p.wantLines(t, "t c id=7", "pair c shop=1 id=2", "t c id=6")
		p.wantGaps(t) // other columns cause no gap

		db.run(t,
			"ALTER TABLE t DROP PRIMARY KEY, DROP COLUMN id, ADD COLUMN id int AUTO_INCREMENT PRIMARY KEY FIRST",
			"INSERT INTO t (id) VALUES (8)")
		p.wantLines(t, "t c id=8")
		p.wantGaps(t, "t")

		db.run(t,
			"ALTER TABLE t DROP PRIMARY KEY, DROP COLUMN id, ADD COLUMN id int AUTO_INCREMENT KEY FIRST",
			"INSERT INTO t (id) VALUES (10)")
		p.wantLines(t, "t c id=10")
		p.wantGaps(t, "t", "t")

		if server.Flavour() == "mariadb" { // MariaDB does not drop a key column
			return
		}
		db.run(t, "ALTER TABLE pair DROP COLUMN shop", "INSERT INTO t (id) VALUES (9)")
		p.wantLines(t, "t c id=9")
		p.wantGaps(t, "t", "t", "pair")
	})
}

func TestCapture_RequiresBackfillOnlyIfNewPrimaryKeyDiffersFromPrevious(t *testing.T) {
	tier.Set(t, tier.Integration)
	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		db := newDatabase(t, server,
			"CREATE TABLE t (id int PRIMARY KEY, code int NOT NULL)",
			"CREATE TABLE u (id int PRIMARY KEY)",
			"CREATE TABLE fresh (code int PRIMARY KEY, id int NOT NULL)",
			"INSERT INTO fresh VALUES (75, 5)")
		p := db.startStream(t, columns{"t": nil, "u": nil})

		db.run(t, "INSERT INTO t VALUES (1, 71)")
		p.wantLines(t, "t c id=1")

		const (
			byID   = "ALTER TABLE t DROP PRIMARY KEY, ADD PRIMARY KEY (id)"
			byCode = "ALTER TABLE t DROP PRIMARY KEY, ADD PRIMARY KEY (code)"
		)
		for i, step := range []struct {
			run  string
			gaps []string
		}{
			{byID, nil},
			{byCode, []string{"t"}},
			// No row was logged meanwhile, but a backfill may have sent some.
			{byID, []string{"t", "t"}},
			{"RENAME TABLE t TO old, fresh TO t", []string{"t", "t", "t"}},
			{byID, []string{"t", "t", "t", "t"}},
		} {
			db.run(t, step.run, fmt.Sprintf("INSERT INTO u VALUES (%d)", i))
			p.wantLines(t, fmt.Sprintf("u c id=%d", i))
			p.wantGaps(t, step.gaps...)
		}
	})
}

// Without a primary key, the server uses the first unique index on whole NOT NULL columns.
func TestStream_KeysMessagesByUniqueIndexIfTableHasNoPrimaryKey(t *testing.T) {
	tier.Set(t, tier.Integration)
	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		db := newDatabase(t, server,
			"CREATE TABLE migrations (version varchar(20) NOT NULL, UNIQUE (version))",
			"INSERT INTO migrations VALUES ('1')",
			"CREATE TABLE t (a int, b int NOT NULL, c int NOT NULL, UNIQUE k1 (a), UNIQUE k3 (c), UNIQUE k2 (b))")
		out := map[string]string{}
		if server.Flavour() == mysql.MySQL { // a virtual column of MariaDB may always be NULL
			db.run(t, "CREATE TABLE computed (a int, v int AS (a + 1) VIRTUAL NOT NULL, UNIQUE (v))")
			out["computed"] = "no primary key"
		}

		s := db.newSource(t, db.allTablesRouter(t))
		p := db.startStreamOf(t, s)
		p.wantOmitted(t, s, out)

		db.run(t, "INSERT INTO migrations VALUES ('2')", "INSERT INTO t VALUES (1, 2, 3)")
		p.wantLines(t, "migrations c version=2", "t c c=3")

		reader := db.openReader(t, columns{"migrations": nil, "t": nil})
		wantLines(t, db.readRows(t, reader, source.Page{Table: "migrations"}),
			"migrations r version=1", "migrations r version=2")
		wantLines(t, db.readRows(t, reader, source.Page{Table: "t"}), "t r c=3")

		var gaps []string
		for i, step := range []struct {
			run, key string
			same     bool
		}{
			{"ALTER TABLE t ADD COLUMN note text, ADD UNIQUE k4 (a, b)", "c", true},
			{"DROP INDEX k3 ON t", "b", false},
			{"ALTER TABLE t MODIFY a int NOT NULL, MODIFY b int", "a", false},
			{"ALTER TABLE t ADD PRIMARY KEY (c)", "c", false},
			{"ALTER TABLE t CHANGE c d int NOT NULL", "d", true},
			{"ALTER TABLE t DROP PRIMARY KEY", "a", false},
		} {
			if !step.same {
				gaps = append(gaps, "t")
			}

			id := 10 + i
			db.run(t, step.run, fmt.Sprintf("INSERT INTO t VALUES (%d, %[1]d, %[1]d, '')", id))
			p.wantLines(t, fmt.Sprintf("t c %s=%d", step.key, id))
			p.wantGaps(t, gaps...)
		}

		p.wantOmitted(t, s, out)
	})
}

// With full row metadata, the binlog describes the tables, so reading continues while the server
// refuses new connections.
func TestStream_ReadsSchemaChangesWithoutQueryingCatalog(t *testing.T) {
	tier.Set(t, tier.Integration)
	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		db := newDatabase(t, server,
			"CREATE TABLE t (id int PRIMARY KEY, a int, b int, UNIQUE k (a))",
			"CREATE TABLE keyless (a int)",
			"CREATE TABLE other (id int)")
		id := "binary(16)"
		if server.Flavour() == mysql.MariaDB {
			id = "uuid" // only the catalog distinguishes the two types
		}
		db.run(t, "CREATE TABLE u (id "+id+" PRIMARY KEY)")

		proxy := newProxy(t, server.Addr())
		cfg := db.config()
		cfg.URL = "mysql://root@" + proxy.addr()
		p := db.startStreamOf(t, newSource(t, cfg, db.selector(columns{"t": nil, "u": nil, "keyless": nil})))

		db.run(t,
			"INSERT INTO t VALUES (1, 1, 1)",
			"INSERT INTO keyless VALUES (1)",
			"INSERT INTO u VALUES (UNHEX(REPEAT('a', 32)))")
		p.readLines(t, 2)

		if err := proxy.listener.Close(); err != nil {
			t.Fatal(err)
		}
		db.run(t,
			"ALTER TABLE t MODIFY a bigint NOT NULL, ADD UNIQUE (b)",
			"DROP INDEX k ON t",
			"ALTER TABLE t DROP COLUMN b",
			"ALTER TABLE other ADD COLUMN a int",
			"DROP TABLE other",
			"INSERT INTO keyless VALUES (2)",
			"DELETE FROM u",
			"INSERT INTO t VALUES (2, 2)")
		p.readLines(t, 4)
		if got := p.lines[3]; got != "t c id=2" {
			t.Errorf("got %q, want the last row", p.lines)
		}
	})
}

// Thousands of tables may be omitted.
func TestCatalogClient_SharesOneConnectionPerBinlogEvent(t *testing.T) {
	tier.Set(t, tier.Integration)
	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		db := newDatabase(t, server, "CREATE TABLE t (id int PRIMARY KEY)", "CREATE VIEW v AS SELECT 1")
		wanted := columns{"t": nil}
		const many = 40
		for i := range many {
			wanted[fmt.Sprintf("keyless%d", i)] = nil
			db.run(t, fmt.Sprintf("CREATE TABLE keyless%d (a int)", i))
		}

		proxy := newProxy(t, server.Addr())
		cfg := db.config()
		cfg.URL = "mysql://root@" + proxy.addr()
		p := db.startStreamOf(t, newSource(t, cfg, db.selector(wanted)))

		db.run(t, "INSERT INTO t VALUES (1)")
		p.wantLines(t, "t c id=1")

		before := proxy.accepted.Load()
		// The tables that it may have changed are not known.
		db.run(t, "DROP VIEW v", "INSERT INTO t VALUES (2)")
		p.wantLines(t, "t c id=2")

		if made := proxy.accepted.Load() - before; made >= many {
			t.Errorf("got %d connections, want one beside those of the monitor", made)
		}
	})
}

// Without a privilege on a table, a user can read its rows in the binlog, but does not see the
// table.
func TestCapture_DiscoversTableFromBinlogIfUserCannotSeeItInCatalog(t *testing.T) {
	tier.Set(t, tier.Integration)
	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		db := newDatabase(t, server, "CREATE TABLE t (id int PRIMARY KEY)")

		user := fmt.Sprintf("blind%d", nextID.Add(1))
		if err := server.CreateUser(t.Context(), user, passwordPlugin(server), "pass"); err != nil {
			t.Fatal(err)
		}
		grant := map[string]string{"mysql": "REPLICATION CLIENT", "mariadb": "BINLOG MONITOR"}[server.Flavour()]

		db.run(t, fmt.Sprintf("GRANT REPLICATION SLAVE, %s ON *.* TO '%s'@'%%'", grant, user))
		cfg := db.config()
		cfg.URL = "mysql://" + user + "@" + server.Addr()
		cfg.Password = "pass"
		s := newSource(t, cfg, db.selector(columns{"t": nil}))
		memory := sourcetest.NewState()
		head, err := s.PrepareFirstStart(t.Context(), memory)
		if err != nil {
			t.Fatal(err)
		}

		p := &streamReader{prefix: db.prefix(), memory: memory.AfterPipelineRestart()}
		if p.stream, err = s.Open(t.Context(), head, p.memory); err != nil {
			t.Fatal(err)
		}
		defer p.stream.Close()
		p.wantCovered(t)

		db.run(t, "INSERT INTO t VALUES (1)", "INSERT INTO t VALUES (2)")
		p.wantLines(t, "t c id=1", "t c id=2")
		p.wantCovered(t, "t")
		p.wantGaps(t, "t")
	})
}

func TestPrepareFirstStart_RepeatedCallKeepsListOfCapturedTables(t *testing.T) {
	tier.Set(t, tier.Integration)
	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		db := newDatabase(t, server, "CREATE TABLE t (id int PRIMARY KEY)")
		p := db.startStream(t, columns{"t": nil})

		db.run(t, "CREATE TABLE more (id int PRIMARY KEY)", "INSERT INTO more VALUES (1)")
		wanted := columns{"t": nil, "more": nil}
		head, err := db.newSource(t, db.selector(wanted)).PrepareFirstStart(t.Context(), p.memory.AfterPipelineRestart())
		if err != nil {
			t.Fatal(err)
		}

		p.wantCovered(t, "t")
		p = db.resumeStream(t, wanted, head, p.memory)
		p.wantCovered(t, "more", "t")
		p.wantGaps(t, "more")
	})
}

func TestValidateSeek_ReportsWhetherSeekSkipsChanges(t *testing.T) {
	tier.Set(t, tier.MySQL)
	t.Parallel()
	test := func(t *testing.T, server *devstack.MySQL) {
		db, p := streamOneRow(t, server)
		from := p.pos
		db.run(t, "INSERT INTO t VALUES (2)")
		p.wantLines(t, "t c id=2")

		s := db.newSource(t, db.suiteSelector())
		for _, tt := range []struct {
			from, to source.Position
			skips    bool
		}{{from, p.pos, true}, {p.pos, from, false}, {p.pos, p.pos, false}, {"", p.pos, true}} {
			if skips, err := s.ValidateSeek(t.Context(), tt.from, tt.to); err != nil || skips != tt.skips {
				t.Errorf("from %s to %s: got %v %v, want %v", tt.from, tt.to, skips, err, tt.skips)
			}
		}

		_, err := s.ValidateSeek(t.Context(), from, "nonsense")
		wantStop(t, err, "nonsense", "position show")

		if err := s.DropSlot(t.Context()); err != nil {
			t.Error(err)
		}
		if left, err := s.DropServerObjects(t.Context()); err != nil || len(left) != 0 {
			t.Errorf("got %q %v, want nothing left", left, err)
		}

		if err := s.CheckReachable(t.Context()); err != nil {
			t.Error(err)
		}
	}

	onSharedServers(t, test)
	t.Run("without GTIDs", func(t *testing.T) {
		test(t, startServer(t, "MySQL", map[string]string{"gtid_mode": "OFF", "enforce_gtid_consistency": "OFF"}))
	})
}
