package mysql_test

import (
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

// newSourceWithSkips returns a source whose gaps are closed by backfills.
func (db *database) newSourceWithSkips(t *testing.T, cfg mysql.Config, selector source.Selector) *mysql.Source {
	t.Helper()
	s, err := mysql.New(cfg, mysql.Options{
		Pipeline: "shop", Application: "kafkasync test", Selector: selector,
		Logger: slog.New(slog.DiscardHandler), Skips: true,
	})
	if err != nil {
		t.Fatal(err)
	}
	s.SetPatience(0)
	return s
}

// After each of these events, the pipeline resumes on the same server, as the supervisor would make
// it.
func TestRecoverFromLogLoss_ResumesAfterBinlogLoss(t *testing.T) {
	tier.Set(t, tier.MySQL)
	t.Parallel()

	type loss struct {
		name string
		by   func(t *testing.T, db *database)
	}

	test := func(t *testing.T, server *devstack.MySQL) {
		reset := map[string]string{"mysql": "RESET BINARY LOGS AND GTIDS", "mariadb": "RESET MASTER"}[server.Flavour()]
		db := newDatabase(t, server, "CREATE TABLE t (id int PRIMARY KEY)")
		p := db.startStream(t, columns{"t": nil})

		id := 0
		insert := func() string {
			id++
			db.run(t, fmt.Sprintf("INSERT INTO t VALUES (%d)", id))
			return fmt.Sprintf("t c id=%d", id)
		}

		losses := []loss{
			{"purged", func(t *testing.T, db *database) { purgeBinlog(t, db) }},
			{"reset", func(t *testing.T, db *database) { db.run(t, reset) }},
			{"reset, and written since", func(t *testing.T, db *database) {
				db.run(t, reset)
				insert()
			}},
		}
		if server.Flavour() == "mariadb" {
			losses = append(losses, loss{"a domain that was deleted", func(t *testing.T, db *database) {
				purgeBinlog(t, db)
				db.run(t, "FLUSH BINARY LOGS DELETE_DOMAIN_ID = (9)")
			}})
		}

		for _, l := range losses {
			t.Log(l.name)
			if server.Flavour() == "mariadb" {
				db.run(t, "SET gtid_domain_id = 9", fmt.Sprintf("INSERT INTO t VALUES (%d)", -id-1), "SET gtid_domain_id = 0")
				p.wantLines(t, fmt.Sprintf("t c id=%d", -id-1))
			}

			p.wantLines(t, insert())
			earlier := p.pos
			p.wantLines(t, insert())
			p.close(t)

			insert()
			l.by(t, db)

			err := db.openError(t, p.pos, p.memory)
			wantStop(t, err, recoverCommand)
			if !source.IsLostLog(err) {
				t.Fatalf("got %v, want a lost-log error", err)
			}

			to, err := db.newSource(t, db.suiteSelector()).RecoverFromLogLoss(t.Context(), p.pos, earlier, p.memory)
			if err != nil {
				t.Fatal(err)
			}

			p.memory.SetSourceSpecificState("") // as Skip does
			p = db.resumeStream(t, columns{"t": nil}, to, p.memory)
			p.wantLines(t, insert())
		}
	}

	onPrivateServers(t, nil, test)
	t.Run("without GTIDs", func(t *testing.T) {
		test(t, startServer(t, "MySQL", map[string]string{"gtid_mode": "OFF", "enforce_gtid_consistency": "OFF"}))
	})
}

// purgeBinlog deletes all binlog files but the last. MariaDB silently keeps files that its own
// recovery may need.
func purgeBinlog(t *testing.T, db *database) {
	t.Helper()
	db.run(t, "FLUSH BINARY LOGS")
	eventually(t, func() bool {
		rows, err := db.server.Query(t.Context(), "", "SHOW BINARY LOGS")
		if err != nil {
			t.Fatal(err)
		}
		db.run(t, "PURGE BINARY LOGS TO '"+rows[len(rows)-1][0]+"'")
		return len(rows) == 1
	})
}

// delaySelector is a selector for which only one table has delay messages.
type delaySelector struct {
	columns
	delayed string
}

func (s delaySelector) HasDelay(table string) bool { return table == s.delayed }

func TestFailover_SkipsLostTransactions(t *testing.T) {
	tier.Set(t, tier.MySQL)
	t.Parallel()
	onPrivateServers(t, nil, func(t *testing.T, primary *devstack.MySQL) {
		db := newDatabase(t, primary, "CREATE TABLE t (id int PRIMARY KEY)", "CREATE TABLE single (id int PRIMARY KEY)")
		replica, err := primary.StartReplica(t.Context(), devstack.MySQLConfig{})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = replica.Close() })

		wanted := columns{"t": nil, "single": nil}
		p := db.startStream(t, wanted)
		beginning := p.pos

		db.run(t, "INSERT INTO t VALUES (1)")
		p.wantLines(t, "t c id=1")
		earlier := p.pos

		there := &database{server: replica, name: db.name}
		eventually(t, func() bool {
			rows, err := replica.Query(t.Context(), db.name, "SELECT id FROM t")
			return err == nil && len(rows) == 1
		})

		stop := map[string]string{mysql.MySQL: "STOP REPLICA", mysql.MariaDB: "STOP SLAVE"}[replica.Flavour()]
		if err := replica.Exec(t.Context(), "", stop); err != nil {
			t.Fatal(err)
		}
		db.run(t, "INSERT INTO t VALUES (2)", "INSERT INTO single VALUES (2)")
		p.wantLines(t, "t c id=2", "single c id=2")

		if err := primary.Kill(); err != nil {
			t.Fatal(err)
		}
		there.connect(t)
		there.run(t, "SET GLOBAL read_only = OFF", "INSERT INTO t VALUES (3)")

		selector := delaySelector{db.selector(wanted), db.prefix() + "t"}
		p.memory.SetPositionMinutesAgo(p.pos) // as for a server that was promoted long ago
		_, err = there.newSourceWithSkips(t, there.config(), selector).Open(t.Context(), p.pos,
			p.memory.AfterPipelineRestart())
		wantStop(t, err, "lacks transactions")

		p.memory.SetPositionMinutesAgo(earlier)
		_, err = there.newSource(t, selector).Open(t.Context(), p.pos, p.memory.AfterPipelineRestart())
		wantStop(t, err, "lacks transactions", recoverCommand)
		p.wantGaps(t)

		was := p.pos
		p = there.openStream(t, there.newSourceWithSkips(t, there.config(), selector), p.pos, p.memory)
		p.wantLines(t, "t c id=3")
		p.wantGaps(t, "single")
		if p.pos == was || p.pos == beginning {
			t.Errorf("got the position %s, want one without what the server lacks", p.pos)
		}

		there.resumeStream(t, wanted, p.pos, p.memory)

		if err := primary.Start(t.Context()); err != nil { // to be cleaned up
			t.Fatal(err)
		}
	})
}

