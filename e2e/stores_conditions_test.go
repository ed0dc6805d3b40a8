package e2e_test

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devembed"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/store/condition"
)

func conditionOf(stores []api.Store, name string, kind condition.Kind) *condition.Condition {
	if at := slices.IndexFunc(stores, func(s api.Store) bool { return s.Name == name }); at >= 0 {
		return stores[at].Conditions.OfKind(kind)
	}
	return nil
}

// followFix waits for a condition, gives its fix to do, and waits for its end.
func (s *sandbox) followFix(t *testing.T, store string, kind condition.Kind, do func(fix string)) {
	t.Helper()

	var found *condition.Condition
	s.awaitStores(t, "the condition "+string(kind), func(all []api.Store) bool {
		found = conditionOf(all, store, kind)
		return found != nil
	})

	do(found.Fix)
	s.awaitStores(t, "its end after: "+found.Fix, func(all []api.Store) bool {
		return conditionOf(all, store, kind) == nil
	})
}

// fixByCommand runs the store command of a fix.
func (s *sandbox) fixByCommand(t *testing.T) func(fix string) {
	return func(fix string) {
		t.Helper()

		m := regexp.MustCompile(`kafkasync store (\w+) (\w+)`).FindStringSubmatch(fix)
		if m == nil {
			t.Fatalf("got the fix %q, want a command", fix)
		}
		s.mustRun(t, "store", m[1], m[2], "--yes")
	}
}

// fixByHand does what a fix says in these words.
func fixByHand(t *testing.T, wantText string, do func()) func(fix string) {
	return func(fix string) {
		t.Helper()

		if !strings.Contains(fix, wantText) {
			t.Fatalf("got the fix %q, want %q in it", fix, wantText)
		}
		do()
	}
}

func TestConditions_OfAnIndexEndAfterTheirPrintedFix(t *testing.T) {
	tier.Set(t, tier.Stores)
	t.Parallel()

	s := newSearchFixture(t)
	s.run(shopQuery)
	s.awaitFollowing(t)

	s.search.mustRequest(t, http.MethodPut, "_other", "")
	searchIndex{s.search.url, "_aliases"}.mustRequest(t, http.MethodPost, "", fmt.Sprintf(
		`{"actions": [{"remove": {"index": "%[1]s-*", "alias": "%[1]s"}}, `+
			`{"add": {"index": "%[1]s_other", "alias": "%[1]s"}}]}`, s.search.alias))
	s.followFix(t, "search", condition.AliasTaken, s.fixByCommand(t))
	s.awaitEqual(shopQuery)

	execute(t, s.database, "ALTER TABLE categories RENAME name TO title",
		"UPDATE products SET name = 'teapot' WHERE id = 1")
	s.followFix(t, "search", condition.QueryFails, fixByHand(t, "query", func() {
		s.run(strings.Replace(shopQuery, "c.name", "c.title", 1))
	}))

	valid := s.text(t)
	s.write(t, valid+fmt.Sprintf("- {name: twin, table: public.products, opensearch: {url: %q, index: %s}}\n",
		s.search.url+"/", s.search.alias))
	s.mustRun(t, "reload")
	s.followFix(t, "search", condition.Overlap, fixByHand(t, "give each store its own index", func() {
		s.write(t, strings.TrimSuffix(s.text(t), "}}\n")+"_twin}}\n")
		s.mustRun(t, "reload")
	}))

	s.node.terminate(t)
	s.write(t, valid+"  no_such_key: 1\n")
	s.node = s.start(t)
	s.followFix(t, "search", condition.InvalidConfig, fixByHand(t, "kafkasync check", func() {
		if out, errs, _ := s.command(t, "check"); !strings.Contains(out+errs, "no_such_key") {
			t.Errorf("got %q from check, want the error", out+errs)
		}

		s.write(t, valid)
		s.mustRun(t, "reload")
	}))
}

// reloadWith replaces a text in the config file or in the settings file, and reloads.
func (s *searchFixture) reloadWith(file, old, replacement string) {
	s.t.Helper()

	text, err := os.ReadFile(file)
	must(s.t, err)
	if !strings.Contains(string(text), old) {
		s.t.Fatalf("got %q in %s, want %q in it", text, file, old)
	}

	must(s.t, os.WriteFile(file, []byte(strings.Replace(string(text), old, replacement, 1)), 0o600))
	s.mustRun(s.t, "reload")
}

// requireConditionGone waits for the store search, and checks that a condition has not come back.
func (s *sandbox) requireConditionGone(t *testing.T, kind condition.Kind) {
	t.Helper()

	s.mustRun(t, "store", "wait", "search", "--strict", "--timeout", "110s")
	status, err := s.fullStatus(t.Context())
	must(t, err)
	if c := conditionOf(status.Stores, "search", kind); c != nil {
		t.Fatalf("got %+v, want the condition to have ended", c)
	}
}

