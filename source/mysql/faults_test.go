package mysql_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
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

const recoverCommand = "kafkasync recover shop --new-slot"

func wantStop(t *testing.T, err error, words ...string) {
	t.Helper()
	wantFault(t, err, kafkasync.Stop, words...)
}

func wantFault(t *testing.T, err error, class kafkasync.Class, words ...string) {
	t.Helper()
	var fault *kafkasync.Fault
	if !errors.As(err, &fault) || fault.Class != class {
		t.Fatalf("got the error %v, want a Fault of class %v", err, class)
	}

	for _, w := range words {
		if !strings.Contains(err.Error(), w) {
			t.Errorf("got %q, want it to say %q", err, w)
		}
	}
}

// openError opens a stream and reads until it fails.
func (db *database) openError(t *testing.T, from source.Position, memory *sourcetest.FakeState) error {
	t.Helper()
	stream, err := db.newSource(t, db.selector(columns{"t": nil})).Open(t.Context(), from, memory.AfterPipelineRestart())
	if err != nil {
		return err
	}
	defer stream.Close()

	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	for {
		var b source.Batch
		if err := stream.Next(ctx, &b); err != nil {
			return err
		}
	}
}

// streamOneRow creates the table t, starts a stream, and reads one inserted row.
func streamOneRow(t *testing.T, server *devstack.MySQL) (*database, *streamReader) {
	t.Helper()
	db := newDatabase(t, server, "CREATE TABLE t (id int PRIMARY KEY)")
	p := db.startStream(t, columns{"t": nil})
	db.run(t, "INSERT INTO t VALUES (1)")
	p.wantLines(t, "t c id=1")
	return db, p
}

func TestStream_StopsOnPurgedBinlog(t *testing.T) {
	tier.Set(t, tier.MySQL)
	t.Parallel()
	test := func(t *testing.T, server *devstack.MySQL) {
		db, p := streamOneRow(t, server)
		p.close(t)

		db.run(t,
			"INSERT INTO t VALUES (2)",
			"FLUSH LOGS",
			"INSERT INTO t VALUES (3)",
			"FLUSH LOGS",
			"SET GLOBAL binlog_expire_logs_seconds = 259200")

		guarded := db.newSource(t, db.suiteSelector())
		for pausedFor, danger := range map[time.Duration]bool{time.Hour: false, 40 * time.Hour: true} {
			kept, err := guarded.CheckLogRetained(t.Context(), p.pos, time.Now().Add(-pausedFor))
			if err != nil || !strings.Contains(kept.Data, "older than 3 days") || kept.Danger != "" != danger {
				t.Errorf("paused for %v: got %+v, %v; want the retention, and danger %t", pausedFor, kept, err, danger)
			}
		}
		// MariaDB does not purge files that its own recovery may need, and reports no error.
		eventually(t, func() bool {
			rows, err := server.Query(t.Context(), "", "SHOW BINARY LOGS")
			if err != nil {
				t.Fatal(err)
			}
			db.run(t, "PURGE BINARY LOGS TO '"+rows[len(rows)-1][0]+"'")
			return len(rows) == 1
		})

		wantStop(t, db.openError(t, p.pos, p.memory), "purged", recoverCommand)
		_, err := db.newSource(t, db.suiteSelector()).ValidateSeek(t.Context(), "", p.pos)
		wantStop(t, err, "purged")
		_, err = guarded.CheckLogRetained(t.Context(), p.pos, time.Now())
		wantStop(t, err, "purged")
	}

	onPrivateServers(t, nil, test)
	t.Run("without GTIDs", func(t *testing.T) {
		test(t, startServer(t, "MySQL", map[string]string{"gtid_mode": "OFF", "enforce_gtid_consistency": "OFF"}))
	})
}