func TestRecoverFromLogLoss_RejectsServerRestoredFromOlderBackup(t *testing.T) {
	tier.Set(t, tier.MySQL)
	t.Parallel()
	onPrivateServers(t, nil, func(t *testing.T, server *devstack.MySQL) {
		db, p := streamOneRow(t, server)
		purgeBinlog(t, db)

		// A position sorts its servers, and this server's UUID is time-based.
		beyond := map[string]source.Position{
			"mysql":   p.pos + ",ffffffff-ffff-ffff-ffff-ffffffffffff:1-23",
			"mariadb": p.pos + ",8-77-100",
		}[server.Flavour()]

		_, err := db.newSource(t, db.suiteSelector()).RecoverFromLogLoss(t.Context(), beyond, beyond, sourcetest.NewState())
		wantStop(t, err, "lacks transactions")
		var fault *kafkasync.Fault
		if !errors.As(err, &fault) || fault.Err == nil {
			t.Errorf("got %v, want the transactions named", err)
		}
	})
}

// An unreadable event is skipped with a gap for its table only. The other tables continue.
func TestMissedChanges_UnreadableEventAffectsOnlyItsTable(t *testing.T) {
	tier.Set(t, tier.Integration)
	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		db := newDatabase(t, server,
			"CREATE TABLE t (id int PRIMARY KEY, code int NOT NULL, j json)",
			"CREATE TABLE u (id int PRIMARY KEY, body longtext)",
			`INSERT INTO t VALUES (1, 71, JSON_OBJECT('a', REPEAT('x', 300), 'b', 1)), (2, 72, NULL), (3, 73, NULL)`)
		wanted := columns{"t": {"code", "j"}, "u": nil}

		ways := []string{
			"SET binlog_format = STATEMENT; UPDATE t SET code = 81 WHERE id = 1; SET binlog_format = ROW",
			"SET binlog_row_image = MINIMAL; DELETE FROM t WHERE id = 2; SET binlog_row_image = FULL",
		}
		if server.Flavour() == mysql.MySQL {
			ways = append(ways,
				"SET binlog_row_value_options = 'PARTIAL_JSON'; UPDATE t SET j = JSON_SET(j, '$.b', 2); SET binlog_row_value_options = ''")
		}

		p := db.startStreamOf(t, db.newSourceWithSkips(t, db.config(), db.selector(wanted)))
		for i, way := range ways {
			db.run(t, way, fmt.Sprintf("INSERT INTO u VALUES (%d, '')", i))
			p.wantLines(t, fmt.Sprintf("u c id=%d", i))
			p.wantGaps(t, slices.Repeat([]string{"t"}, i+1)...)
		}

		db.run(t, "XA START 'large'")
		for i := range mysql.MaxPrepared>>20 + 1 {
			db.run(t, fmt.Sprintf("INSERT INTO u VALUES (%d, REPEAT('x', 1 << 20))", 100+i))
		}
		db.run(t, "XA END 'large'", "XA PREPARE 'large'", "XA COMMIT 'large'", "INSERT INTO t VALUES (9, 79, NULL)")
		p.wantLines(t, "t c code=79 j=null")
		p.wantGaps(t, append(slices.Repeat([]string{"t"}, len(ways)), "u")...)
	})
}