func TestConditions_WarningsOfAnIndexEndAfterTheirPrintedFix(t *testing.T) {
	tier.Set(t, tier.Stores)
	t.Parallel()

	s := newSearchFixture(t)
	s.run(shopQuery)
	settings := filepath.Join(s.dir, "index.json")

	s.followFix(t, "search", condition.TargetWarning,
		fixByHand(t, `map the field as {"type": "double"} in the settings file`, func() {
			s.reloadWith(settings, "integer", "double")
		}))
	s.requireConditionGone(t, condition.TargetWarning)

	// The application's own index has an alias that the settings file lists too.
	shared := s.search.alias + "_shared"
	listed := fmt.Sprintf(`"aliases": {%q: {}}, `, shared)
	s.search.mustRequest(t, http.MethodPut, "_other", fmt.Sprintf(`{"aliases": {%q: {}}}`, shared))

	s.reloadWith(settings, `"mappings"`, listed+`"mappings"`)
	s.followFix(t, "search", condition.FurtherAliasTaken,
		fixByHand(t, "remove the alias from the settings file", func() {
			s.reloadWith(settings, listed, "")
		}))
	s.requireConditionGone(t, condition.FurtherAliasTaken)

	s.reloadWith(settings, `"mappings"`, listed+`"mappings"`)
	s.followFix(t, "search", condition.FurtherAliasTaken, s.fixByCommand(t))
	s.requireConditionGone(t, condition.FurtherAliasTaken)
	if docs, err := (searchIndex{s.search.url, shared}).all(t.Context()); err != nil || len(docs) != 600 {
		t.Errorf("got %d documents behind the alias and %v, want the store's 600", len(docs), err)
	}

	execute(t, s.database, "CREATE SCHEMA archive", "CREATE TABLE archive.products (LIKE products INCLUDING ALL)",
		"INSERT INTO archive.products SELECT * FROM products")
	s.reloadWith(s.file, "FROM products p", "FROM archive.products p")
	s.followFix(t, "search", condition.QueryWarning, func(fix string) {
		m := regexp.MustCompile(`in the query, write (\S+),`).FindStringSubmatch(fix)
		if m == nil {
			t.Fatalf("got the fix %q, want a table's name", fix)
		}
		s.reloadWith(s.file, "FROM archive.products p", "FROM "+m[1]+" p")
	})
	s.requireConditionGone(t, condition.QueryWarning)
	s.awaitEqual(shopQuery)
}

func TestConditions_OfEmbeddingsEndAfterTheirPrintedFix(t *testing.T) {
	tier.Set(t, tier.Targets)
	t.Parallel()

	e := newEmbedFixture(t)
	reloadWith := func(old, replacement string) {
		e.edit(old, replacement)
		e.run("reload", 0)
	}

	e.edit(embedKey, "sk-revoked")
	e.node = e.start(t)
	e.followFix(t, "search", condition.EmbeddingFails, fixByHand(t, "correct api_key under embed", func() {
		reloadWith("sk-revoked", embedKey)
	}))
	e.checkTextsEmbedded("the corrected key", 600)
	e.requireConditionGone(t, condition.EmbeddingFails)

	e.provider.SetFault(devembed.Broken) // the reindex cannot end, and embeds nothing
	reloadWith("model: small", "model: large")
	e.followFix(t, "search", condition.EmbeddingCost,
		fixByHand(t, "restore the previous query and embed settings", func() {
			reloadWith("model: large", "model: small")
		}))

	e.provider.SetFault(devembed.None)
	e.checkTextsEmbedded("the restored model", 0)
	e.requireConditionGone(t, condition.EmbeddingCost)
}

func TestConditions_OfTenantsEndAfterTheirPrintedFix(t *testing.T) {
	tier.Set(t, tier.Stores)
	t.Parallel()

	db := newTenantDB(t, "postgres")
	for _, tenant := range []string{"t_a", "t_b", "t_c"} {
		db.create(tenant, tenant)
	}

	s := newTenantFixture(t, db, newTenantCache(t, db))
	s.run("{match: 't_*'}", tenantQuery)
	s.requireEqual("the initial load", "t_a", "t_b", "t_c")

	runSQL := func(fix string) {
		statements := regexp.MustCompile(`(ALTER|GRANT) [^;\n]+`).FindAllString(fix, -1)
		if statements == nil {
			t.Fatalf("got the fix %q, want SQL", fix)
		}
		execute(t, db.admin, statements...)
	}

	db.revoke("t_b")
	db.exec("t_b", "UPDATE $.products SET name = 'unreadable'")
	s.followFix(t, "products", condition.FailingTenants, func(fix string) {
		if out, errs, code := s.command(t, "store", "verify", "products"); code != 1 || !strings.Contains(out, "t_b") {
			t.Errorf("store verify: got exit status %d and %q, want 1 and the name t_b", code, out+errs)
		}
		runSQL(fix)
	})
	s.requireEqual("the grant", "t_a", "t_b", "t_c")
	s.mustRun(t, "store", "verify", "products")

	db.exec("t_c", "ALTER TABLE $.products REPLICA IDENTITY NOTHING")
	s.followFix(t, "products", condition.UncapturedTenants, runSQL)
}