func TestStream_StopsOnLostTransactions(t *testing.T) {
	tier.Set(t, tier.Integration)
	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		db, p := streamOneRow(t, server)
		// The position is ahead of the server, as if that had been restored from a backup.
		sql := map[string]string{
			mysql.MySQL:   "SELECT CONCAT('mysql:', @@server_uuid, ':1-900000')",
			mysql.MariaDB: "SELECT CONCAT('mariadb:0-', @@server_id, '-900000')",
		}[server.Flavour()]
		rows, err := server.Query(t.Context(), "", sql)
		if err != nil {
			t.Fatal(err)
		}

		beyond := source.Position(rows[0][0])
		s := db.newSource(t, db.selector(columns{"t": nil}))
		// No other server can resend the server's own transactions.
		s.SetPatience(time.Minute)
		_, err = s.Open(t.Context(), beyond, p.memory.AfterPipelineRestart())
		wantStop(t, err, "lacks transactions", "900000", recoverCommand)

		// After as many new transactions, the loss would be invisible.
		p.wantGaps(t, "t")
		_, err = db.newSource(t, db.suiteSelector()).ValidateSeek(t.Context(), p.pos, beyond)
		wantStop(t, err, "lacks transactions")
	})
}

// The lost GTIDs have been reused, so only the binlog files show the loss.
func TestOpen_RecordsMissedChangesIfBinlogWasTruncated(t *testing.T) {
	tier.Set(t, tier.Integration)
	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		db, p := streamOneRow(t, server)

		read := string(p.memory.SourceSpecificState())
		// Some nodes have stored a second word.
		p.memory.SetSourceSpecificState(source.Position(read[:strings.LastIndexByte(read, ':')] + ":4000000000 others"))
		// The second start finds the same files, because no position was stored in between.
		for range 2 {
			p = db.resumeStream(t, columns{"t": nil}, p.pos, p.memory)
			p.wantGaps(t, "t")
		}

		db.run(t, "INSERT INTO t VALUES (2)")
		p.wantLines(t, "t c id=2")
		db.resumeStream(t, columns{"t": nil}, p.pos, p.memory).wantGaps(t, "t")
	})
}

// Local writes do not count as catching up with another server's transactions.
func TestOpen_DoesNotCountLocalWritesAsCatchingUp(t *testing.T) {
	tier.Set(t, tier.Integration)
	db, p := streamOneRow(t, devtest.MariaDB(t))
	s := db.newSource(t, db.selector(columns{"t": nil}))
	s.SetPatience(200 * time.Millisecond)

	n := 1
	eventually(t, func() bool {
		n++
		db.run(t, fmt.Sprintf("INSERT INTO t VALUES (%d)", n))
		_, err := s.Open(t.Context(), "mariadb:0-77-5000000", p.memory.AfterPipelineRestart())
		return kafkasync.ClassOf(err) == kafkasync.Stop
	})
}

func TestStream_StopsOnBinlogReset(t *testing.T) {
	tier.Set(t, tier.MySQL)
	t.Parallel()
	onPrivateServers(t, nil, func(t *testing.T, server *devstack.MySQL) {
		db, p := streamOneRow(t, server)

		reset := map[string]string{"mysql": "RESET BINARY LOGS AND GTIDS", "mariadb": "RESET MASTER"}[server.Flavour()]
		db.run(t, reset, "INSERT INTO t VALUES (2)")
		if err := p.readUntilError(t); kafkasync.ClassOf(err) != kafkasync.Retry ||
			!strings.Contains(err.Error(), "was reset") {
			t.Fatalf("while the binlog was read: got %v, want a retry because of the reset", err)
		}

		wantStop(t, db.openError(t, p.pos, p.memory), "lacks transactions", recoverCommand)
	})
}

