package e2e_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/devstack/devtest"
)

func TestInitWritesAMappingAndCheckTellsWhereUTCMatters(t *testing.T) {
	t.Parallel()
	url := devtest.Database(t)
	execute(t, url, "CREATE TABLE logs (id bigint PRIMARY KEY, cost numeric, seen timestamptz)", "INSERT INTO logs VALUES (1, 10, '2026-03-02 12:00Z')",
		"DO $$ BEGIN EXECUTE format('ALTER DATABASE %I SET TimeZone = ''UTC-1''', current_database()); END $$")
	s := &site{binary: binary(t, raced), dir: t.TempDir()}
	s.file = filepath.Join(s.dir, "kafkasync.yaml")
	if err := os.WriteFile(filepath.Join(s.dir, "logs.sql"), []byte("SELECT id, cost, seen::date AS day FROM logs"), 0o600); err != nil {
		t.Fatal(err)
	}
	said := s.succeeds(t, "init", "--store", "opensearch="+devtest.OpenSearch(t).URL(), "--table", "logs", "--query", "logs.sql",
		"--database", url, "--brokers", devtest.Kafka(t).Brokers(), "--listen", devtest.Address(t))
	read := func(name string) string {
		text, err := os.ReadFile(filepath.Join(s.dir, name))
		if err != nil {
			t.Fatalf("%v after\n%s", err, said)
		}
		return string(text)
	}
	if problems := strings.TrimSpace(strings.Join([]string{
		contains("what init says", said, "search_logs.json: the mapping"),
		contains("the config file", read("kafkasync.yaml"), "index: search_logs\n      settings: "),
		contains("the settings file", read("search_logs.json"), `"cost": {"type": "double"}`, `"day": {"type": "date"}`),
		contains("what check says", s.succeeds(t, "check"), "accepts the document 1", "its query depends on TimeZone", `changes the field "day"`),
	}, "\n")); problems != "" {
		t.Error(problems)
	}
}
