package e2e_test

import (
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

// A disk clone has its original's system identifier and timeline. If the original is further ahead,
// even the clone's commits look visible there.
func TestStore_LeavesTheOriginalOfADiskClone(t *testing.T) {
	tier.Set(t, tier.Targets)
	t.Parallel()

	original, dir := startPostgresFrom(t, "")
	name := newHostName(t, original.Addr())
	url := original.URL("postgres")
	db := &sourceDB{schema: "public", pipeline: func(rules string) string {
		return pipelineText("shop", strings.Replace(url, original.Addr(), name.address, 1), rules)
	}}

	execute(t, url, "CREATE TABLE products (id BIGINT PRIMARY KEY, name TEXT)",
		"INSERT INTO products VALUES (1, 'teapot')")

	cache, target := startDedicatedCache(t)
	s := newStoreFixtureOn(t, "embedded", db, productsRule)
	s.run(replicaQuery, map[string]string{"cache": target})
	s.mustRun(t, "store", "wait", "cache", "--timeout", "110s")

	// The edit is repeated, because a store learns of a move with its next report.
	editUntilStored := func(url, text string) {
		devtest.Until(t, followLimit, "the store has "+text, func() bool {
			execute(t, url, "UPDATE products SET name = '"+text+"'")
			wait.For(t.Context(), 500*time.Millisecond)
			return cachedTexts(t, cache, "p:", 1)[1] == text
		})
	}

	must(t, original.Stop())
	clone, _ := startPostgresFrom(t, dir)
	must(t, original.Start(t.Context()))
	editUntilStored(url, "kettle")

	const nextSegment = "SELECT pg_logical_emit_message(false, 'filler', ''), pg_switch_wal()"
	execute(t, clone.URL("postgres"), nextSegment, nextSegment)
	name.pointAt(clone.Addr())
	devtest.Until(t, followLimit, "the pipeline reads the clone", func() bool {
		return hasReader(t, clone.URL("postgres"), "kafkasync_shop")
	})

	execute(t, url, nextSegment, nextSegment, nextSegment, nextSegment,
		"DO $$ BEGIN FOR i IN 1..5000 LOOP PERFORM txid_current(); COMMIT; END LOOP; END $$")
	editUntilStored(clone.URL("postgres"), "mug")
}

// startPostgresFrom starts a server on a copy of a stopped server's directory, or a new one for "".
func startPostgresFrom(t *testing.T, from string) (_ *devstack.Postgres, dir string) {
	dir, err := os.MkdirTemp("", "kafkasync-clone") //nolint:usetesting // the server's user cannot enter t.TempDir
	must(t, err)
	t.Cleanup(func() { noError(t, os.RemoveAll(dir)) })
	if from != "" {
		must(t, exec.CommandContext(t.Context(), "cp", "-a", from+"/.", dir).Run())
	}

	server, err := devstack.StartPostgres(t.Context(),
		devstack.PostgresConfig{Dir: dir, Settings: map[string]string{"fsync": "off"}})
	must(t, err)
	t.Cleanup(func() { noError(t, server.Close()) })
	return server, dir
}
