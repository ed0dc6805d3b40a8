package e2e_test

import (
	"context"
	"encoding/json"
	"fmt"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// The bounds that docs/reference/limits.md states.
const (
	maxEmbeddedMemoryMB   = 170      // allocated by each of the two processes
	maxEmbeddedPerMessage = 150      // bytes on disk
	maxEmbeddedOverhead   = 32 << 20 // bytes on disk in addition to the messages
)

// newNarrowTableSandbox creates a table of two columns, and the config file of a node with kafka:
// embedded that stores the table in a target.
func newNarrowTableSandbox(t *testing.T, rows int, target string) (s *sandbox, url string) {
	t.Helper()
	url = devtest.Database(t)
	execute(t, url,
		"CREATE TABLE items (id bigint, n int NOT NULL) WITH (fillfactor = 50)",
		fmt.Sprintf("INSERT INTO items SELECT generate_series(1, %d), 0", rows),
		"ALTER TABLE items ADD PRIMARY KEY (id)",
		"VACUUM ANALYZE items")

	pipeline := pipelineText(fmt.Sprint("narrow", lastID.Add(1)), url, "- {match: public.items, delay: 0}")
	s = newSandbox(t, plainBuild, "embedded", pipeline+"\n  backfill_rate: max")
	s.write(t, s.text(t)+fmt.Sprintf("stores:\n- {name: items, table: public.items, %s}\n", target))
	return s, url
}

// diskUse returns the bytes in the node's data_dir.
func (s *sandbox) diskUse(t testing.TB) (bytes int64) {
	t.Helper()
	noError(t, filepath.WalkDir(filepath.Join(s.dir, "data"), func(_ string, entry fs.DirEntry, err error) error {
		if err == nil {
			// the node may have deleted the file meanwhile
			if info, err := entry.Info(); err == nil {
				bytes += info.Size()
			}
		}
		return nil
	}))
	return bytes
}

// embeddedUsage is what a node and the store process that it has started use.
type embeddedUsage struct {
	sandbox     *sandbox
	node, store *devtest.Memory
}

func watchUsage(t testing.TB, n *node) embeddedUsage {
	t.Helper()
	u := embeddedUsage{sandbox: n.sandbox, node: devtest.WatchMemory(t, n.PID())}

	eventually(t, time.Minute, func() string {
		all, _ := filepath.Glob("/proc/[0-9]*/status") // the pattern is valid
		for _, file := range all {
			status, err := os.ReadFile(file)
			if err != nil || !strings.Contains(string(status), fmt.Sprintf("\nPPid:\t%d\n", n.PID())) {
				continue
			}

			pid, err := strconv.Atoi(filepath.Base(filepath.Dir(file)))
			noError(t, err)
			u.store = devtest.WatchMemory(t, pid)
			return ""
		}
		return "the node has no store process"
	})
	return u
}

func (u embeddedUsage) describe(t testing.TB) string {
	t.Helper()
	return fmt.Sprintf("peak memory of the node %d MB, of the store process %d MB; data_dir %d MB",
		u.node.PeakMB(), u.store.PeakMB(), u.sandbox.diskUse(t)/1e6)
}

// All changes are within one retention period, so the broker keeps all of their messages.
func TestEmbeddedBroker_BoundsMemoryAndDisk(t *testing.T) {
	tier.Set(t, tier.Soak)
	const rows, steps = 500, 10 // with few rows, a batch of messages needs few loads
	perStep := max(1, envInt(t, "E2E_ROWS", 500_000)/rows/steps)
	rounds := steps*perStep + 1

	app := &httpReceiver{docs: map[string]map[string]any{}, versions: map[string]int64{}}
	server := httptest.NewServer(app)
	t.Cleanup(server.Close)
	s, url := newNarrowTableSandbox(t, rows, fmt.Sprintf("http: {url: %q}", server.URL))
	usage := watchUsage(t, s.start(t))
	s.awaitFollowing(t)

	began := time.Now()
	for step := 1; step <= steps; step++ {
		updates := slices.Repeat([]string{"UPDATE items SET n = n + 1"}, perStep)
		execute(t, url, append([]string{"SET synchronous_commit = off"}, updates...)...)
		t.Logf("%d changes committed after %s: %s",
			step*perStep*rows, time.Since(began).Round(time.Second), usage.describe(t))
	}
	// with a synchronous commit, which flushes the others
	execute(t, url, "UPDATE items SET n = n + 1")
	eventually(t, 30*time.Minute, func() string {
		if _, stderr, code := s.command(t, "store", "wait", "items"); code != 0 {
			t.Logf("the store is behind after %s: %s", time.Since(began).Round(time.Second), usage.describe(t))
			return stderr
		}
		return ""
	})

	docs, _ := (&storeCluster{app: app}).received(t.Context())
	for id := 1; id <= rows; id++ {
		if got := docs[fmt.Sprint(id)]; got["n"] != float64(rounds) {
			t.Fatalf("document %d: got %v, want n = %d", id, got, rounds)
		}
	}

	disk := s.diskUse(t)
	t.Logf("%d changes in %s: %s", rounds*rows, time.Since(began).Round(time.Second), usage.describe(t))
	if max(usage.node.PeakMB(), usage.store.PeakMB()) > maxEmbeddedMemoryMB {
		t.Errorf("got %s, want at most %d MB of memory in each process", usage.describe(t), maxEmbeddedMemoryMB)
	}
	if limit := int64((rounds+1)*rows*maxEmbeddedPerMessage + maxEmbeddedOverhead); disk > limit {
		t.Errorf("got %d bytes on disk, want at most %d", disk, limit)
	}
}

// The test prints the times of docs/internals/benchmarks.md, and asserts none. With -run
// NAME/load it ends after the initial load.
func TestEmbeddedBroker_LargeIndexIsRecheckedWithoutWritesAfterNodeIsKilled(t *testing.T) {
	tier.Set(t, tier.Soak)
	rows := envInt(t, "E2E_REPAIR_ROWS", 50_000)

	devtest.InstallComponents(t, devstack.ComponentOpenSearch)
	// as in the benchmarks
	engine, err := devstack.StartOpenSearchWithJVMOptions(t.Context(), "-Xms1g -Xmx1g")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { noError(t, engine.Close()) })

	search := searchIndex{engine.URL(), "items"}
	s, _ := newNarrowTableSandbox(t, rows, fmt.Sprintf("opensearch: {url: %q, index: %s}", search.url, search.alias))
	began := time.Now()
	n := s.start(t)
	usage := watchUsage(t, n)

	// A load is complete once the index has had the given number of writes and the store has
	// finished its sweep or its pass.
	await := func(t *testing.T, writes int) {
		eventually(t, time.Hour, func() string {
			sleep(t, 250*time.Millisecond)
			got, err := search.writes(t.Context())
			if err != nil || got < writes {
				return fmt.Sprintf("got %d writes, %v, want %d", got, err, writes)
			}
			status, err := s.fullStatus(t.Context())
			if err != nil || len(status.Stores) != 1 || status.Stores[0].State != api.StoreFollowing {
				return fmt.Sprintf("got %+v, %v, want one store that is following", status.Stores, err)
			}
			return ""
		})
		took := time.Since(began)
		t.Logf("%d rows in %.1f s, %.0f rows/s: %s",
			rows, took.Seconds(), float64(rows)/took.Seconds(), usage.describe(t))
	}

	t.Run("load", func(t *testing.T) { await(t, rows) })
	t.Run("repair", func(t *testing.T) {
		loaded, err := search.writes(t.Context())
		if err != nil {
			t.Fatalf("the repair needs the subtest load: %v", err)
		}

		n.kill(t)
		began = time.Now()
		n = s.start(t)
		usage = watchUsage(t, n)
		await(t, loaded)
		if got, err := search.writes(t.Context()); err != nil || got != loaded {
			t.Errorf("got %d writes, %v, want none", got-loaded, err)
		}
	})
}

// writes returns how many documents were written to the index, overwritten ones included.
func (s searchIndex) writes(ctx context.Context) (int, error) {
	body, err := s.request(ctx, http.MethodGet, "/_stats/indexing", "")
	if err != nil {
		return 0, err
	}
	var stats struct {
		All struct {
			Primaries struct {
				Indexing struct {
					Total int `json:"index_total"`
				} `json:"indexing"`
			} `json:"primaries"`
		} `json:"_all"`
	}
	err = json.Unmarshal([]byte(body), &stats)
	return stats.All.Primaries.Indexing.Total, err
}