// A server can log a thousand such statements per second, and each stored gap is a Raft command.
func TestMissedChanges_AreRecordedAtMostOncePerSecondAndBeforeCheckpoint(t *testing.T) {
	tier.Set(t, tier.Integration)
	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		db := newDatabase(t, server,
			"CREATE TABLE t (id int PRIMARY KEY, n int)",
			"INSERT INTO t VALUES (1, 1)",
			"CREATE TABLE u (id int PRIMARY KEY)")
		p := db.startStreamOf(t, db.newSourceWithSkips(t, db.config(), db.selector(columns{"t": nil, "u": nil})))

		update := func(n int) {
			db.run(t, "SET binlog_format = STATEMENT", fmt.Sprintf("UPDATE t SET n = %d", n), "SET binlog_format = ROW")
		}

		began := time.Now()
		const rounds = 4
		for i := range rounds {
			update(10 + i)
			db.run(t, fmt.Sprintf("INSERT INTO u VALUES (%d)", i))
			p.wantLines(t, fmt.Sprintf("u c id=%d", i)) // reads until the position is past both
			p.wantGaps(t, slices.Repeat([]string{"t"}, i+1)...)
		}

		for i := range 100 {
			update(20 + i)
		}
		db.run(t, "INSERT INTO u VALUES (9)")
		p.wantLines(t, "u c id=9")

		got := len(p.memory.Gaps())
		took := int(time.Since(began)/time.Second) + 1
		if got <= rounds || got > took {
			t.Errorf("got %d gaps in %d seconds, want more than %d, and at most one in each", got, took, rounds)
		}
	})
}

// Without SELECT on a table, no backfill could resend it.
func TestStream_StopsIfMissedChangeCannotBeBackfilled(t *testing.T) {
	tier.Set(t, tier.Integration)
	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		db := newDatabase(t, server, "CREATE TABLE t (id int PRIMARY KEY)")

		user := fmt.Sprintf("reader%d", nextID.Add(1))
		if err := server.CreateUser(t.Context(), user, passwordPlugin(server), "pass"); err != nil {
			t.Fatal(err)
		}
		grant := map[string]string{"mysql": "REPLICATION CLIENT", "mariadb": "BINLOG MONITOR"}[server.Flavour()]
		db.run(t,
			fmt.Sprintf("GRANT REPLICATION SLAVE, %s ON *.* TO '%s'@'%%'", grant, user),
			fmt.Sprintf("GRANT INSERT ON %s.* TO '%s'@'%%'", db.name, user))

		cfg := db.config()
		cfg.URL = "mysql://" + user + "@" + server.Addr()
		cfg.Password = "pass"
		p := db.startStreamOf(t, db.newSourceWithSkips(t, cfg, db.selector(columns{"t": nil})))

		db.run(t, "SET binlog_format = STATEMENT", "INSERT INTO t VALUES (1)")
		wantStop(t, p.readUntilError(t), "a change of "+db.prefix()+"t was written to the binlog as a statement",
			"grant the database user SELECT on", recoverCommand)
	})
}

