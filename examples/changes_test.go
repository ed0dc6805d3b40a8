package examples_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/kafka/tail"
)

func TestChangeExamples_AreShort(t *testing.T) {
	tier.Set(t, tier.Examples)
	notCode := regexp.MustCompile(`(?ms)^package [^\n]*|^import \(.*?\)|^\s*//[^\n]*`)

	for _, path := range []string{"invalidator/invalidator.go", "notifier/notifier.go"} {
		lines := strings.Split(notCode.ReplaceAllString(string(readFile(t, path)), ""), "\n")
		if got := len(slices.DeleteFunc(lines, func(line string) bool { return line == "" })); got > 40 {
			t.Errorf("%s: got %d lines of code, want at most the README's 40", path, got)
		}
	}
}

// newChangesFixture sets up the README's tables, and its rule for one of them. The statement
// inserts the rows of the initial snapshot.
func newChangesFixture(t *testing.T, example, table, insert string) *fixture {
	t.Helper()
	const heading = "## Acting on changes"
	f := prepareFixture(t, "./"+example)

	rules := string(readmeBlockAfter(t, heading, "yaml"))
	own := regexp.MustCompile(`match: ` + table + `[^}]*`).FindString(rules)
	f.rules = fmt.Sprintf("    tables: [{%s, topic: %s, delay: %s}]\n", own, f.topic, delay)

	f.exec(t, string(readmeBlockAfter(t, heading, "sql")))
	f.exec(t, insert)
	f.startNode(t)
	f.eventually(t, func() string {
		var hasSweep bool
		topic := tail.Options{Brokers: []string{f.brokers}, Topic: f.topic, FromBeginning: true, ToEnd: true}
		err := tail.Run(t.Context(), topic, func(m kafkasync.Message) error {
			hasSweep = hasSweep || m.Sweep > 0
			return nil
		})
		return problem(err, hasSweep, "got no sweep, want the initial snapshot to end")
	})
	return f
}

// awaitStart waits until an example has chosen its offsets, because it skips what came before.
func (f *fixture) awaitStart(t *testing.T, example string) {
	t.Helper()
	f.eventually(t, func() string {
		lags, err := consumer.Lag(t.Context(), f.consumerOf(example))
		isNew := slices.ContainsFunc(lags, func(p consumer.PartitionLag) bool { return p.Done < 0 })
		return problem(err, !isNew, "got the offsets %v, want one for each partition", lags)
	})
}

func (f *fixture) consumerOf(example string) consumer.Config {
	return consumer.Config{Brokers: []string{f.brokers}, Topics: []string{f.topic}, Name: f.group(example)}
}

func (f *fixture) command(t *testing.T, args ...string) string {
	t.Helper()
	out, err := exec.CommandContext(t.Context(), filepath.Join(f.bin, "kafkasync"), append(args, "-c", f.config)...).CombinedOutput()
	if err != nil {
		t.Fatalf("kafkasync %s: %v\n%s", args, err, out)
	}
	return string(out)
}

func TestInvalidator_EvictsOldSlugsAndParents(t *testing.T) {
	tier.Set(t, tier.Examples)
	f := newChangesFixture(t, "invalidator", "public.pages",
		"INSERT INTO pages VALUES (1, 'home', NULL), (2, 'blog', 1), (3, 'post', 2), (4, 'about', 1)")
	cache := f.startRedis(t)
	f.startExample(t, "invalidator", 0, cache.Options().Addr, filepath.Join(f.bin, "invalidator"))
	f.awaitStart(t, "invalidator")

	all := []string{"children:1", "children:2", "children:4", "slug:about", "slug:news", "slug:post"}
	fill := func() {
		for _, key := range all {
			if err := cache.Set(t.Context(), key, "cached", 0).Err(); err != nil {
				t.Fatal(err)
			}
		}
	}
	awaitLeft := func(want ...string) {
		f.eventually(t, func() string {
			got, err := cache.Keys(t.Context(), "*").Result()
			slices.Sort(got)
			return problem(err, slices.Equal(got, want), "got the entries %v, want %v", got, want)
		})
	}

	fill()
	f.exec(t, "UPDATE pages SET body = 'text'; UPDATE pages SET slug = 'news', parent_id = 4 WHERE id = 3")
	awaitLeft("children:1", "slug:about")

	// A slow reader caches the old row, which only the delay message evicts.
	fill()
	awaitLeft("children:1", "slug:about")

	fill()
	f.exec(t, "DELETE FROM pages WHERE id = 4")
	awaitLeft("children:2", "children:4", "slug:news", "slug:post")

	f.exec(t, "TRUNCATE pages")
	awaitLeft()
}

