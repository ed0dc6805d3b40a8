package e2e_test

import (
	"context"
	"fmt"
	"net"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
)

// failoverDB is a database whose primary can be replaced repeatedly. The pipeline connects to one
// address, which forwards to the current primary.
type failoverDB struct {
	*sourceDB

	standby      func() *standbyServer // starts a standby of the current primary
	awaitDrained func(s *sandbox)      // waits until the checkpoint has passed all commits so far
}

// standbyServer controls a standby.
type standbyServer struct {
	catchUp     func() // waits until it has caught up, including the slot on Postgres 17 and later
	promote     func() // stops replication and accepts writes
	takeOver    func() // kills the primary and points the address at this server
	kill, start func()
	url         string
	exec        func(sql string)
}

// onEachDatabase runs a test in parallel on the given Postgres version, MySQL and MariaDB.
func onEachDatabase(t *testing.T, version string, test func(t *testing.T, flavour string, l *failoverDB)) {
	for _, flavour := range []string{"postgres", "mysql", "mariadb"} {
		t.Run(flavour, func(t *testing.T) {
			t.Parallel()
			if flavour == "postgres" {
				test(t, flavour, newPostgresFailoverDB(t, version))
			} else {
				test(t, flavour, newMySQLFailoverDB(t, flavour))
			}
		})
	}
}

// virtualAddress returns an address that forwards to whichever server primary returns.
func virtualAddress(t *testing.T, primary func() string) string {
	address := devtest.FreeAddress(t)
	newFaultyNetwork(t).proxy(t, tcpProxy{
		address: address,
		moved:   primary,
		to:      toDatabase,
		from:    func(*net.TCPConn) string { return "" },
	})
	return address
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func newPostgresFailoverDB(t *testing.T, version string) *failoverDB {
	devtest.InstallComponents(t, devstack.PostgresComponent(version))
	first, err := devstack.StartPostgres(t.Context(), devstack.PostgresConfig{
		Version:  version,
		Settings: map[string]string{"fsync": "off", "max_connections": "50"},
	})
	must(t, err)
	t.Cleanup(func() { noError(t, first.Close()) })
	must(t, first.CreateDatabase(t.Context(), "shop"))

	var primary atomic.Pointer[devstack.Postgres]
	// One client per primary: an old connection would fail once more after a failover.
	var reader atomic.Pointer[pgClient]
	primary.Store(first)
	reader.Store(&pgClient{url: first.URL("shop")})
	url := "postgres://postgres@" + virtualAddress(t, func() string { return primary.Load().Addr() }) + "/shop"

	l := &failoverDB{sourceDB: &sourceDB{
		name: "shop", schema: "public",
		rows: func(ctx context.Context, sql string) (map[int64]string, error) {
			return reader.Load().rows(ctx, sql)
		},
		pipeline: func(rules string) string { return pipelineText("shop", url, rules) },
		exec:     func(sql string) { execute(t, primary.Load().URL("shop"), sql) },
	}}
	l.awaitDrained = func(*sandbox) { awaitDrained(t, primary.Load().URL("shop"), "kafkasync_shop") }

	l.standby = func() *standbyServer {
		old := primary.Load()
		standby, err := old.StartStandby(t.Context(), devstack.PostgresConfig{})
		must(t, err)
		t.Cleanup(func() { noError(t, standby.Close()) })

		return &standbyServer{
			catchUp: func() {
				if version >= "17" {
					// Otherwise the published WAL could be ahead of the new primary's.
					execute(t, old.URL("shop"),
						fmt.Sprintf("ALTER SYSTEM SET synchronized_standby_slots = '%s'", standby.StandbySlot()),
						"SELECT pg_reload_conf()")
					must(t, standby.WaitSlotSynced(t.Context(), "kafkasync_shop", "0/0"))
				}
				flushed := query[string](t, old.URL("shop"), "SELECT pg_current_wal_flush_lsn()::text")
				must(t, standby.WaitReplayed(t.Context(), flushed))
			},
			promote: func() { must(t, standby.Promote(t.Context())) },
			kill:    func() { must(t, standby.Kill()) },
			start:   func() { must(t, standby.Start(t.Context())) },
			url:     standby.URL("shop"),
			exec:    func(sql string) { execute(t, standby.URL("shop"), sql) },
			takeOver: func() {
				must(t, old.Kill())
				primary.Store(standby)
				reader.Store(&pgClient{url: standby.URL("shop")})
			},
		}
	}
	return l
}

func newMySQLFailoverDB(t *testing.T, flavour string) *failoverDB {
	var primary atomic.Pointer[devstack.MySQL]
	primary.Store(startDedicatedMySQL(t, flavour, nil))
	executeMySQL(t, primary.Load(), "", "CREATE DATABASE shop")
	address := virtualAddress(t, func() string { return primary.Load().Addr() })
	url := strings.Replace(primary.Load().URL(""), primary.Load().Addr(), address, 1)

	l := &failoverDB{sourceDB: &sourceDB{
		name: "shop", schema: "shop",
		pipeline: func(rules string) string { return mysqlPipelineAt("shop", flavour, url, rules) },
		exec:     func(sql string) { executeMySQL(t, primary.Load(), "shop", sql) },
		rows: func(ctx context.Context, sql string) (map[int64]string, error) {
			return mysqlRows(primary.Load(), "shop")(ctx, sql)
		},
		loseUnread: func() { purgeBinlog(t, primary.Load()) },
	}}
	l.awaitDrained = func(s *sandbox) { awaitDrainedMySQL(t, s, primary.Load()) }

	l.standby = func() *standbyServer {
		old := primary.Load()
		replica, err := old.StartReplica(t.Context(), devstack.MySQLConfig{})
		must(t, err)
		t.Cleanup(func() { noError(t, replica.Close()) })

		return &standbyServer{
			catchUp: func() {
				executed, err := old.ExecutedGTIDs(t.Context())
				must(t, err)
				must(t, replica.WaitForGTIDs(t.Context(), executed))
			},
			promote: func() { must(t, replica.Promote(t.Context())) },
			kill:    func() { must(t, replica.Kill()) },
			start: func() {
				must(t, replica.Start(t.Context()))
				executeMySQL(t, replica, "shop", "START REPLICA")
			},
			takeOver: func() {
				must(t, old.Kill())
				primary.Store(replica)
			},
			url:  replica.URL(""),
			exec: func(sql string) { executeMySQL(t, replica, "shop", sql) },
		}
	}
	return l
}

// sandbox returns a sandbox whose node repairs gaps automatically. Tables go to the topics
// "<topic>-<table>".
func (d *failoverDB) sandbox(t *testing.T, f buildVariant, topic, more string) *sandbox {
	rule := fmt.Sprintf("- {match: %s.*, topic: '%s-{table}', delay: 0%s}", d.schema, topic, more)
	return newSandbox(t, f, kafkaSection(devtest.Kafka(t).Brokers(), 1), withBackfill(d.pipeline(rule)))
}