// After the initial load, migrations, restarts and a failover cause no gap, so nothing is resent.
func TestStream_MissesNoChangesAcrossMigrationsRestartsAndFailover(t *testing.T) {
	tier.Set(t, tier.MySQL)
	t.Parallel()
	onPrivateServers(t, nil, func(t *testing.T, primary *devstack.MySQL) {
		db := newDatabase(t, primary,
			"CREATE TABLE t (id int PRIMARY KEY, name varchar(20))",
			"INSERT INTO t VALUES (1, 'one')",
			"CREATE TABLE old (id int PRIMARY KEY)",
			"INSERT INTO old VALUES (1)",
			"CREATE TABLE done (id int PRIMARY KEY)")

		replica, err := primary.StartReplica(t.Context(), devstack.MySQLConfig{})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = replica.Close() })

		cfg := db.config()
		cfg.URL = "mysql://root@" + primary.Addr() + "," + replica.Addr() + "/"
		s := db.newSourceWithSkips(t, cfg, db.allTablesRouter(t))
		p := db.startStreamOf(t, s)

		n := 0
		wantNoGaps := func() {
			t.Helper()
			n++
			db.run(t, fmt.Sprintf("INSERT INTO done VALUES (%d)", n))
			for last := fmt.Sprintf("done c id=%d", n); len(p.lines) == 0 || p.lines[len(p.lines)-1] != last; {
				p.readLines(t, len(p.lines)+1)
			}
			p.lines = nil
			p.wantGaps(t)
		}

		restart := func() {
			t.Helper()
			p.close(t)
			s = db.newSourceWithSkips(t, cfg, db.allTablesRouter(t))
			p = db.openStream(t, s, p.pos, p.memory)
		}

		byTriggers := func(prefix, copied, aside string) string {
			return copyByTriggers(prefix, copied, fmt.Sprintf("ADD c%d int", n)) +
				fmt.Sprintf("; RENAME TABLE t TO %[2]s, %[1]s TO t; INSERT INTO t (id) VALUES (%[3]d); DROP TABLE %[2]s",
					copied, aside, 100+n)
		}
		byGhost := func() string {
			return copyByGhost("_t",
				fmt.Sprintf("ADD c%d int", n)) + "; rename /* gh-ost */ table t to _t_del, _t_gho to t; DROP TABLE _t_del"
		}

		for _, migration := range []func() string{
			func() string {
				return "CREATE TABLE made (id int PRIMARY KEY, name text); INSERT INTO made VALUES (1, '')"
			},
			func() string {
				return "CREATE TABLE IF NOT EXISTS made (id int); CREATE TABLE filled (PRIMARY KEY (id)) SELECT id FROM t"
			},
			func() string { return "ALTER TABLE t ADD COLUMN extra int; UPDATE t SET extra = 1" },
			func() string {
				return "ALTER TABLE t CHANGE extra more int; ALTER TABLE t MODIFY more bigint NOT NULL DEFAULT 0; UPDATE t SET more = 2"
			},
			func() string {
				return "ALTER TABLE t MODIFY id bigint; CREATE INDEX named ON t (name); ALTER TABLE t DROP COLUMN more; INSERT INTO t VALUES (2, 'two')"
			},
			func() string {
				return "DROP INDEX named ON t; TRUNCATE TABLE made; INSERT INTO made VALUES (1, ''); DELETE FROM made"
			},
			func() string { return "DROP TABLE old" },
			byGhost,
			byGhost,
			func() string { return byTriggers("pt_osc_shop_t", "_t_new", "_t_old") },
			func() string { return byTriggers("pt_osc_shop_t", "_t_new", "_t_old") },
			func() string { return byTriggers("lhmt", "lhmn_t", "lhma_2026_12_23_10_11_12_345_t") },
		} {
			db.run(t, migration())
			wantNoGaps()
			restart()
			wantNoGaps()
		}

		p.close(t)
		db.run(t, "INSERT INTO t (id) VALUES (50)", "SET GLOBAL read_only = ON")
		there := &database{server: replica, name: db.name}
		eventually(t, func() bool {
			rows, err := replica.Query(t.Context(), db.name, "SELECT id FROM t WHERE id = 50")
			return err == nil && len(rows) == 1
		})

		there.connect(t)
		there.run(t, "SET GLOBAL read_only = OFF")

		p = db.openStream(t, s, p.pos, p.memory) // only this source knows that nothing published was lost
		db.conn = there.conn
		wantNoGaps()

		restart()
		wantNoGaps()
	})
}

