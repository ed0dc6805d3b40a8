package e2e_test

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/store/condition"
)

// ownerlessRelease is the last release that did not mark its targets with an owner.
const ownerlessRelease = "445db8a8"

// sharedTargets is an index and a Redis prefix that the config files of several installations name.
type sharedTargets struct {
	t      *testing.T
	search searchIndex
	cache  *goredis.Client
}

func newSharedTargets(t *testing.T) sharedTargets {
	x := sharedTargets{t: t, search: searchIndex{devtest.OpenSearch(t).URL(), strings.ToLower(devtest.Topic(t))}}
	x.cache = goredis.NewClient(&goredis.Options{Addr: devtest.Redis(t).Addr()})
	t.Cleanup(func() { noError(t, x.cache.Close()) })
	return x
}

// installWithProduct returns an installation whose database has one product, with this name.
func installWithProduct(t *testing.T, name, stores string) (*sandbox, *sourceDB) {
	db := newPostgresDB(t)
	db.exec("CREATE TABLE products (id BIGINT PRIMARY KEY, name TEXT); INSERT INTO products VALUES (1, '" + name + "')")
	s := newSandbox(t, raceBuild, "embedded", db.pipeline("- match: public.products"))
	s.write(t, s.text(t)+stores)
	return s, db
}

// install returns such an installation with a store for each of the targets.
func (st sharedTargets) install(name string) (*sandbox, *sourceDB) {
	return installWithProduct(st.t, name, fmt.Sprintf(`stores:
- {name: search, table: public.products, opensearch: {url: %q, index: %s}}
- {name: cache, table: public.products, redis: {url: %q, prefix: "%[2]s:"}}
`, st.search.url, st.search.alias, devtest.Redis(st.t).URL()))
}

// awaitProduct waits until applications find the product with this name in both targets.
func (st sharedTargets) awaitProduct(name string) {
	st.t.Helper()
	eventually(st.t, time.Minute, func() string {
		docs, err := st.search.all(st.t.Context())
		cached := st.cache.Get(st.t.Context(), st.search.alias+":1").Val()
		if err != nil || docs["1"]["name"] != name || !strings.Contains(cached, `"`+name+`"`) {
			return fmt.Sprintf("got %v, %v and %q, want %s", docs, err, cached, name)
		}
		return ""
	})
}

// awaitIndexCount waits until all installations together have want indexes.
func (st sharedTargets) awaitIndexCount(want int) {
	st.t.Helper()
	eventually(st.t, time.Minute, func() string {
		catalog := searchIndex{st.search.url, "_cat/indices/"}
		got := strings.Fields(catalog.mustRequest(st.t, http.MethodGet, st.search.alias+"-*?h=index", ""))
		if len(got) != want {
			return fmt.Sprintf("got the indexes %q, want %d", got, want)
		}
		return ""
	})
}

func (s *sandbox) awaitOwnerConflict(t *testing.T, fix string) {
	t.Helper()
	s.awaitStores(t, "both waiting for the owner", func(stores []api.Store) bool {
		return len(stores) == 2 && !slices.ContainsFunc(stores, func(one api.Store) bool {
			return !strings.Contains(one.Error, "another kafkasync installation") || !strings.Contains(one.Error, fix)
		})
	})
}

func (s *sandbox) startEphemeral(t *testing.T) *node {
	t.Helper()
	return &node{launch(t, "kafkasync", s.newCmd(context.WithoutCancel(t.Context()), "run", "--ephemeral")), s}
}

func TestStore_TakesOverTargetOfOtherInstallationOnlyAfterConfirmation(t *testing.T) {
	tier.Set(t, tier.Targets)
	t.Parallel()

	x := newSharedTargets(t)
	production, db := x.install("real")
	staging, _ := x.install("dummy")
	staging.env = []string{"TMPDIR=" + t.TempDir()}

	// Any installation may replace an ephemeral run.
	n := staging.startEphemeral(t)
	x.awaitProduct("dummy")
	n.terminate(t)
	first := production.start(t)
	x.awaitProduct("real")
	x.awaitIndexCount(1)

	n = staging.startEphemeral(t)
	staging.awaitOwnerConflict(t, "an ephemeral run never replaces")
	if _, errs, code := staging.command(t, "store", "adopt", "search", "--yes"); code != 1 {
		t.Errorf("store adopt in an ephemeral run: got %d and %q, want a refusal", code, errs)
	}
	n.terminate(t)

	checkWarnings := func() {
		t.Helper()
		if out, _, _ := staging.command(t, "check"); strings.Count(oneLine(out), "another kafkasync installation") < 2 {
			t.Errorf("check: got this output, want a warning for each store:\n%s", out)
		}
	}
	checkWarnings()

	n = staging.start(t)
	staging.awaitOwnerConflict(t, "kafkasync store adopt")
	checkWarnings()
	_, errs, code := staging.command(t, "store", "wait", "cache")
	if code != 1 || !strings.Contains(errs, "store adopt") {
		t.Errorf("store wait: got %d and %q, want 1 and the advice to adopt", code, errs)
	}

	db.exec("UPDATE products SET name = 'undisturbed'")
	x.awaitProduct("undisturbed")
	production.awaitFollowing(t)
	x.awaitIndexCount(1)

	staging.followFix(t, "search", condition.ForeignTarget, staging.fixByCommand(t))
	staging.followFix(t, "cache", condition.ForeignTarget, staging.fixByCommand(t))
	x.awaitProduct("dummy")
	x.awaitIndexCount(2)
	n.terminate(t)

	// An installation that has lost its state adopts the targets together with its slot.
	first.terminate(t)
	must(t, os.RemoveAll(filepath.Join(production.dir, "data")))
	production.start(t).awaitState(t, "stopped")
	production.mustRun(t, "recover", db.name, "--adopt-slot")
	x.awaitProduct("undisturbed")
}

