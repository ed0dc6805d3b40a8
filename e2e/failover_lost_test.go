package e2e_test

import (
	"os/exec"
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

func TestPostgresFailover_LostCommitsLeaveTheStore(t *testing.T) {
	tier.Set(t, tier.Postgres)
	t.Parallel()

	w := newPostgresPair(t, devtest.DefaultPostgresVersion())
	old := w.primary.URL("shop")
	execute(t, old, "CREATE TABLE products (id BIGINT PRIMARY KEY, name TEXT)",
		"INSERT INTO products SELECT g, 'old' FROM generate_series(1, 10) g")

	cache, target := startDedicatedCache(t)
	db := &sourceDB{schema: "public", pipeline: func(rules string) string { return pipelineText("shop", w.url, rules) }}
	s := newStoreFixtureOn(t, "embedded", db, "- {match: %s.products, topic: '%s', delay: 1h}")
	s.run(replicaQuery, map[string]string{"cache": target})
	s.mustRun(t, "store", "wait", "cache", "--timeout", "110s")

	// The standby gets a copy of the slot, as Patroni makes it, and then falls behind.
	execute(t, old, "CHECKPOINT")
	must(t, w.standby.WaitReplayed(t.Context(), query[string](t, old, "SELECT pg_current_wal_flush_lsn()::text")))
	from := query[string](t, old, "SHOW data_directory")
	to := query[string](t, w.standby.URL("shop"), "SHOW data_directory")
	must(t, exec.CommandContext(t.Context(), "cp", "-a", from+"/pg_replslot/kafkasync_shop", to+"/pg_replslot/").Run())
	must(t, w.standby.WaitReplayed(t.Context(), query[string](t, old, "SELECT pg_current_wal_flush_lsn()::text")))

	must(t, w.standby.Stop())
	execute(t, old, "UPDATE products SET name = 'lost' WHERE id = 1",
		"DELETE FROM products WHERE id = 2", "INSERT INTO products VALUES (11, 'lost')")
	s.mustRun(t, "store", "wait", "cache", "--timeout", "110s")

	must(t, w.primary.Kill())
	must(t, w.standby.Start(t.Context()))
	must(t, w.standby.Promote(t.Context()))

	s.awaitTimeline(t, "2")
	s.mustRun(t, "store", "wait", "cache", "--strict", "--timeout", "110s")

	got := cachedTexts(t, cache, "p:", 11)
	if got[1] != "old" || got[2] != "old" || got[11] != "" {
		t.Errorf("got the documents %v, want those of the new primary", got)
	}
	if gaps := s.gaps(t); len(gaps) > 0 {
		t.Errorf("got the gaps %+v, want none for a table with a delay", gaps)
	}
}
