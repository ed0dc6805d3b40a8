package mysql_test

import (
	"context"
	"log/slog"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-mysql-org/go-mysql/client"
	gomysql "github.com/go-mysql-org/go-mysql/mysql"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

// database is a database private to one test.
type database struct {
	server *devstack.MySQL
	name   string
	conn   *client.Conn
}

// nextID gives each reader its own server_id, because readers that share one disconnect each other.
var nextID atomic.Uint32

func newDatabase(t *testing.T, server *devstack.MySQL, schema ...string) *database {
	t.Helper()
	db := &database{server: server, name: devtest.DatabaseOnMySQL(t, server)}
	db.connect(t)
	db.run(t, schema...)
	return db
}

func (db *database) connect(t *testing.T) {
	t.Helper()
	conn, err := db.server.Connect(t.Context(), db.name)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	db.conn = conn
}

func (db *database) run(t *testing.T, statements ...string) {
	t.Helper()
	for _, statement := range statements {
		_, err := db.conn.ExecuteMultiple(statement, func(_ *gomysql.Result, err error) {
			if err != nil {
				t.Fatalf("%.200s: %v", statement, err)
			}
		})
		if err != nil {
			t.Fatalf("%.200s: %v", statement, err)
		}
	}
}

func (db *database) config() mysql.Config {
	return mysql.Config{Flavour: db.server.Flavour(), URL: db.server.URL(""), ServerID: 9000 + nextID.Add(1)}
}

func (db *database) newSource(t *testing.T, selector source.Selector) *mysql.Source {
	t.Helper()
	return newSource(t, db.config(), selector)
}

func newSource(t *testing.T, cfg mysql.Config, selector source.Selector) *mysql.Source {
	t.Helper()
	s, err := mysql.New(cfg, mysql.Options{
		Pipeline: "shop", Application: "kafkasync test", Selector: selector, Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}
	s.SetPatience(0) // in these tests, a server never catches up
	return s
}

// prefix returns the prefix of the database's table names.
func (db *database) prefix() string { return db.name + "." }

// suiteSelector selects the tables of the conformance suite.
func (db *database) suiteSelector() sourcetest.Selector {
	return sourcetest.Selector{Prefix: db.prefix()}
}

func (db *database) Source(t *testing.T) source.Source       { return db.newSource(t, db.suiteSelector()) }
func (db *database) Exec(t *testing.T, tx sourcetest.Tx)     { db.transact(t, tx, "COMMIT") }
func (db *database) Rollback(t *testing.T, tx sourcetest.Tx) { db.transact(t, tx, "ROLLBACK") }

func (db *database) transact(t *testing.T, tx sourcetest.Tx, end string) {
	t.Helper()
	db.run(t, "BEGIN")
	for _, step := range tx {
		db.run(t, step.SQL())
	}
	db.run(t, end)
}

// passwordPlugin returns the default authentication plugin of a server's flavour.
func passwordPlugin(server *devstack.MySQL) string {
	if server.Flavour() == mysql.MariaDB {
		return "mysql_native_password"
	}
	return "caching_sha2_password"
}

// flavours are the shared servers, one for each flavour.
var flavours = map[string]func(testing.TB) *devstack.MySQL{"MySQL": devtest.MySQL, "MariaDB": devtest.MariaDB}

// onSharedServers runs a test on both flavours in parallel.
func onSharedServers(t *testing.T, test func(t *testing.T, server *devstack.MySQL)) {
	t.Helper()
	onEachFlavour(t, test, func(t *testing.T, flavour string) *devstack.MySQL { return flavours[flavour](t) })
}

// onEachFlavour runs a test in parallel on the server of each flavour.
func onEachFlavour(
	t *testing.T, test func(*testing.T, *devstack.MySQL), server func(t *testing.T, flavour string) *devstack.MySQL,
) {
	t.Helper()
	for flavour := range flavours {
		t.Run(flavour, func(t *testing.T) {
			t.Parallel()
			test(t, server(t, flavour))
		})
	}
}

// startServer starts a server that the test stops, restarts and configures.
func startServer(t *testing.T, flavour string, settings map[string]string) *devstack.MySQL {
	t.Helper()
	return startServerWith(t, flavour, devstack.MySQLConfig{Settings: settings})
}

func startServerWith(t *testing.T, flavour string, cfg devstack.MySQLConfig) *devstack.MySQL {
	t.Helper()
	devtest.InstallComponents(t, devstack.Component(strings.ToLower(flavour)))

	start := devstack.StartMySQL
	if flavour == "MariaDB" {
		start = devstack.StartMariaDB
	}

	m, err := start(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := m.Close(); err != nil {
			t.Error(err)
		}
	})
	return m
}

// onPrivateServers is like onSharedServers, on servers that the test stops, restarts and
// configures.
func onPrivateServers(t *testing.T, settings map[string]string, test func(t *testing.T, server *devstack.MySQL)) {
	t.Helper()
	onEachFlavour(t, test, func(t *testing.T, flavour string) *devstack.MySQL { return startServer(t, flavour, settings) })
}

func TestSourceInterfaceConformance_MySQL(t *testing.T) {
	tier.Set(t, tier.Smoke)
	runConformanceSuite(t, devtest.MySQL(t))
}

func TestSourceInterfaceConformance_MariaDB(t *testing.T) {
	tier.Set(t, tier.Smoke)
	runConformanceSuite(t, devtest.MariaDB(t))
}

func TestSourceInterfaceConformance_Galera(t *testing.T) {
	tier.Set(t, tier.MySQL)
	t.Parallel()
	runConformanceSuite(t,
		startServer(t, "MariaDB", map[string]string{"wsrep_on": "ON", "wsrep_gtid_mode": "ON", "wsrep_gtid_domain_id": "7"}))
}

func TestSourceInterfaceConformance_MySQLWithoutGTIDs(t *testing.T) {
	tier.Set(t, tier.MySQL)
	t.Parallel()
	runConformanceSuite(t,
		startServer(t, "MySQL", map[string]string{"gtid_mode": "OFF", "enforce_gtid_consistency": "OFF"}))
}

// runConformanceSuite runs the tests that all sources share. Each of their databases has a unique
// name, which the harness must know before the database exists.
func runConformanceSuite(t *testing.T, server *devstack.MySQL) {
	t.Helper()
	name := "conform_" + strconv.Itoa(int(nextID.Add(1)))
	sourcetest.Run(t, sourcetest.Harness{
		New: func(t *testing.T) sourcetest.Database {
			if err := server.CreateDatabase(t.Context(), name); err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() {
				ctx, cancel := context.WithTimeout(context.WithoutCancel(t.Context()), time.Minute)
				defer cancel()
				if err := server.DropDatabase(ctx, name); err != nil {
					t.Error(err)
				}
			})

			db := &database{server: server, name: name}
			db.connect(t)
			db.run(t, sourcetest.CreateTableStatements()...)
			return db
		},
		Prefix:     name + ".",
		MaxChanges: source.MaxBatchChanges,
		IdleWithin: 30 * time.Second,
		Ahead:      isAhead,
	})
}
