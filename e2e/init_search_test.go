package e2e_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

func TestInitAndCheck_WriteIndexMappingAndAskForTimeZone(t *testing.T) {
	tier.Set(t, tier.Delivery)
	t.Parallel()

	url := devtest.Database(t)
	execute(t, url, "CREATE TABLE logs (id bigint PRIMARY KEY, cost numeric, seen timestamptz)",
		"INSERT INTO logs VALUES (1, 10, '2026-03-02 12:00Z')",
		"DO $$ BEGIN EXECUTE format('ALTER DATABASE %I SET TimeZone = ''UTC-1''', current_database()); END $$")

	s := &sandbox{binary: binary(t, raceBuild), dir: t.TempDir()}
	s.file = filepath.Join(s.dir, "kafkasync.yaml")
	err := os.WriteFile(filepath.Join(s.dir, "logs.sql"), []byte("SELECT id, cost, seen::date AS day FROM logs"), 0o600)
	if err != nil {
		t.Fatal(err)
	}

	output := s.mustRun(t, "init", "--store", "opensearch="+devtest.OpenSearch(t).URL(),
		"--table", "logs", "--query", "logs.sql",
		"--database", url, "--brokers", devtest.Kafka(t).Brokers(), "--listen", devtest.FreeAddress(t))

	read := func(name string) string {
		text, err := os.ReadFile(filepath.Join(s.dir, name))
		if err != nil {
			t.Fatalf("%v after\n%s", err, output)
		}
		return string(text)
	}
	checkContains(t, "the output of init", output, "search_logs.json: the index mapping")
	checkContains(t, "the config file", read("kafkasync.yaml"), "index: search_logs\n      settings: ", "separator: _")
	if settings := read("search_logs.json"); strings.Contains(settings, `"type"`) {
		t.Errorf("got the settings file %s, want no type pinned", settings)
	}

	output, _, code := s.command(t, "check")
	checkContains(t, "the output of check", output, "the database's time zone is UTC-1", "the column seen", "time_zone: UTC")
	if code != 1 {
		t.Errorf("got exit status %d before the time zone is confirmed, want 1", code)
	}

	s.write(t, strings.Replace(read("kafkasync.yaml"), "    opensearch:", "    time_zone: UTC\n    opensearch:", 1))
	checkContains(t, "the output of check", s.mustRun(t, "check"), "accepts the sample document 1")
}

// checkInitAndRun checks that init and run of an installed binary produce an index over three
// tables, on each database and with the embedded broker.
func checkInitAndRun(t *testing.T, program string) {
	t.Helper()
	onMySQL := func(t *testing.T, server *devstack.MySQL) (string, func(string)) {
		name := devtest.DatabaseOnMySQL(t, server)
		user := fmt.Sprint("newcomer", os.Getpid(), "_", lastID.Add(1))
		executeMySQL(t, server, "",
			fmt.Sprintf("CREATE USER %s; GRANT REPLICATION SLAVE, REPLICATION CLIENT, SELECT ON *.* TO %[1]s", user))
		return fmt.Sprintf("mysql://%s@%s/%s", user, server.Addr(), name), func(sql string) {
			executeMySQL(t, server, name, sql)
		}
	}

	for name, start := range map[string]func(*testing.T) (url string, exec func(string)){
		"postgres": func(t *testing.T) (string, func(string)) {
			url := devtest.Database(t)
			return url, func(sql string) { execute(t, url, sql) }
		},
		"mysql":   func(t *testing.T) (string, func(string)) { return onMySQL(t, devtest.MySQL(t)) },
		"mariadb": func(t *testing.T) (string, func(string)) { return onMySQL(t, devtest.MariaDB(t)) },
	} {
		t.Run(name, func(t *testing.T) {
			url, exec := start(t)
			exec(storeSchema)
			exec(insertTeapot)
			s := newInitSandbox(t, program)
			search := searchIndex{devtest.OpenSearch(t).URL(), strings.ToLower(devtest.Topic(t))}

			s.mustRun(t, "init", "--store", "opensearch="+search.url, "--index", search.alias,
				"--table", "products", "--query", "products.sql",
				"--database", url, "--brokers", "embedded", "--listen", s.http)
			s.start(t)

			awaitIndexed := func(want string) {
				eventually(t, 2*time.Minute, func() string {
					docs, err := search.all(t.Context())
					return missingText("the index", fmt.Sprint(docs, err), want)
				})
			}
			awaitIndexed("teapot in kitchen by 1 for 5")
			exec("INSERT INTO variants VALUES (2, 1, 2); UPDATE categories SET name = 'garden'")
			awaitIndexed("teapot in garden by 1 for 7")
		})
	}
}