func TestOpen_FailsIfCheckpointCameFromAnotherServer(t *testing.T) {
	tier.Set(t, tier.MySQL)
	t.Parallel()
	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		db, _ := streamOneRow(t, server)

		other := map[string]source.Position{
			"mysql": "mysql:3e11fa47-71ca-11e1-9e33-c80aa9429562:1-23", "mariadb": "mariadb:7-77-100",
		}[server.Flavour()]
		err := db.openError(t, other, sourcetest.NewStateAfterCrashInSetup())
		wantStop(t, err, "is not the server whose binlog the pipeline was reading", recoverCommand)
	})

	t.Run("without GTIDs", func(t *testing.T) {
		server := startServer(t, "MySQL", map[string]string{"gtid_mode": "OFF", "enforce_gtid_consistency": "OFF"})
		db, p := streamOneRow(t, server)

		err := db.openError(t, "file:3e11fa47-71ca-11e1-9e33-c80aa9429562:binlog.000001:157", p.memory)
		wantStop(t, err, "is not the server whose binlog the pipeline was reading", recoverCommand)

		own, _, _ := strings.Cut(strings.TrimPrefix(string(p.pos), "file:"), ":")
		wantStop(t, db.openError(t, source.Position("file:"+own+":binlog.000900:157"), p.memory),
			"lacks transactions", recoverCommand)
		wantStop(t, db.openError(t, source.Position("file:"+own+":binlog.000001:4000000000"), p.memory),
			"lacks transactions", recoverCommand)

		err = db.openError(t, "mysql:3e11fa47-71ca-11e1-9e33-c80aa9429562:1-23", p.memory)
		wantStop(t, err, "gtid_mode", recoverCommand)

		var fault *kafkasync.Fault
		errors.As(err, &fault)
		statements, _, _ := strings.Cut(fault.Fix, " or ")
		db.run(t, statements)
		if mode, err := server.Query(t.Context(), "", "SELECT @@global.gtid_mode"); err != nil || mode[0][0] != "ON" {
			t.Errorf("got gtid_mode %q (%v) after %q, want ON", mode, err, statements)
		}
	})
}

func TestOpen_StopsOnPositionOfOtherFlavour(t *testing.T) {
	tier.Set(t, tier.Integration)
	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		db, p := streamOneRow(t, server)
		other := map[string]source.Position{
			"mariadb": "mysql:3e11fa47-71ca-11e1-9e33-c80aa9429562:1-23", "mysql": "mariadb:0-1-100",
		}[server.Flavour()]

		wantStop(t, db.openError(t, other, p.memory), "a different kind")
	})
}

// `recover --new-slot` keeps the coverage of an earlier Postgres source, but no position.
func TestStream_PublishesChangesAfterPipelineSwitchesFromPostgresToMySQL(t *testing.T) {
	tier.Set(t, tier.Integration)
	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		db := newDatabase(t, server,
			"CREATE TABLE t (id int PRIMARY KEY)",
			"CREATE TABLE u (id int PRIMARY KEY)",
			"INSERT INTO t VALUES (1)",
			"INSERT INTO u VALUES (1)")

		const before = "7380012345678901234:1:0/16B3748"
		memory := sourcetest.NewStateAfterCrashInSetup()
		err := memory.SaveCapturedTables(t.Context(), []source.Coverage{
			{Table: db.prefix() + "t", ID: "16385/16390", Since: before},
			{Table: db.prefix() + "u", ID: "16386/16391", Until: before},
		}, nil)
		if err != nil {
			t.Fatal(err)
		}

		s := db.newSource(t, db.selector(columns{"t": nil, "u": nil}))
		head, err := s.PrepareFirstStart(t.Context(), memory)
		if err != nil {
			t.Fatal(err)
		}
		p := db.openStream(t, s, head, memory)

		db.run(t, "INSERT INTO t VALUES (2)", "INSERT INTO u VALUES (2)")
		p.wantLines(t, "t c id=2", "u c id=2")
		if gaps := memory.Gaps(); len(gaps) != 1 || gaps[0].Table != db.prefix()+"u" || gaps[0].To == "" {
			t.Errorf("got the gaps %+v, want one of the table that was omitted", gaps)
		}
	})
}

func TestStream_StopsOnDMLLoggedAsStatement(t *testing.T) {
	tier.Set(t, tier.Integration)
	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		for _, statement := range []string{
			"INSERT INTO t VALUES (2)",
			"UPDATE t SET id = 3 WHERE id = 1",
			"DELETE FROM t WHERE id = 1",
			"REPLACE INTO `t` VALUES (1)",
			"DELETE a FROM t AS a JOIN other",
			"CREATE TABLE made SELECT 1 AS id",
			"SET STATEMENT lock_wait_timeout = 5 FOR UPDATE t SET id = 3",
			"ANALYZE UPDATE t SET id = 3",
		} {
			if server.Flavour() == "mysql" &&
				(strings.HasPrefix(statement, "SET STATEMENT") || strings.HasPrefix(statement, "ANALYZE")) {
				continue // MariaDB only
			}
			t.Run(statement, func(t *testing.T) {
				db := newDatabase(t, server,
					"CREATE TABLE t (id int PRIMARY KEY)",
					"CREATE TABLE other (id int PRIMARY KEY)",
					"INSERT INTO t VALUES (1)")
				p := db.startStream(t, columns{"t": nil, "made": nil})

				db.run(t, "SET binlog_format = STATEMENT", statement)
				table := "t"
				if strings.HasPrefix(statement, "CREATE") {
					table = "made"
				}

				wantStop(t, p.readUntilError(t),
					"a change of "+db.prefix()+table+" was written to the binlog as a statement",
					"binlog_format = 'ROW'", recoverCommand)
			})
		}
	})
}

