package pgtable_test

import (
	"sync"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/store/target"
)

// A process crashed while its commit waited for a standby. The commit keeps the lock on its row.
func TestWrite_CancelsAbandonedCommitOfStore(t *testing.T) {
	tier.Set(t, tier.Targets)
	t.Parallel()
	devtest.InstallComponents(t, devstack.PostgresComponent(devtest.DefaultPostgresVersion()))
	server, err := devstack.StartPostgres(t.Context(), devstack.PostgresConfig{
		Version:  devtest.DefaultPostgresVersion(),
		Settings: map[string]string{"synchronous_standby_names": "absent", "synchronous_commit": "local"},
	})
	must(t, err)
	t.Cleanup(func() { must(t, server.Close()) })

	db := connectTo(t, server.URL("postgres"))
	db.exec(createProducts)
	p := db.openProducts("text")
	p.load()

	crashed := connectTo(t, db.url+"?synchronous_commit=on&application_name=kafkasync%20store%20search")
	application := connectTo(t, db.url+"?synchronous_commit=on&application_name=shop")

	var commits sync.WaitGroup
	t.Cleanup(commits.Wait) // the test's end interrupts them
	const waiting = "SELECT string_agg(application_name, ', ' ORDER BY xact_start) FROM pg_stat_activity " +
		"WHERE wait_event = 'SyncRep'"

	commits.Go(func() { _, _ = application.conn.Exec(t.Context(), "INSERT INTO products VALUES (2)") })
	devtest.Until(t, time.Minute, "a commit waits", func() bool { return db.queryText(waiting) == "shop" })
	commits.Go(func() { _, _ = crashed.conn.Exec(t.Context(), "UPDATE products SET name = 'old'") })
	devtest.Until(t, time.Minute, "both commits wait", func() bool {
		return db.queryText(waiting) == "shop, kafkasync store search"
	})

	failures := 0
	devtest.Until(t, 2*time.Minute, "the row is written", func() bool {
		_, err := p.Writer.Write(t.Context(), generation, []target.Document{product("1", 2, "new")})
		if err != nil {
			failures++
		}
		return err == nil
	})

	if failures < 2 {
		t.Errorf("got %d failed writes, want the commit left alone while its client may still wait for it", failures)
	}
	db.requireResult(waiting, "shop")
}