// cacheCluster has three nodes, and one store process with a cache.
type cacheCluster struct {
	*testCluster

	t          *testing.T
	db         *sourceDB
	baseConfig string // the shared config without stores
	prefix     string
	process    *process
}

const allProducts = "SELECT id, name FROM products"

// configure writes a config file whose store has a query.
func (c *cacheCluster) configure(query string) {
	const store = "stores: [{name: cache, table: public.products, query: %q, redis: {url: %q, prefix: '%s:'}}]\n"

	c.text = c.baseConfig + fmt.Sprintf(store, query, devtest.Redis(c.t).URL(), c.prefix)
	for _, id := range nodeIDs {
		c.rewrite(c.t, id, c.db.pipeline("- {match: public.products, topic: "+c.prefix+"}"))
	}
}

// runProcess replaces the store process with one that has a query.
func (c *cacheCluster) runProcess(query string) {
	if c.process != nil {
		c.process.kill(c.t)
	}

	c.configure(query)
	cmd := c.sandboxes["a"].newCmd(context.WithoutCancel(c.t.Context()), "stores")
	c.process = new(launch(c.t, "kafkasync stores", cmd))
}

// awaitOutput waits until the CLI prints all parts, whichever node it asks.
func (c *cacheCluster) awaitOutput(parts ...string) {
	c.t.Helper()

	eventually(c.t, 2*time.Minute, func() string {
		for _, node := range nodeIDs {
			for _, command := range []string{"status", "store list"} {
				out, errs, _ := c.sandboxes[node].command(c.t, strings.Fields(command)...)
				if problem := missingText(command+" on "+node, oneLine(out+errs), parts...); problem != "" {
					return problem
				}
			}
		}
		return ""
	})
}

// checkErrorAndApproval brings about an error and a request for approval, and ends them.
func (c *cacheCluster) checkErrorAndApproval() {
	cli := c.sandboxes["a"]
	c.runProcess(allProducts)
	cli.mustRun(c.t, "store", "wait", "cache", "--timeout", "100s")

	c.db.exec("ALTER TABLE products RENAME name TO title; UPDATE products SET title = title || '!' WHERE id = 1")
	c.awaitOutput("Store cache is waiting", `"name" does not exist`)
	c.db.exec("ALTER TABLE products RENAME title TO name")

	c.runProcess(allProducts + " WHERE id < 10")
	c.awaitOutput("Store cache is waiting", "more than half of the store", "kafkasync deletes")
	_, errs, code := cli.command(c.t, "store", "wait", "cache")
	if code != 1 || !strings.Contains(errs, "kafkasync deletes") {
		c.t.Errorf("store wait: got exit status %d and %q, want 1 and a request for approval", code, errs)
	}

	cli.mustRun(c.t, "store", "adopt", "cache", "--yes")
	cli.awaitStores(c.t, "9 documents", func(all []api.Store) bool {
		return all[0].State == api.StoreFollowing && all[0].Documents == 9
	})

	c.runProcess(allProducts)
	cli.awaitStores(c.t, "all documents", func(all []api.Store) bool {
		return all[0].State == api.StoreFollowing && all[0].Documents == 300 && len(all[0].Warnings) == 0
	})
}

func TestConditions_OfSeparateProcessReachEveryNode(t *testing.T) {
	tier.Set(t, tier.Soak)
	t.Parallel()

	c := &cacheCluster{t: t, db: newPostgresDB(t), prefix: devtest.Topic(t)}
	c.db.exec("CREATE TABLE products (id BIGINT PRIMARY KEY, name TEXT); " +
		"INSERT INTO products SELECT i, 'p' FROM generate_series(1, 300) i")

	c.testCluster = newTestCluster(t, raceBuild, kafkaSection(devtest.Kafka(t).Brokers(), 2), "")
	c.baseConfig = c.text

	c.configure(allProducts)
	c.start(t, nodeIDs...)
	c.awaitHealthy(t)
	c.checkErrorAndApproval()

	c.runProcess(allProducts)
	c.sandboxes["b"].mustRun(t, "store", "wait", "cache", "--timeout", "100s")

	c.configure(allProducts + " WHERE id > 1")
	c.sandboxes["b"].followFix(t, "cache", condition.PendingConfig, fixByHand(t, "SIGHUP", func() {
		c.process.signal(t, syscall.SIGHUP)
	}))
}
