package e2e_test

import (
	"context"
	"fmt"
	"net"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/kafkasync/kafkasync/internal/devstack"
	"github.com/kafkasync/kafkasync/internal/devstack/devtest"
)

// lineage is a database whose primary can be replaced again and again. The pipeline knows one address, which leads to the present primary.
type lineage struct {
	*origin

	standby func() *heir // starts a standby of the present primary
}

// heir is a standby.
type heir struct {
	catchUp func() // waits until it has all that the primary has; on Postgres 17 and later, the slot too
	promote func() // lets it take writes, and receive nothing more
	succeed func() // kills the primary, and lets the address lead to this server
}

// onEachDatabase runs a test on Postgres of a version, on MySQL and on MariaDB, at the same time.
func onEachDatabase(t *testing.T, version string, test func(t *testing.T, flavour string, l *lineage)) {
	for _, flavour := range []string{"postgres", "mysql", "mariadb"} {
		t.Run(flavour, func(t *testing.T) {
			t.Parallel()
			if flavour == "postgres" {
				test(t, flavour, postgresLineage(t, version))
			} else {
				test(t, flavour, mysqlLineage(t, flavour))
			}
		})
	}
}

// movable returns an address that leads to the server that primary names.
func movable(t *testing.T, primary func() string) string {
	address := devtest.Address(t)
	newLines(t).front(t, front{address: address, moved: primary, to: toDatabase, from: func(*net.TCPConn) string { return "" }})
	return address
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func postgresLineage(t *testing.T, version string) *lineage {
	devtest.Need(t, devstack.PostgresVersion(version))
	first, err := devstack.StartPostgres(t.Context(), devstack.PostgresConfig{Version: version, Settings: map[string]string{"fsync": "off", "max_connections": "50"}})
	must(t, err)
	t.Cleanup(func() { closed(t, first.Close()) })
	must(t, first.CreateDatabase(t.Context(), "shop"))
	var primary atomic.Pointer[devstack.Postgres]
	var reader atomic.Pointer[postgres] // a new one for each primary: its connection would fail once more after a failover
	primary.Store(first)
	reader.Store(&postgres{url: first.URL("shop")})
	url := "postgres://postgres@" + movable(t, func() string { return primary.Load().Addr() }) + "/shop"
	l := &lineage{origin: &origin{
		name: "shop", schema: "public",
		rows:     func(ctx context.Context, sql string) (map[int64]string, error) { return reader.Load().rows(ctx, sql) },
		pipeline: func(rules string) string { return pipelineText("shop", url, rules) },
		exec:     func(sql string) { execute(t, primary.Load().URL("shop"), sql) },
	}}
	l.standby = func() *heir {
		old := primary.Load()
		standby, err := old.Standby(t.Context(), devstack.PostgresConfig{})
		must(t, err)
		t.Cleanup(func() { closed(t, standby.Close()) })
		return &heir{
			catchUp: func() {
				if version >= "17" {
					// Else the log that is published could be ahead of what the new primary has.
					execute(t, old.URL("shop"), fmt.Sprintf("ALTER SYSTEM SET synchronized_standby_slots = '%s'", standby.StandbySlot()), "SELECT pg_reload_conf()")
					must(t, standby.WaitSlot(t.Context(), "kafkasync_shop", "0/0"))
				}
				must(t, standby.WaitReplayed(t.Context(), query[string](t, old.URL("shop"), "SELECT pg_current_wal_flush_lsn()::text")))
			},
			promote: func() { must(t, standby.Promote(t.Context())) },
			succeed: func() {
				must(t, old.Kill())
				primary.Store(standby)
				reader.Store(&postgres{url: standby.URL("shop")})
			},
		}
	}
	return l
}

func mysqlLineage(t *testing.T, flavour string) *lineage {
	var primary atomic.Pointer[devstack.MySQL]
	primary.Store(ownMySQL(t, flavour, nil))
	executeMySQL(t, primary.Load(), "", "CREATE DATABASE shop")
	url := strings.Replace(primary.Load().URL(""), primary.Load().Addr(), movable(t, func() string { return primary.Load().Addr() }), 1)
	l := &lineage{origin: &origin{
		name: "shop", schema: "shop",
		pipeline: func(rules string) string { return mysqlPipelineAt("shop", flavour, url, rules) },
		exec:     func(sql string) { executeMySQL(t, primary.Load(), "shop", sql) },
		rows: func(ctx context.Context, sql string) (map[int64]string, error) {
			return mysqlRows(primary.Load(), "shop")(ctx, sql)
		},
		lose: func() { purge(t, primary.Load()) },
	}}
	l.standby = func() *heir {
		old := primary.Load()
		replica, err := old.Replica(t.Context(), devstack.MySQLConfig{})
		must(t, err)
		t.Cleanup(func() { closed(t, replica.Close()) })
		return &heir{
			catchUp: func() {
				executed, err := old.Executed(t.Context())
				must(t, err)
				must(t, replica.WaitExecuted(t.Context(), executed))
			},
			promote: func() { must(t, replica.Promote(t.Context())) },
			succeed: func() { must(t, old.Kill()); primary.Store(replica) },
		}
	}
	return l
}

// site returns the site of a node that closes gaps by itself. The topic of each table is topic, a dash and its name.
func (l *lineage) site(t *testing.T, f flavour, topic, more string) *site {
	rule := fmt.Sprintf("- {match: %s.*, topic: '%s-{table}', delay: 0%s}", l.schema, topic, more)
	return newSite(t, f, fmt.Sprintf("brokers: [%s]\ntopics: {partitions: 1}", devtest.Kafka(t).Brokers()),
		strings.Replace(l.pipeline(rule), "backfill: off", "backfill: all", 1))
}