func TestConnect_StopsOnWrongFlavour(t *testing.T) {
	tier.Set(t, tier.Integration)
	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		cfg := mysql.Config{Flavour: "mysql", URL: server.URL(""), ServerID: 9000 + nextID.Add(1)}
		if server.Flavour() == "mysql" {
			cfg.Flavour = "mariadb"
		}

		_, err := newSource(t, cfg, sourcetest.Selector{}).PrepareFirstStart(t.Context(), sourcetest.NewState())
		wantStop(t, err, "the server is M", "instead of "+cfg.Flavour)
	})
}

func TestConnect_ReportsDeniedAccess(t *testing.T) {
	tier.Set(t, tier.Integration)
	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		db := newDatabase(t, server, "CREATE TABLE t (id int PRIMARY KEY)")
		user := fmt.Sprintf("cdc%d", nextID.Add(1))
		if err := server.CreateUser(t.Context(), user, passwordPlugin(server), "s3cret/:@?"); err != nil {
			t.Fatal(err)
		}

		cfg := db.config()
		cfg.URL = "mysql://" + user + "@" + server.Addr() + "/"

		read := func(t *testing.T) error {
			t.Helper()
			s := newSource(t, cfg, db.selector(columns{"t": nil}))
			memory := sourcetest.NewState()
			head, err := s.PrepareFirstStart(t.Context(), memory)
			if err != nil {
				return err
			}
			stream, err := s.Open(t.Context(), head, memory.AfterPipelineRestart())
			if err != nil {
				return err
			}
			defer stream.Close()

			db.run(t, fmt.Sprintf("INSERT INTO t VALUES (%d)", nextID.Add(1)))
			var b source.Batch
			for len(b.Changes) == 0 {
				if err := stream.Next(t.Context(), &b); err != nil {
					return err
				}
			}
			return nil
		}

		wantFault(t, read(t), kafkasync.Wait, "rejects user "+user, "password")

		cfg.Password = "s3cret/:@?"
		wantFault(t, read(t), kafkasync.Wait, "GRANT REPLICATION SLAVE", "TO '"+user+"'@'%'")

		grant := map[string]string{"mysql": "REPLICATION CLIENT", "mariadb": "BINLOG MONITOR"}[server.Flavour()]
		db.run(t,
			fmt.Sprintf("GRANT REPLICATION SLAVE, %s ON *.* TO '%s'@'%%'", grant, user),
			fmt.Sprintf("GRANT SELECT ON %s.* TO '%s'@'%%'", db.name, user))
		if err := read(t); err != nil {
			t.Errorf("with all privileges: got %v, want no error", err)
		}
	})
}

// The library does not know some authentication plugins, such as parsec and PAM. This MariaDB has
// PAM.
func TestConnect_ReportsUnsupportedAuthPlugin(t *testing.T) {
	tier.Set(t, tier.Integration)
	db := newDatabase(t, devtest.MariaDB(t), "INSTALL PLUGIN IF NOT EXISTS pam SONAME 'auth_pam'")
	user := fmt.Sprintf("pam%d", nextID.Add(1))
	db.run(t, fmt.Sprintf("CREATE USER '%s'@'%%' IDENTIFIED VIA pam", user))
	t.Cleanup(func() { db.run(t, "DROP USER "+user) })

	cfg := db.config()
	cfg.URL = "mysql://" + user + "@" + db.server.Addr() + "/"
	cfg.Password = "secret"
	connect := func() error {
		_, err := newSource(t, cfg, sourcetest.Selector{}).PrepareFirstStart(t.Context(), sourcetest.NewState())
		return err
	}

	err := connect()
	wantFault(t, err, kafkasync.Wait,
		"authenticate with dialog", "ALTER USER '"+user+"'@'%' IDENTIFIED VIA mysql_native_password")

	if fault, ok := errors.AsType[*kafkasync.Fault](err); ok {
		statement, _, _ := strings.Cut(fault.Fix, ";")
		db.run(t, strings.Replace(statement, "...", "secret", 1))
	}

	if err := connect(); err != nil && strings.Contains(err.Error(), "to authenticate with") {
		t.Errorf("after the fix: got %v, want the plugin accepted", err)
	}
}

