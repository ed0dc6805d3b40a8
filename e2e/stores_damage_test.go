package e2e_test

import (
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// sharedTarget is a readable target, to which another program has access.
type sharedTarget struct {
	entry  string // in the config file
	remove func(ids []string)
	count  func(ids []string) int // of those that exist
}

func newSharedIndex(t *testing.T) sharedTarget {
	index := searchIndex{devtest.OpenSearch(t).URL(), strings.ToLower(devtest.Topic(t))}
	return sharedTarget{
		entry: fmt.Sprintf("opensearch: {url: %q, index: %s}", index.url, index.alias),
		remove: func(ids []string) {
			index.mustRequest(t, http.MethodPost, "/_bulk",
				`{"delete":{"_id":"`+strings.Join(ids, `"}}`+"\n"+`{"delete":{"_id":"`)+`"}}`+"\n")
		},
		count: func(ids []string) int {
			index.mustRequest(t, http.MethodPost, "/_refresh", "")
			answer := index.mustRequest(t, http.MethodPost, "/_count?filter_path=count",
				`{"query":{"ids":{"values":["`+strings.Join(ids, `","`)+`"]}}}`)

			var n int
			_, err := fmt.Sscanf(answer, `{"count":%d}`, &n)
			must(t, err)
			return n
		},
	}
}

func newSharedTable(t *testing.T) sharedTarget {
	url := devtest.DatabaseOnPostgres(t, devtest.Postgres(t))
	execute(t, url, "CREATE TABLE copies (id bigint PRIMARY KEY, price bigint CHECK (price < 1000))")

	listed := func(ids []string) string { return " FROM copies WHERE id IN (" + strings.Join(ids, ",") + ")" }
	return sharedTarget{
		entry:  fmt.Sprintf("postgres: {url: %q, table: public.copies}", url),
		remove: func(ids []string) { execute(t, url, "DELETE"+listed(ids)) },
		count:  func(ids []string) int { return int(query[int64](t, url, "SELECT count(*)"+listed(ids))) },
	}
}

func newSharedCache(t *testing.T) sharedTarget {
	cache, entry := startDedicatedCache(t)
	keys := func(ids []string) []string { return strings.Fields("p:" + strings.Join(ids, " p:")) }

	return sharedTarget{
		entry:  entry,
		remove: func(ids []string) { must(t, cache.Del(t.Context(), keys(ids)...).Err()) },
		count: func(ids []string) int {
			n, err := cache.Exists(t.Context(), keys(ids)...).Result()
			must(t, err)
			return int(n)
		},
	}
}

// damageFixture is a node with one store, whose target loses documents.
type damageFixture struct {
	*storeFixture

	target sharedTarget
	rows   int
	random *rand.Rand
}

func newDamageFixture(t *testing.T, db *sourceDB, target sharedTarget) *damageFixture {
	s := &damageFixture{
		target: target,
		rows:   envInt(t, "E2E_DAMAGE_ROWS", 2000),
		random: tier.Random(t),
	}

	db.exec("CREATE TABLE products (id BIGINT PRIMARY KEY, price BIGINT); INSERT INTO products VALUES (1, 1)")
	for n := 1; n < s.rows; n *= 2 {
		db.exec(fmt.Sprintf("INSERT INTO products SELECT id + %d, price FROM products WHERE id + %[1]d <= %d",
			n, s.rows))
	}

	s.storeFixture = newStoreFixture(t, db)
	s.baseConfig = withPipelineKey(withoutBackgroundPasses(s.baseConfig), "backfill_rate: max")
	s.run("SELECT id, price FROM products", map[string]string{"copy": target.entry})
	s.awaitStore("the initial load", func(one *api.Store) bool {
		return one.State == api.StoreFollowing && one.SpotChecks != nil
	})
	return s
}

// store returns the store's status, or nil while the node has none.
func (f *damageFixture) store() *api.Store {
	status, err := f.fullStatus(f.t.Context())
	if err != nil || len(status.Stores) == 0 {
		return nil
	}
	return &status.Stores[0]
}

// awaitStore is patient enough for the load, or the passes, of a million documents.
func (f *damageFixture) awaitStore(what string, met func(*api.Store) bool) {
	f.t.Helper()
	eventually(f.t, 20*time.Minute, func() string {
		sleep(f.t, 250*time.Millisecond)
		if one := f.store(); one == nil || !met(one) {
			return fmt.Sprintf("got %+v, want %s", one, what)
		}
		return ""
	})
}

func (f *damageFixture) randomFifth() []string {
	ids := make([]string, f.rows/5)
	for i, n := range f.random.Perm(f.rows)[:len(ids)] {
		ids[i] = strconv.Itoa(n + 1)
	}
	return ids
}

func (f *damageFixture) remove(ids []string) {
	for chunk := range slices.Chunk(ids, 5000) {
		f.target.remove(chunk)
	}
}

// checkReportedAndRepaired checks what follows the deletion of a random fifth of the documents.
// damage deletes them, and returns the time from which the store could notice that. It calls poll
// whenever it has time to.
func (f *damageFixture) checkReportedAndRepaired(how string, damage func(ids []string, poll func()) time.Time) {
	f.t.Helper()
	before := f.store()
	ids := f.randomFifth()

	var reported time.Time
	isReported := func(one *api.Store) bool {
		if reported.IsZero() && one != nil && one.SpotChecks != nil &&
			one.SpotChecks.DamageFound > before.SpotChecks.DamageFound {
			reported = time.Now()
		}
		return !reported.IsZero()
	}

	began := damage(ids, func() { isReported(f.store()) })
	f.awaitStore("damage", isReported)
	f.t.Logf("%d of %d documents deleted %s: reported after %s",
		len(ids), f.rows, how, reported.Sub(began).Round(100*time.Millisecond))

	f.awaitStore("the end of the damage", func(one *api.Store) bool {
		return one.SpotChecks != nil && one.Damage == nil && !one.MayBeDamaged() && f.hasAll(ids)
	})
	f.t.Logf("%s: repaired after %s", how, time.Since(began).Round(time.Second))

	if after := f.store(); after.Generation != before.Generation || after.Drift != nil {
		f.t.Errorf("%s: got fill %s and the drift %+v, want fill %s and no drift",
			how, after.Generation, after.Drift, before.Generation)
	}
}

func (f *damageFixture) hasAll(ids []string) bool {
	for chunk := range slices.Chunk(ids, 5000) {
		if f.target.count(chunk) < len(chunk) {
			return false
		}
	}
	return true
}

// E2E_DAMAGE_ROWS=1000000 E2E_DAMAGE_SECONDS=60 is the thorough run. The time bounds are tested in
// simulated time: TestSpotCheck_ReportsAndRepairsDeletedDocuments.
func TestDamage_IsReportedAndRepaired(t *testing.T) {
	tier.Set(t, tier.Targets)
	t.Parallel()
	for name, pair := range map[string]struct {
		database string
		target   func(*testing.T) sharedTarget
	}{
		"opensearch": {"postgres", newSharedIndex},
		"postgres":   {"mysql", newSharedTable},
		"redis":      {"mariadb", newSharedCache},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newDamageFixture(t, sourceDBs()[pair.database](t), pair.target(t))

			s.checkReportedAndRepaired("while the store is down", func(ids []string, _ func()) time.Time {
				s.node.kill(t)
				s.remove(ids)
				s.node = s.start(t)
				return time.Now()
			})

			s.checkReportedAndRepaired("at once", func(ids []string, poll func()) time.Time {
				began := time.Now()
				for chunk := range slices.Chunk(ids, 5000) {
					s.remove(chunk)
					poll() // OpenSearch can take over a minute for all of them
				}
				return began
			})

			s.checkReportedAndRepaired("slowly", func(ids []string, poll func()) time.Time {
				began := time.Now()
				seconds := envInt(t, "E2E_DAMAGE_SECONDS", 10)
				for n := range seconds {
					s.remove(ids[n*len(ids)/seconds : (n+1)*len(ids)/seconds])
					poll()
					sleep(t, time.Until(began.Add(time.Duration(n+1)*time.Second)))
				}
				return began
			})
		})
	}
}

