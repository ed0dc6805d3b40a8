package e2e_test

import (
	"context"
	"fmt"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// defaultServer is a server with the replication settings that it is shipped with.
type defaultServer struct {
	unprivileged

	restart func(settings map[string]string) // adds the settings to the option file
}

func defaultPostgres(t *testing.T) defaultServer {
	t.Helper()
	devtest.InstallComponents(t, devstack.ComponentPostgres)
	server, err := devstack.StartPostgres(t.Context(),
		devstack.PostgresConfig{Settings: map[string]string{"wal_level": "replica"}})
	must(t, err)
	t.Cleanup(func() { must(t, server.Close()) })

	url := server.URL("postgres")
	execute(t, url, "CREATE ROLE newcomer LOGIN")
	return defaultServer{
		unprivileged{strings.Replace(url, "//postgres@", "//newcomer@", 1), func(sql string) { execute(t, url, sql) }},
		func(map[string]string) { must(t, server.Restart(t.Context(), devstack.Fast)) },
	}
}

func defaultMySQL(
	t *testing.T, start func(context.Context, devstack.MySQLConfig) (*devstack.MySQL, error),
	settings map[string]string,
) defaultServer {
	t.Helper()
	server, err := start(t.Context(), devstack.MySQLConfig{Settings: settings})
	must(t, err)
	t.Cleanup(func() { must(t, server.Close()) })

	return defaultServer{unprivilegedOnMySQL(t, server), func(added map[string]string) {
		for name, value := range added {
			delete(settings, "skip_"+name)
			settings[name] = value
		}
		must(t, server.Restart(t.Context()))
	}}
}

func TestInit_FirstAdviceSufficesOnDefaultServer(t *testing.T) {
	tier.Set(t, tier.Delivery)
	t.Parallel()

	for name, tt := range map[string]struct {
		open func(*testing.T) defaultServer
		next string
	}{
		"postgres": {defaultPostgres, "then restart Postgres"},
		"mysql": {func(t *testing.T) defaultServer {
			devtest.InstallComponents(t, devstack.ComponentMySQL)
			return defaultMySQL(t, devstack.StartMySQL,
				map[string]string{"binlog_row_metadata": "MINIMAL", "gtid_mode": "OFF"})
		}, "REPLICATION CLIENT"},
		"mariadb": {func(t *testing.T) defaultServer {
			devtest.InstallComponents(t, devstack.ComponentMariaDB)
			return defaultMySQL(t, devstack.StartMariaDB, map[string]string{
				"skip_log_bin":        "1",
				"binlog_format":       "MIXED",
				"binlog_row_metadata": "NO_LOG",
			})
		}, "Required: fix M03"},
	} {
		t.Run(name, func(t *testing.T) {
			db := tt.open(t)
			db.exec(storeSchema)
			db.exec(insertTeapot)
			s := newInitSandbox(t, binary(t, raceBuild))
			receiver := newInitReceiver(t)

			output := s.mustRun(t, "init", "--store", "http="+receiver.url, "--table",
				"products", "--query", "products.sql",
				"--database", db.url, "--brokers", "embedded", "--listen", s.http)
			if _, next, _ := strings.Cut(output, "\nNext:"); !strings.Contains(next, tt.next) {
				t.Errorf("got\n%s\nwant %q among the next steps", output, tt.next)
			}

			required, _, _ := strings.Cut(output, "  Optional:")
			if name == "postgres" {
				checkContains(t, "the required statements", required, "\n    ALTER SYSTEM SET max_slot_wal_keep_size")
			}
			statement := regexp.MustCompile(`(?m)^    ([A-Z].*;)( --.*)?$`)
			for _, m := range statement.FindAllStringSubmatch(required, -1) {
				db.exec(m[1])
			}

			setting := regexp.MustCompile(`(?:add|and|,) (\w+)=(\w+)`)
			settings := map[string]string{}
			for _, m := range setting.FindAllStringSubmatch(oneLine(output), -1) {
				settings[m[1]] = m[2]
			}
			db.restart(settings)

			s.mustRun(t, "check")
			s.start(t)
			receiver.await(t, s, "teapot in kitchen by 1 for 5")
			db.exec("INSERT INTO variants VALUES (2, 1, 2)")
			receiver.await(t, s, "teapot in kitchen by 1 for 7")
		})
	}
}

// initReceiver is the target of a store named products.
type initReceiver struct {
	app *httpReceiver
	url string
}

func newInitReceiver(t *testing.T) initReceiver {
	t.Helper()
	app := &httpReceiver{docs: map[string]map[string]any{}, versions: map[string]int64{}}
	server := httptest.NewServer(app)
	t.Cleanup(server.Close)
	return initReceiver{app, server.URL}
}

// await waits for the store, and checks its documents.
func (r initReceiver) await(t *testing.T, s *sandbox, want string) {
	t.Helper()
	s.awaitFollowing(t)
	s.mustRun(t, "store", "wait", "products")

	r.app.mu.Lock()
	defer r.app.mu.Unlock()
	if problem := missingText("the documents", fmt.Sprint(r.app.docs), want); problem != "" {
		t.Fatal(problem)
	}
}

func TestQueryFile_MoveStartsNoReindexAndEditNeedsReload(t *testing.T) {
	tier.Set(t, tier.Delivery)
	t.Parallel()

	url := devtest.Database(t)
	execute(t, url, storeSchema, insertTeapot)
	s := newInitSandbox(t, binary(t, raceBuild))
	receiver := newInitReceiver(t)
	s.mustRun(t, "init", "--store", "http="+receiver.url, "--table", "products", "--query", "products.sql",
		"--database", url, "--brokers", "embedded", "--listen", s.http)

	// The node and the commands have another working directory than init.
	file := filepath.Join(s.dir, "products.sql")
	withFile := s.text(t)
	s.dir = t.TempDir()

	const block = "      SELECT id,\n        name\n      FROM products\n"
	s.write(t, strings.Replace(withFile, "query_file: "+file+"\n", "query: |\n"+block, 1))
	s.start(t)
	receiver.await(t, s, "name:teapot")

	generation := func() string {
		status, err := s.fullStatus(t.Context())
		must(t, err)
		return status.Stores[0].Generation
	}
	explain := func(wantNote bool) {
		t.Helper()
		_, note, _ := s.command(t, "store", "explain", "products", "1")
		if got := strings.Contains(note, file+" differs from the running query"); got != wantNote {
			t.Errorf("got %q from store explain, want a note on the query: %t", note, wantNote)
		}
	}
	first := generation()

	must(t, os.WriteFile(file, []byte("\ufeff"+strings.ReplaceAll(block, "\n", "\r\n")), 0o600))
	s.write(t, withFile)
	explain(false)
	s.mustRun(t, "reload")
	execute(t, url, "UPDATE products SET name = 'kettle'")
	receiver.await(t, s, "name:kettle")
	if got := generation(); got != first {
		t.Errorf("got the generation %s after moving the query, want %s", got, first)
	}

	must(t, os.WriteFile(file, []byte("SELECT id, upper(name) AS shout FROM products"), 0o600))
	explain(true)
	s.mustRun(t, "reload")
	s.awaitNewGeneration(t, first)
	receiver.await(t, s, "shout:KETTLE")
	explain(false)
}