func TestConnect_WaitsWhileBinlogIsDisabled(t *testing.T) {
	tier.Set(t, tier.MySQL)
	t.Parallel()
	onPrivateServers(t, map[string]string{"skip_log_bin": "1"}, func(t *testing.T, server *devstack.MySQL) {
		cfg := mysql.Config{Flavour: server.Flavour(), URL: server.URL(""), ServerID: 7400}
		_, err := newSource(t, cfg, sourcetest.Selector{}).PrepareFirstStart(t.Context(), sourcetest.NewState())
		wantFault(t, err, kafkasync.Wait, "writes no binary log", "log_bin")
	})
}

// Of two readers with the same server_id, MariaDB disconnects the older one, as if it had
// reconnected.
func TestStream_ServerIDConflictIsNotFatal(t *testing.T) {
	tier.Set(t, tier.Integration)
	onSharedServers(t, func(t *testing.T, server *devstack.MySQL) {
		db := newDatabase(t, server, "CREATE TABLE t (id int PRIMARY KEY)")
		cfg := db.config()
		read := func() *streamReader {
			return db.startStreamOf(t, newSource(t, cfg, db.selector(columns{"t": nil})))
		}

		first := read()
		db.run(t, "INSERT INTO t VALUES (0)")
		first.wantLines(t, "t c id=0") // Open returns before the server has begun the dump

		second := read()
		db.run(t, "INSERT INTO t VALUES (1)")
		second.wantLines(t, "t c id=1")

		for len(first.lines) == 0 {
			if _, err := first.next(t); err != nil {
				if kafkasync.ClassOf(err) == kafkasync.Stop {
					t.Errorf("the older reader: got %v, want a retry", err)
				}
				break
			}
		}
	})
}

func eventually(t *testing.T, done func() bool) {
	t.Helper()
	// The pause between two listings of the tables is 50 times as long as a listing takes on a busy
	// machine.
	devtest.Until(t, 3*time.Minute, "a condition", done)
}

// A replica restored from a backup has no binlog entries for a domain that has been idle since.
func TestFailover_ResumesIfMariaDBBinlogLacksIdleGTIDDomain(t *testing.T) {
	tier.Set(t, tier.MySQL)
	t.Parallel()
	server := startServer(t, "MariaDB", nil)
	db, p := streamOneRow(t, server)
	p.close(t)

	at := p.pos + ",9-77-100"
	wantStop(t, db.openError(t, at, p.memory), "9-77-100")

	db.run(t, "SET GLOBAL gtid_slave_pos = CONCAT(@@gtid_binlog_pos, ',9-77-200')")
	wantStop(t, db.openError(t, at, p.memory), "9-77-100") // what followed it is not in this binlog

	db.run(t, "SET GLOBAL gtid_slave_pos = CONCAT(@@gtid_binlog_pos, ',9-77-100')", "INSERT INTO t VALUES (2)")
	db.resumeStream(t, columns{"t": nil}, at, p.memory).wantLines(t, "t c id=2")
}

func TestStream_StopsOnPartialJSONUpdate(t *testing.T) {
	tier.Set(t, tier.Integration)
	db := newDatabase(t, devtest.MySQL(t),
		"CREATE TABLE t (id int PRIMARY KEY, j json)",
		`INSERT INTO t VALUES (1, JSON_OBJECT('a', REPEAT('x', 300), 'b', 1))`)
	p := db.startStream(t, columns{"t": {"id", "j"}})

	db.run(t, "SET binlog_row_value_options = 'PARTIAL_JSON'", "UPDATE t SET j = JSON_SET(j, '$.b', 2)")
	wantStop(t, p.readUntilError(t), "column \"j\"", "binlog_row_value_options", recoverCommand)
}