// E2E_NO_DAMAGE_SECONDS=600 is the thorough run.
func TestDamage_IsNotReportedForChangesRejectionsOrReindex(t *testing.T) {
	tier.Set(t, tier.Targets)
	t.Parallel()

	// The query rejects a row whose stock is 0, and the target table one whose stock is 1.
	const insert = `INSERT INTO products SELECT n, CASE WHEN n %% 97 = 0 THEN 0 WHEN n %% 89 = 0 THEN 1 ELSE 2 END ` +
		`FROM generate_series(%d, %d) n`
	const rows, batch = 2000, 300
	db := newPostgresDB(t)
	db.exec("CREATE TABLE products (id BIGINT PRIMARY KEY, stock BIGINT);" + fmt.Sprintf(insert, 1, rows))

	s := newStoreFixture(t, db)
	targets := map[string]string{
		"index": newSharedIndex(t).entry,
		"copy":  newSharedTable(t).entry,
		"cache": newSharedCache(t).entry,
	}
	s.run("SELECT id, 1000 / stock AS price FROM products", targets)

	var first []api.Store
	areChecked := func(all []api.Store) bool {
		return len(all) == len(targets) && !slices.ContainsFunc(all, func(one api.Store) bool {
			return one.State != api.StoreFollowing || len(one.Rejected) == 0 || one.SpotChecks == nil ||
				one.SpotChecks.Sampled < 32
		})
	}
	s.awaitStores(t, "rejections and spot checks", func(all []api.Store) bool {
		first = all
		return areChecked(all)
	})

	random := tier.Random(t)
	seconds := envInt(t, "E2E_NO_DAMAGE_SECONDS", 30)
	for second := range seconds {
		if second == seconds/3 {
			for name := range targets {
				s.mustRun(t, "store", "rebuild", name)
			}
		}

		from := 1 + random.IntN(rows-batch)
		db.exec(fmt.Sprintf("DELETE FROM products WHERE id BETWEEN %d AND %d", from, from+batch))
		sleep(t, time.Second/2)
		db.exec(fmt.Sprintf(insert, from, from+batch))
		db.exec(fmt.Sprintf("INSERT INTO products VALUES (%d, 2)", rows+1+second))
		sleep(t, time.Second/2)
	}

	s.awaitStores(t, "new fills with spot checks, and no damage", func(all []api.Store) bool {
		return areChecked(all) && slices.EqualFunc(all, first, func(now, before api.Store) bool {
			return now.Generation != before.Generation && now.Damage == nil && now.SpotChecks.DamageFound == 0
		})
	})

	if log := s.node.Log(); strings.Contains(log, "(damage)") { // also that of the replaced fills
		t.Errorf("got damage in the log, want none:\n%s", log)
	}
}
