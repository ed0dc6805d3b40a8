package e2e_test

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

func TestReplicaLoads_SurviveLagDeathAndPromotion(t *testing.T) {
	tier.Set(t, tier.Stores)
	t.Parallel()
	onEachDatabase(t, devtest.DefaultPostgresVersion(), func(t *testing.T, flavour string, db *failoverDB) {
		db.exec("CREATE TABLE products (id BIGINT PRIMARY KEY, name TEXT); INSERT INTO products VALUES " +
			thousandRows(func(int) string { return "'first'" }))

		s := &replicaFixture{
			storeFixture: newStoreFixtureOn(t, "embedded", db.sourceDB, productsRule),
			db:           db,
			flavour:      flavour,
			replica:      db.standby(),
		}
		s.baseConfig = regexp.MustCompile(`\b(postgres|mysql|mariadb): \{`).ReplaceAllString(s.baseConfig,
			fmt.Sprintf("${0}read_url: %q, ", s.replica.url))
		s.baseConfig = regexp.MustCompile(`( *)backfill: all\n`).ReplaceAllString(s.baseConfig, "${0}${1}loads: replica\n")

		var target string
		s.cache, target = startDedicatedCache(t)
		s.run(replicaQuery, map[string]string{"cache": target})
		s.requireEqualAfterWait("the initial load")
		s.checkReplicaFinding("the replica at read_url follows the primary")
		s.editUntilFallbackIs("")

		s.checkWaitForLaggingReplica()

		s.replica.kill()
		s.editUntilFallbackIs("read_url")
		if out, _, code := s.command(t, "check"); code == 0 || !regexp.MustCompile(`S40 +error`).MatchString(out) {
			t.Errorf("got exit status %d from check without the replica, want the error S40:\n%s", code, out)
		}

		s.replica.start()
		s.editUntilFallbackIs("")

		s.replica.catchUp()
		s.replica.takeOver()
		s.replica.promote()
		s.editAndAwait(1, "after the failover")
		s.editUntilFallbackIs("") // read_url now leads to the primary
		s.renameAllAndAwait("last")
		s.mustRun(t, "store", "verify", "cache")
	})
}

// requireEqualAfterWait fails if 'store wait' succeeds before the cache equals the query.
func (f *replicaFixture) requireEqualAfterWait(after string) {
	f.t.Helper()
	f.mustRun(f.t, "store", "wait", "cache", "--timeout", "110s")

	want, err := f.db.rows(f.t.Context(), replicaQuery)
	must(f.t, err)
	if problem := diffTexts(cachedTexts(f.t, f.cache, "p:", 1000), want); problem != "" {
		f.t.Fatalf("after %s and store wait: %.200s", after, problem)
	}
}

func (f *replicaFixture) editAndAwait(id int, name string) {
	f.t.Helper()
	f.db.exec(fmt.Sprintf("UPDATE products SET name = '%s' WHERE id = %d", name, id))
	f.requireEqualAfterWait("the edit " + name)
}

// editUntilFallbackIs edits rows until the status gives a reason for reading the primary. With "",
// it edits until the replica has loaded documents again.
func (f *replicaFixture) editUntilFallbackIs(why string) {
	f.t.Helper()

	edits := 0
	var replicaSeconds float64
	devtest.Until(f.t, 2*time.Minute, fmt.Sprintf("the fallback %q", why), func() bool {
		edits++
		f.editAndAwait(1+edits%1000, fmt.Sprint("edit ", time.Now().UnixNano()))

		status, _ := f.fullStatus(f.t.Context()) // without a status, there are no stores
		if len(status.Stores) == 0 || status.Stores[0].Replica == nil {
			return false
		}

		one := status.Stores[0]
		hasLoaded := replicaSeconds > 0 && one.Cost.Total.Replica > replicaSeconds
		replicaSeconds = one.Cost.Total.Replica
		if why == "" {
			return one.Replica.Fallback == "" && hasLoaded
		}
		return strings.Contains(one.Replica.Fallback, why)
	})
}

// checkWaitForLaggingReplica pauses the replay, for a short time and then for longer than the store
// waits.
func (f *replicaFixture) checkWaitForLaggingReplica() {
	f.t.Helper()
	pause := f.either("SELECT pg_wal_replay_pause(); "+
		"DO $$ BEGIN WHILE pg_get_wal_replay_pause_state() <> 'paused' LOOP END LOOP; END $$", "STOP REPLICA SQL_THREAD")
	resume := f.either("SELECT pg_wal_replay_resume()", "START REPLICA SQL_THREAD")

	f.replica.exec(pause)
	f.db.exec("UPDATE products SET name = 'late' WHERE id = 1; DELETE FROM products WHERE id = 1000")
	if out, _, code := f.command(f.t, "store", "wait", "cache", "--timeout", "3s"); code == 0 {
		f.t.Fatalf("got %q from store wait while the replica lags, want a timeout", out)
	}
	f.awaitStores(f.t, "a store that waits for the replica", func(all []api.Store) bool {
		return all[0].WaitingFor == "replica"
	})

	f.replica.exec(resume)
	f.requireEqualAfterWait("a short lag")

	f.replica.exec(pause)
	f.editUntilFallbackIs("too far behind")
	f.replica.exec(resume)
	f.editUntilFallbackIs("")
}