// The binlog has the same statement for both tables. Inside a procedure, both statements are even
// flagged as using a temporary table.
func TestStream_IgnoresTruncateOfTemporaryTable(t *testing.T) {
	tier.Set(t, tier.Integration)
	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		db := newDatabase(t, server,
			"CREATE TABLE t (id int PRIMARY KEY)",
			"INSERT INTO t VALUES (1)",
			"CREATE TABLE u (id int PRIMARY KEY)",
			"INSERT INTO u VALUES (1)",
			"CREATE PROCEDURE clears() BEGIN CREATE TEMPORARY TABLE aside (id int); INSERT INTO aside VALUES (1); TRUNCATE TABLE u; DROP TEMPORARY TABLE aside; END")
		p := db.startStream(t, columns{"t": nil, "u": nil})

		db.run(t,
			"SET binlog_format = STATEMENT",
			"CREATE TEMPORARY TABLE t (id int)",
			"TRUNCATE TABLE t",
			"DROP TEMPORARY TABLE t",
			"SET binlog_format = ROW",
			"CALL clears()",
			"INSERT INTO t VALUES (2)")

		p.wantLines(t, "u t", "t c id=2")
		p.wantGaps(t, "t")
	})
}

func TestStream_AppliesTwoPhaseAlterOnlyOnCommit(t *testing.T) {
	tier.Set(t, tier.Integration)
	db := newDatabase(t, devtest.MariaDB(t),
		"CREATE TABLE t (id int PRIMARY KEY, a int)",
		"INSERT INTO t VALUES (1, 1), (2, 1)",
		"SET binlog_alter_two_phase = ON")
	p := db.startStream(t, columns{"t": nil, "v": nil})

	if _, err := db.conn.Execute("ALTER TABLE t RENAME TO v, ADD UNIQUE (a)"); err == nil {
		t.Fatal("got no error, want a duplicate")
	}

	db.run(t, "INSERT INTO t VALUES (3, 3)")
	p.wantLines(t, "t c id=3")
	p.wantGaps(t)
	p.wantCovered(t, "t")

	db.run(t, "ALTER TABLE t RENAME TO v, ADD INDEX (a)", "INSERT INTO v VALUES (4, 4)")
	p.wantLines(t, "v c id=4")
	p.wantGaps(t, "v")
}

func TestStream_DeletedGTIDDomainIsNotDataLoss(t *testing.T) {
	tier.Set(t, tier.MySQL)
	t.Parallel()
	db, p := streamOneRow(t, startServer(t, "MariaDB", nil))

	db.run(t, "SET gtid_domain_id = 9", "INSERT INTO t VALUES (2)", "SET gtid_domain_id = 0")
	p.wantLines(t, "t c id=2")

	purgeBinlog(t, db)
	db.run(t, "FLUSH BINARY LOGS DELETE_DOMAIN_ID = (9)", "INSERT INTO t VALUES (3)")
	p.wantLines(t, "t c id=3")

	db.run(t, "INSERT INTO t VALUES (4)")
	p = db.resumeStream(t, columns{"t": nil}, p.pos, p.memory)
	p.wantLines(t, "t c id=4")
	p.wantGaps(t)
}

// MariaDB with log_slave_updates=OFF is a replica for a while, as during an upgrade, and is
// promoted again.
func TestFailover_StopsIfNewPrimaryBinlogLacksTransactions(t *testing.T) {
	tier.Set(t, tier.MySQL)
	t.Parallel()
	db, p := streamOneRow(t, startServer(t, "MariaDB", map[string]string{"log_slave_updates": "OFF"}))
	p.close(t)

	db.run(t, "SET GLOBAL gtid_slave_pos = '0-77-100'", "SET gtid_seq_no = 101", "INSERT INTO t VALUES (2)")
	wantStop(t, db.openError(t, "mariadb:0-77-99", p.memory),
		"without writing them to its binlog, so the pipeline cannot read them: log_slave_updates is OFF")

	p = db.resumeStream(t, columns{"t": nil}, "mariadb:0-77-100", p.memory)
	p.wantLines(t, "t c id=2")
	p.wantGaps(t)
}