// awaitProduct waits until the receiver has only the product 1, with this name.
func (h *httpReceiver) awaitProduct(t *testing.T, name string) {
	t.Helper()
	eventually(t, time.Minute, func() string {
		h.mu.Lock()
		defer h.mu.Unlock()
		if len(h.docs) != 1 || h.docs["1"]["name"] != name {
			return fmt.Sprintf("got %v, want only %s", h.docs, name)
		}
		return ""
	})
}

func TestStore_TakesOverReceiverOnlyAfterConfirmation(t *testing.T) {
	tier.Set(t, tier.Targets)
	t.Parallel()

	app := &httpReceiver{docs: map[string]map[string]any{}, versions: map[string]int64{}}
	server := httptest.NewServer(app)
	t.Cleanup(server.Close)

	stores := fmt.Sprintf("stores:\n- {name: app, table: public.products, http: {url: %q}}\n", server.URL)
	production, db := installWithProduct(t, "real", stores)
	staging, _ := installWithProduct(t, "dummy", stores)

	production.start(t)
	app.awaitProduct(t, "real")

	staging.start(t)
	staging.followFix(t, "app", condition.ForeignTarget, func(fix string) {
		db.exec("UPDATE products SET name = 'undisturbed'")
		app.awaitProduct(t, "undisturbed")

		app.mu.Lock()
		owner := app.owner
		app.mu.Unlock()
		if problem := missingText("the status", oneLine(staging.mustRun(t, "store", "list", "--json")), owner, "http.url"); problem != "" {
			t.Error(problem)
		}

		staging.fixByCommand(t)(fix)
	})
	app.awaitProduct(t, "dummy")

	// The former owner notices at its next write, and can take the receiver back in the same way.
	db.exec("UPDATE products SET name = 'back'")
	production.followFix(t, "app", condition.ForeignTarget, production.fixByCommand(t))
	app.awaitProduct(t, "back")
}

func TestStore_OverwritesKeysOfApplicationOnlyAfterConfirmation(t *testing.T) {
	tier.Set(t, tier.Targets)
	t.Parallel()

	cache := goredis.NewClient(&goredis.Options{Addr: devtest.Redis(t).Addr()})
	t.Cleanup(func() { noError(t, cache.Close()) })
	prefix := devtest.Topic(t) + ":"
	must(t, cache.HSet(t.Context(), prefix+"1", "reserved", 7).Err())

	s, _ := installWithProduct(t, "real", fmt.Sprintf("stores:\n- {name: cache, table: public.products, redis: {url: %q, prefix: %q}}\n",
		devtest.Redis(t).URL(), prefix))
	requireWarning := func() {
		t.Helper()
		out, _, _ := s.command(t, "check")
		if problem := missingText("check", oneLine(out), "has keys that kafkasync has not written", "redis.prefix"); problem != "" {
			t.Error(problem)
		}
	}
	requireWarning()

	s.start(t)
	s.followFix(t, "cache", condition.ForeignTarget, func(fix string) {
		requireWarning()
		if got, err := cache.HGet(t.Context(), prefix+"1", "reserved").Result(); got != "7" {
			t.Errorf("got %q and %v, want the application's hash", got, err)
		}
		s.fixByCommand(t)(fix)
	})

	s.awaitFollowing(t)
	s.mustRun(t, "store", "wait", "cache")
	if got := cache.Get(t.Context(), prefix+"1").Val(); !strings.Contains(got, `"real"`) {
		t.Errorf("got %q, want the document", got)
	}
}

func TestUpgrade_RecordsOwnerOfExistingIndexAndCache(t *testing.T) {
	tier.Set(t, tier.Soak)
	t.Parallel()

	x := newSharedTargets(t)
	s, _ := x.install("real")
	current := s.binary
	s.binary = release(t, ownerlessRelease)
	n := s.start(t)
	s.awaitFollowing(t)
	before := x.search.mustRequest(t, http.MethodGet, "/_alias", "")
	n.terminate(t)

	s.binary = current
	s.start(t)
	eventually(t, time.Minute, func() string {
		mapping := x.search.mustRequest(t, http.MethodGet, "/_mapping", "")
		owner := x.cache.HGet(t.Context(), x.search.alias+":kafkasync:fill", "owner").Val()
		return missingText("the mapping and the fill's hash", mapping+owner, `"store":"search"`, `"store":"cache"`)
	})
	s.awaitFollowing(t)
	if got := x.search.mustRequest(t, http.MethodGet, "/_alias", ""); got != before {
		t.Errorf("got the index %s, want %s from before the upgrade", got, before)
	}
}