// shipmentHook records the orders of the calls that it has accepted.
type shipmentHook struct {
	mu      sync.Mutex
	orders  []string
	refused string
}

func (w *shipmentHook) ServeHTTP(response http.ResponseWriter, r *http.Request) {
	w.mu.Lock()
	defer w.mu.Unlock()

	if order := r.FormValue("order"); order == w.refused {
		response.WriteHeader(http.StatusServiceUnavailable)
	} else {
		w.orders = append(w.orders, order)
	}
}

func (w *shipmentHook) refuse(order string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.refused = order
}

func (w *shipmentHook) calls() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return strings.Join(slices.Sorted(slices.Values(w.orders)), " ")
}

func TestNotifier_AnnouncesEachShipmentOnce(t *testing.T) {
	tier.Set(t, tier.Examples)
	f := newChangesFixture(t, "notifier", "public.orders",
		"INSERT INTO orders VALUES (1, 'shipped'), (2, 'open'), (3, 'open'), (4, 'open'), (5, 'open')")
	announced := f.startRedis(t)

	hook := new(shipmentHook)
	server := httptest.NewServer(hook)
	t.Cleanup(server.Close)

	start := func() *devstack.Program {
		return f.startExample(t, "notifier", 0, announced.Options().Addr, "WEBHOOK="+server.URL, filepath.Join(f.bin, "notifier"))
	}
	wantCalls := func(after, want string) {
		f.awaitConsumed(t, "notifier")
		if got := hook.calls(); got != want {
			t.Fatalf("after %s: got calls for the orders %q, want %q", after, got, want)
		}
	}

	notifier := start()
	f.awaitStart(t, "notifier")
	f.exec(t, "UPDATE orders SET state = 'shipped' WHERE id = 2; UPDATE orders SET note = 'edited'")
	f.exec(t, `UPDATE orders SET state = 'shipped' WHERE id = 3; UPDATE orders SET state = 'open' WHERE id = 3;
		UPDATE orders SET state = 'shipped' WHERE id = 3`)
	f.command(t, "backfill", "start", "shop", "--table", "public.orders", "--watch")
	wantCalls("two equal changes in a transaction, and a backfill", "2 3 3")

	f.terminate(t, notifier)
	if _, err := consumer.Reset(t.Context(), f.consumerOf("notifier"), consumer.Earliest()); err != nil {
		t.Fatal(err)
	}
	start()
	wantCalls("a replay", "2 3 3")

	hook.refuse("4")
	f.exec(t, "UPDATE orders SET state = 'shipped' WHERE id > 3; UPDATE orders SET state = 'delivered' WHERE id = 4")
	f.eventually(t, func() string {
		return problem(nil, hook.calls() == "2 3 3 5", "got the calls %q, want order 5 too", hook.calls())
	})
	hook.refuse("")
	wantCalls("an outage", "2 3 3 4 5")

	if story := f.command(t, "consumer", "explain", f.group("notifier"), "public.orders", "4"); !strings.Contains(story, `["shipped","delivered"]`) {
		t.Errorf("got\n%s\nwant the changes of order 4", story)
	}
	if got := announced.DBSize(t.Context()).Val(); got != 5 {
		t.Errorf("got %d keys in Redis, want one for each call", got)
	}
}
