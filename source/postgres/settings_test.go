package postgres

import (
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source/postgres/internal/pgtest"
	"github.com/kafkasync/kafkasync/source/postgres/server"
)

func TestConnect_OverridesDefaultsThatChangeResults(t *testing.T) {
	tier.Set(t, tier.Integration)
	url := devtest.Database(t)
	admin := pgtest.ConnectTo(t, url)

	settings := []string{
		"array_nulls = off", "quote_all_identifiers = on",
		"default_transaction_isolation = serializable", "gin_fuzzy_search_limit = 1",
	}
	if devtest.DefaultPostgresVersion() < "19" { // which refuses this value
		settings = append(settings, "standard_conforming_strings = off")
	}
	for _, setting := range settings {
		pgtest.Exec(t, admin, "ALTER DATABASE "+admin.Config().Database+" SET "+setting)
	}

	const sql = `SELECT concat_ws(' ', ('{NULL}'::text[])[1] IS NULL, length('\n'), format_type('text'::regtype, NULL),
		current_setting('transaction_isolation'), current_setting('gin_fuzzy_search_limit'))`
	const want = "t 2 text read committed 0"

	var got string
	if err := pgtest.ConnectTo(t, url).QueryRow(t.Context(), sql).Scan(&got); err != nil || got != want {
		t.Errorf("got %q and the error %v, want %q", got, err, want)
	}
}

// A table hides the server's slots, because a slot of REPACK lasts only as long as its statement.
func TestInspect_DoesNotCountSlotsOfRepack(t *testing.T) {
	tier.Set(t, tier.Integration)
	conn := pgtest.Connect(t, "SET search_path = public, pg_catalog",
		"CREATE TABLE pg_replication_slots (plugin) AS VALUES ('pgoutput'), (NULL), ('pgrepack')")

	if facts, err := server.Inspect(t.Context(), conn); err != nil || facts.Slots != 2 {
		t.Errorf("got %d slots and the error %v, want 2", facts.Slots, err)
	}
}
