package e2e_test

import (
	"encoding/json"
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

// The query filters out product 2, and fails for a product without stock.
const operatorQuery = `SELECT p.id, p.name || c.name || 1 / p.stock AS text FROM products p ` +
	`JOIN categories c ON c.id = p.category_id WHERE p.id <> 2`

// operatorFixture is the Redis store search and a table store, with pg_stat_statements.
type operatorFixture struct {
	*storeFixture
	url   string
	cache *goredis.Client
}

func newOperatorFixture(t *testing.T) *operatorFixture {
	version := devtest.DefaultPostgresVersion()
	devtest.InstallComponents(t, devstack.PostgresComponent(version))
	server, err := devstack.StartPostgres(t.Context(), devstack.PostgresConfig{
		Version: version,
		Settings: map[string]string{
			"fsync": "off", "shared_preload_libraries": "pg_stat_statements", "max_prepared_transactions": "1",
		},
	})
	must(t, err)
	t.Cleanup(func() { noError(t, server.Close()) })

	s := &operatorFixture{url: server.URL("postgres")}
	execute(t, s.url, `CREATE SCHEMA stats;
		CREATE EXTENSION pg_stat_statements SCHEMA stats;
		CREATE TABLE stats.copy (id BIGINT PRIMARY KEY, text TEXT);
		CREATE TABLE categories (id BIGINT PRIMARY KEY, name TEXT); INSERT INTO categories VALUES (1, 'cups');
		CREATE TABLE products (id BIGINT PRIMARY KEY, name TEXT, category_id BIGINT, stock INT);
		CREATE INDEX ON products (category_id);
		INSERT INTO products SELECT n, 'product', 1, 1 FROM generate_series(1, 200) n`)

	db := &sourceDB{schema: "public", pipeline: func(rules string) string { return pipelineText("shop", s.url, rules) }}
	s.storeFixture = newStoreFixtureOn(t, "embedded", db, productsRule)
	// A background pass would repair the documents that the test damages.
	s.baseConfig = regexp.MustCompile(`( *)backfill: all\n`).ReplaceAllString(s.baseConfig,
		"${0}${1}background_share: off\n")
	var target string
	s.cache, target = startDedicatedCache(t)

	s.write(t, s.baseConfig+fmt.Sprintf("stores: [{name: search, table: public.products, query: %q, %s},\n"+
		"  {name: table, table: public.products, query: %[1]q, postgres: {url: %[3]q, table: stats.copy}}]\n",
		operatorQuery, target, s.url))
	return s
}

// runDocumented runs a command that the troubleshooting page must show.
func (f *operatorFixture) runDocumented(line string, wantCode int, parts ...string) {
	f.t.Helper()
	page, err := os.ReadFile("../docs/operations/operations.md")
	must(f.t, err)
	if !strings.Contains(string(page), "    kafkasync "+line+"\n") {
		f.t.Errorf("got a troubleshooting page without %q, want it to show the command", line)
	}

	out, stderr, code := f.command(f.t, strings.Fields(line)...)
	if code != wantCode || missingText("", oneLine(out), parts...) != "" {
		f.t.Errorf("%s: got exit status %d and\n%s%s\nwant %d and %q", line, code, out, stderr, wantCode, parts)
	}
}

func (f *operatorFixture) checkReason(id string, want record.Reason) {
	f.t.Helper()
	out, stderr, _ := f.command(f.t, "store", "explain", "search", id, "--json")
	var found record.Explanation
	if err := json.Unmarshal([]byte(out), &found); err != nil || found.Reason != want {
		f.t.Errorf("document %s: got %s%s, want the reason %s", id, out, stderr, want)
	}
}

func TestTroubleshooting_ExplainsDocumentsAndStopsLoad(t *testing.T) {
	tier.Set(t, tier.Stores)
	t.Parallel()
	s := newOperatorFixture(t)
	s.runDocumented("store explain search 42", 0, "not compared", `"text": "productcups1"`)

	execute(t, s.url, "BEGIN; CREATE TABLE other (); PREPARE TRANSACTION 'forgotten'")
	s.start(t).awaitState(t, "waiting", "ROLLBACK PREPARED 'forgotten'")
	execute(t, s.url, "ROLLBACK PREPARED 'forgotten'")
	s.mustRun(t, "store", "wait", "search", "--timeout", "110s")
	s.awaitFollowing(t)

	s.checkExplain()
	s.checkPause()
}

func (f *operatorFixture) checkExplain() {
	t := f.t
	f.checkReason("1", record.ReasonCurrent)
	f.checkReason("2", record.ReasonFiltered)
	f.checkReason("999", record.ReasonNoRow)
	f.checkReason("1'; --", record.ReasonNoRow)
	must(t, f.cache.Del(t.Context(), "p:3").Err())
	f.checkReason("3", record.ReasonEdited)

	must(t, f.cache.Set(t.Context(), "p:42", `{"id":42,"text":"by hand","note":1}`, 0).Err())
	f.runDocumented("store explain search 42", 1, "Fields that differ: note, text",
		`"text": "productcups1"`, `"text": "by hand"`)
	f.runDocumented("store explain search 42 --repair", 0, "rewritten")
	f.checkReason("42", record.ReasonCurrent)

	execute(t, f.url, "UPDATE stats.copy SET text = 'by hand' WHERE id = 42")
	checkContains(t, "explain", f.mustRun(t, "store", "explain", "table", "42", "--repair"),
		"Another program", "differ: text\n")
	f.mustRun(t, "store", "explain", "table", "42")

	execute(t, f.url, "UPDATE products SET stock = 0 WHERE id = 4")
	f.mustRun(t, "store", "wait", "search")
	f.checkReason("4", record.ReasonRejected)
	f.runDocumented("store list", 0, "division by zero", "rows or the store's query", "to the database")
}

func (f *operatorFixture) checkPause() {
	t := f.t
	// The pipeline's own statements name no table of the application.
	statements := func() string {
		return query[string](t, f.url, `SELECT coalesce(string_agg(query, '; '), '') FROM stats.pg_stat_statements
			WHERE query ~ 'products|categories' AND query !~ '^(UPDATE|DELETE)|pg_stat_statements'`)
	}

	var fill string
	f.awaitStores(t, "a fill", func(all []api.Store) bool {
		fill = all[0].Generation
		return fill != ""
	})

	f.runDocumented("store pause --all", 0, "Paused search")
	execute(t, f.url, "SELECT stats.pg_stat_statements_reset()")
	for i := range 3 {
		execute(t, f.url, fmt.Sprintf("UPDATE categories SET name = 'mugs%d'; "+
			"UPDATE products SET stock = 2 WHERE id < 9; DELETE FROM products WHERE id = 10%[1]d", i))
		written := query[string](t, f.url, "SELECT pg_current_wal_lsn()::text")
		devtest.Until(t, time.Minute, "the slot is current", func() bool {
			return query[bool](t, f.url, "SELECT confirmed_flush_lsn >= '"+written+"' FROM pg_replication_slots")
		})
	}

	f.awaitStores(t, "a lag", func(all []api.Store) bool { return all[0].LagSeconds > 3 })
	if got := statements(); got != "" {
		t.Errorf("got these statements during the pause, want none: %s", got)
	}

	f.runDocumented("store resume --all", 0, "Resumed search")
	f.mustRun(t, "store", "wait", "search", "--strict")
	if statements() == "" {
		t.Error("got no statements after the pause, want the statistics to show the store")
	}

	want, err := (&pgClient{url: f.url}).rows(t.Context(), operatorQuery)
	must(t, err)
	if problem := diffTexts(cachedTexts(t, f.cache, "p:", 200), want); problem != "" {
		t.Error(problem)
	}

	f.mustRun(t, "store", "verify", "search")
	f.awaitStores(t, "the same fill, and each kind of cost", func(all []api.Store) bool {
		c := all[0].Cost.Total
		return all[0].Generation == fill && min(c.Changes, c.Lookups, c.Loads, c.Passes, c.Target) > 0
	})
}

// For an unrelated server, see TestReadReplica_IsUsedOnlyIfCaughtUpAndNotDivergedFromPrimary.
func TestReplicaLoads_AreThrottledAndNeverStale(t *testing.T) {
	tier.Set(t, tier.Stores)
	t.Parallel()
	onEachDatabase(t, devtest.DefaultPostgresVersion(), func(t *testing.T, flavour string, db *failoverDB) {
		db.exec("CREATE TABLE brake (id INT PRIMARY KEY); " +
			"CREATE TABLE products (id BIGINT PRIMARY KEY, name TEXT); INSERT INTO products VALUES " +
			thousandRows(func(int) string { return "'first'" }))

		s := &replicaFixture{
			storeFixture: newStoreFixtureOn(t, "embedded", db.sourceDB, productsRule),
			db:           db,
			flavour:      flavour,
			replica:      db.standby(),
		}
		s.baseConfig = regexp.MustCompile(`\b(postgres|mysql|mariadb): \{`).ReplaceAllString(s.baseConfig,
			fmt.Sprintf("${0}read_url: %q, ", s.replica.url))
		s.baseConfig = regexp.MustCompile(`( *)backfill: all\n`).ReplaceAllString(s.baseConfig,
			"${0}${1}bulk_loads: replica\n${1}store_connections: 2\n"+
				"${1}throttle: {replica_lag: 2s, query: SELECT id FROM "+db.schema+".brake}\n")

		var target string
		s.cache, target = startDedicatedCache(t)
		s.run(replicaQuery, map[string]string{"cache": target})
		s.mustRun(t, "store", "wait", "cache", "--timeout", "110s")
		s.renameAllAndAwait("healthy")

		db.exec("INSERT INTO brake VALUES (7)")
		s.awaitThrottle("the throttle query says so")
		s.checkReplicaFinding("the throttle query runs, and is now true")
		s.replica.exec(s.either("SELECT pg_wal_replay_pause()", "STOP REPLICA SQL_THREAD"))
		db.exec("DELETE FROM brake")
		s.awaitThrottle("lags by more than 2s")
		s.mustRun(t, "store", "rebuild", "cache")
		s.awaitReindexBackfill()
		s.renameAllUntilReplicaRejected("too far behind")
		if b := s.awaitReindexBackfill(); b.Rows > 0 {
			t.Errorf("got %+v while the replica lags, want no rows", b)
		}

		s.replica.exec(s.either("SELECT pg_wal_replay_resume()", "START REPLICA SQL_THREAD"))
		s.awaitFollowing(t)

		s.replica.promote()
		s.replica.exec("DELETE FROM products WHERE id > 500; UPDATE products SET name = 'promoted'")
		s.awaitThrottle("not in the primary's history")
		s.renameAllUntilReplicaRejected("not in the primary's history")
	})
}

func (f *replicaFixture) awaitThrottle(why string) {
	f.t.Helper()
	f.awaitStores(f.t, why, func(all []api.Store) bool {
		return all[0].Throttle != nil && strings.Contains(all[0].Throttle.Why, why)
	})
}

func (f *replicaFixture) awaitReindexBackfill() (found api.Backfill) {
	f.t.Helper()
	devtest.Until(f.t, time.Minute, "the reindex has a running backfill", func() bool {
		status, _ := f.fullStatus(f.t.Context()) // without a status, there are no backfills
		for _, found = range status.Backfills {
			if found.For != "" && found.State == "running" {
				return true
			}
		}
		return false
	})
	return found
}

// renameAllAndAwait renames all products, and waits for the documents. There are no delay messages,
// so while passes are throttled, a wrong write would stay.
func (f *replicaFixture) renameAllAndAwait(name string) {
	f.t.Helper()
	f.db.exec("UPDATE products SET name = '" + name + "'")
	want, err := f.db.rows(f.t.Context(), replicaQuery)
	must(f.t, err)
	eventually(f.t, time.Minute, func() string { return diffTexts(cachedTexts(f.t, f.cache, "p:", 1000), want) })
}

// renameAllUntilReplicaRejected makes bulk changes until a batch has tried the replica and refused
// it.
func (f *replicaFixture) renameAllUntilReplicaRejected(why string) {
	f.t.Helper()
	round := 0
	f.awaitStores(f.t, "a warning that the replica is "+why, func(all []api.Store) bool {
		round++
		f.renameAllAndAwait(fmt.Sprint(len(why), " ", round))
		return strings.Contains(fmt.Sprint(all[0].Warnings), why)
	})
}
