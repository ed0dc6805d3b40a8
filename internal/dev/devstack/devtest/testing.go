// Package devtest gives tests access to the real servers of package devstack. Each test process has
// one server of each kind and version. The first test that needs a server starts it, and the server
// stops with the process. Under `make test`, processes also share the servers of a
// devstack.SharedServers.
//
// Tests do not interfere, because each gets its own databases and topics. A test must declare
// its tier before it asks for a server.
package devtest

import (
	"context"
	"errors"
	"fmt"
	"os"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// sharedServer is a server that the tests of this process share. A failed start is not retried,
// because each test would otherwise wait for another failing attempt.
type sharedServer[S interface{ Close() error }] struct {
	once   sync.Once
	server S
	err    error
	up     bool
}

func (s *sharedServer[S]) getOrStart(t testing.TB, start func(context.Context) (S, error), need ...devstack.Component) S {
	t.Helper()
	tier.Require(t)

	s.once.Do(func() {
		// The server must outlive the test that starts it.
		ctx, cancel := context.WithTimeout(context.WithoutCancel(t.Context()), 10*time.Minute)
		defer cancel()

		s.err = devstack.Install(ctx, os.Stderr, need...)
		if s.err == nil {
			s.server, s.err = start(devstack.WithPermit(ctx))
		}
		s.up = s.err == nil
	})

	if s.err != nil {
		t.Fatal(s.err)
	}
	panicIfTestHangs(t)
	return s.server
}

func (s *sharedServer[S]) close() error {
	if !s.up {
		return nil
	}
	return s.server.Close()
}

//nolint:gochecknoglobals // one server per test process is what this package is for
var (
	postgres sync.Map // by version: *sharedServer[*devstack.Postgres]
	mysql    sharedServer[*devstack.MySQL]
	mariadb  sharedServer[*devstack.MySQL]
	kafka    sharedServer[*devstack.Kafka]
	search   sharedServer[*devstack.OpenSearch]
	redis    sharedServer[*devstack.Redis]
	registry sharedServer[*devstack.Registry]
	serial   atomic.Int64
)

// DefaultPostgresVersion returns the tests' default Postgres version, in the form of
// devstack.PostgresConfig.Version.
func DefaultPostgresVersion() string { return devstack.SelectedPostgresVersion() }

// Main runs the tests of a package, stops the servers that they started, and then calls the
// functions in cleanups:
//
//	func TestMain(m *testing.M) { devtest.Main(m) }
//
// If a package does not use Main, background cleanup processes stop the servers after the test
// process has exited.
func Main(m *testing.M, cleanups ...func() error) {
	code := m.Run()

	servers := []func() error{closePostgres, mysql.close, mariadb.close, kafka.close, search.close, redis.close, registry.close}
	for _, stop := range append(servers, cleanups...) {
		if err := stop(); err != nil {
			fmt.Fprintln(os.Stderr, err)
			code = max(code, 1)
		}
	}
	os.Exit(code)
}

// InstallComponents installs components for a test that starts its own servers. It starts no shared
// server.
func InstallComponents(t testing.TB, components ...devstack.Component) {
	t.Helper()
	for _, c := range components {
		tier.Claim(t, string(c))
	}

	if err := devstack.Install(t.Context(), os.Stderr, components...); err != nil {
		t.Fatal(err)
	}
	panicIfTestHangs(t)
}

// Postgres returns the Postgres server that all tests of this process share. A test that stops or
// configures its server must start its own with devstack.StartPostgres.
func Postgres(t testing.TB) *devstack.Postgres {
	t.Helper()
	return SharedPostgresOfVersion(t, DefaultPostgresVersion())
}

// SharedPostgresOfVersion returns the Postgres server of the given version that all tests of this
// process share. See devstack.PostgresConfig.Version for the values.
func SharedPostgresOfVersion(t testing.TB, version string) *devstack.Postgres {
	t.Helper()
	if version != DefaultPostgresVersion() {
		tier.Claim(t, string(devstack.PostgresComponent(version)))
	}

	one, _ := postgres.LoadOrStore(version, new(sharedServer[*devstack.Postgres]))
	return one.(*sharedServer[*devstack.Postgres]).getOrStart(t, func(ctx context.Context) (*devstack.Postgres, error) {
		// Without fsync, tests are faster, and data is lost only if the machine itself crashes.
		return devstack.StartPostgres(ctx, devstack.PostgresConfig{Version: version, Settings: map[string]string{
			"fsync": "off",
			// All tests of a package share the server, and tests that kill their clients leave
			// connections behind.
			"max_connections": "400",
		}})
	}, devstack.PostgresComponent(version))
}

func closePostgres() error {
	var errs []error
	postgres.Range(func(_, one any) bool {
		errs = append(errs, one.(*sharedServer[*devstack.Postgres]).close())
		return true
	})
	return errors.Join(errs...)
}

// MySQL returns the MySQL server that all tests of this process share. A test that stops or
// configures its server, or purges its binlog, must start its own with devstack.StartMySQL.
func MySQL(t testing.TB) *devstack.MySQL {
	t.Helper()
	return mysql.getOrStart(t, func(ctx context.Context) (*devstack.MySQL, error) {
		return devstack.StartMySQL(ctx, devstack.MySQLConfig{})
	}, devstack.ComponentMySQL)
}

// MariaDB returns the MariaDB server that all tests of this process share. A test that stops or
// configures its server, or purges its binlog, must start its own with devstack.StartMariaDB.
func MariaDB(t testing.TB) *devstack.MySQL {
	t.Helper()
	return mariadb.getOrStart(t, func(ctx context.Context) (*devstack.MySQL, error) {
		return devstack.StartMariaDB(ctx, devstack.MySQLConfig{})
	}, devstack.ComponentMariaDB)
}

// Kafka returns the shared Kafka broker, which creates a topic when a record is written to it. A
// test that stops its broker must start its own with devstack.StartKafka.
func Kafka(t testing.TB) *devstack.Kafka {
	t.Helper()
	return kafka.getOrStart(t, devstack.SharedKafka, devstack.ComponentKafka)
}

// elasticsearchVariable is the environment variable that replaces OpenSearch with a version of
// Elasticsearch: "7.17", "8.15", "9.1" or "9.2".
const elasticsearchVariable = "DEVTEST_ELASTICSEARCH"

// OpenSearch returns the shared OpenSearch server, or Elasticsearch if DEVTEST_ELASTICSEARCH names
// a version.
func OpenSearch(t testing.TB) *devstack.OpenSearch {
	t.Helper()
	if version := os.Getenv(elasticsearchVariable); version != "" {
		return search.getOrStart(t, func(ctx context.Context) (*devstack.OpenSearch, error) {
			return devstack.StartElasticsearch(ctx, version)
		}, devstack.ElasticsearchComponent(version))
	}
	return search.getOrStart(t, devstack.SharedOpenSearch, devstack.ComponentOpenSearch)
}

// Registry returns the shared schema registry. Each test must use its own subjects, for example by
// prefixing them with Topic.
func Registry(t testing.TB) *devstack.Registry {
	t.Helper()
	tier.Claim(t, string(devstack.ComponentRegistry))
	return registry.getOrStart(t, devstack.SharedRegistry, devstack.ComponentRegistry)
}

// Redis returns the shared Redis server. Each test must use its own keys, for example by prefixing
// them with Topic. A test that stops, configures or flushes its server must use
// StartDedicatedRedis.
func Redis(t testing.TB) *devstack.Redis {
	t.Helper()
	return redis.getOrStart(t, func(ctx context.Context) (*devstack.Redis, error) {
		return devstack.StartRedis(ctx, devstack.RedisConfig{})
	}, devstack.ComponentRedis)
}

// StartDedicatedRedis starts a Redis that ends with the test.
func StartDedicatedRedis(t testing.TB, cfg devstack.RedisConfig) *devstack.Redis {
	t.Helper()
	tier.Claim(t, string(devstack.ComponentRedis))

	var own sharedServer[*devstack.Redis]
	t.Cleanup(func() {
		if err := own.close(); err != nil {
			t.Error(err)
		}
	})

	return own.getOrStart(t, func(ctx context.Context) (*devstack.Redis, error) {
		return devstack.StartRedis(ctx, cfg)
	}, devstack.ComponentRedis)
}

// Database creates a database on the shared Postgres server and returns its URL. After the test,
// the database and its replication slots are dropped, even if clients are still connected.
func Database(t testing.TB) string {
	t.Helper()
	return DatabaseOnPostgres(t, Postgres(t))
}

// DatabaseOnPostgres is like Database, but uses the given server, which must outlive the test.
func DatabaseOnPostgres(t testing.TB, server *devstack.Postgres) string {
	t.Helper()
	return server.URL(createTestDatabase(t, server))
}

// DatabaseOnMySQL creates a database for the test on a MySQL or MariaDB server, which must outlive
// the test. It returns the name, not a URL, because one binlog covers all databases of a server.
// After the test the database is dropped, even if there are connections to it.
func DatabaseOnMySQL(t testing.TB, server *devstack.MySQL) string {
	t.Helper()
	return createTestDatabase(t, server)
}

// createTestDatabase creates a database that is dropped after the test.
func createTestDatabase(t testing.TB, server interface {
	CreateDatabase(ctx context.Context, name string) error
	DropDatabase(ctx context.Context, name string) error
},
) string {
	t.Helper()

	name := fmt.Sprintf("t%d_%.40s", serial.Add(1), sanitizedTestName(t))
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
	return name
}

// Topic returns a name for a topic, or a prefix for several, that no other test uses,
// in any process. It does not create the topic.
func Topic(t testing.TB) string {
	t.Helper()
	return fmt.Sprintf("t%d-%.90s-%d", serial.Add(1), strings.ReplaceAll(sanitizedTestName(t), "_", "-"), os.Getpid())
}

// FreeAddress returns an unused loopback address that no other test gets, in any process.
func FreeAddress(t testing.TB) string {
	t.Helper()
	address, err := devstack.FreeAddress(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return address
}

// sanitizedTestName returns the test's name in lower case, with an underscore for everything but
// letters and digits.
func sanitizedTestName(t testing.TB) string {
	return regexp.MustCompile(`[^a-z0-9]+`).ReplaceAllString(strings.ToLower(t.Name()), "_")
}
