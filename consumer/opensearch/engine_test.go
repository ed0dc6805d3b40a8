package opensearch_test

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/consumer/consumertest"
	"github.com/kafkasync/kafkasync/consumer/opensearch"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/lib/engine"
)

func TestMain(m *testing.M) { devtest.Main(m) }

type product struct {
	Name  string  `json:"name"`
	Stock any     `json:"stock,omitempty"`
	Price float64 `json:"price,omitempty"`
}

// fixture is a new index on the shared server.
type fixture[K comparable] struct {
	*opensearch.Index[K, product]

	t      *testing.T
	name   string
	client *engine.Client
}

func newFixture[K comparable](t *testing.T, settings string) fixture[K] {
	t.Helper()
	cfg := opensearch.Config{URL: devtest.OpenSearch(t).URL(), Index: strings.ToLower(devtest.Topic(t)), Settings: settings}
	ix, err := opensearch.New[K, product](cfg)
	must(t, err)
	return fixture[K]{ix, t, cfg.Index, &engine.Client{URL: cfg.URL, HTTP: engine.NewHTTPClient(nil)}}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// send sends a request as another program would. INDEX stands for the index's name.
func (f fixture[K]) send(method, path, body string) string {
	f.t.Helper()
	var answer json.RawMessage
	withName := strings.NewReplacer("INDEX", f.name).Replace
	must(f.t, f.client.Send(f.t.Context(), method, withName(path), []byte(withName(body)), &answer))
	return string(answer)
}

func (f fixture[K]) put(version int64, name string, ids ...K) {
	f.t.Helper()
	items := make([]consumer.Item[K, product], len(ids))
	for i, id := range ids {
		items[i] = consumer.Item[K, product]{ID: id, Row: product{Name: name}, Version: version}
	}
	must(f.t, f.Upsert(f.t.Context(), items))
}

// names returns the name in each document.
func (f fixture[K]) names() map[K]string {
	f.t.Helper()
	all := map[K]string{}
	must(f.t, f.Scan(f.t.Context(), func(page map[K]json.RawMessage) error {
		for id, source := range page {
			var p product
			must(f.t, json.Unmarshal(source, &p))
			all[id] = p.Name
		}
		return nil
	}))
	return all
}

func (f fixture[K]) requireNames(want map[K]string) {
	f.t.Helper()
	if got := f.names(); !maps.Equal(got, want) {
		f.t.Fatalf("got %.300s, want %v", fmt.Sprint(got), want)
	}
}

func upTo(n int) []int {
	ids := make([]int, n)
	for i := range ids {
		ids[i] = i
	}
	return ids
}

func TestIndex_KeepsOlderWritesOut(t *testing.T) {
	tier.Set(t, tier.Targets)
	f := newFixture[int](t, "")

	f.put(20, "new", 1, 2, 3)
	f.put(10, "old", 1)
	f.put(20, "repeated", 2)
	must(t, f.Delete(t.Context(), []consumer.Ref[int]{{ID: 1, Version: 12}, {ID: 3, Version: 22}, {ID: 4, Version: 22}}))
	f.put(21, "late", 3, 4)
	f.requireNames(map[int]string{1: "new", 2: "repeated"})

	if got := f.send(http.MethodGet, "/INDEX/_settings", ""); !strings.Contains(got, `"gc_deletes":"1h"`) {
		t.Errorf("got %s, want gc_deletes raised", got)
	}
}

func TestTruncate_DeletesOlderDocumentsForGood(t *testing.T) {
	tier.Set(t, tier.Targets)
	f := newFixture[int](t, `{"settings":{"number_of_shards":3}}`)

	must(t, f.Truncate(t.Context(), 2)) // before the index exists
	f.put(10, "old", upTo(2500)...)
	f.put(30, "new", 7)
	must(t, f.Truncate(t.Context(), 20))
	f.put(12, "late", 8)
	f.requireNames(map[int]string{7: "new"})
}

// OpenSearch 3 would end a bare range query before it reaches these documents.
func TestStale_FindsFewAmongManyRewrittenDocuments(t *testing.T) {
	tier.Set(t, tier.Targets)
	f := newFixture[int](t, "")
	gone := []int{15_000, 17_000, 19_000}

	f.put(10, "old", upTo(20_000)...)
	f.send(http.MethodPost, "/INDEX/_refresh", "")
	f.put(20, "new", slices.DeleteFunc(upTo(20_000), func(id int) bool { return slices.Contains(gone, id) })...)

	got, err := f.Stale(t.Context(), 20)
	if slices.Sort(got); err != nil || !slices.Equal(got, gone) {
		t.Errorf("got %v (%v), want %v", got, err, gone)
	}
}

func TestSync_TakesOverExistingIndexAtSweep(t *testing.T) {
	tier.Set(t, tier.Targets)
	f := newFixture[int](t, "")

	f.send(http.MethodPut, "/INDEX-1", `{"aliases":{"INDEX":{}},"mappings":{"dynamic":"strict","properties":{"name":{"type":"text"}}}}`)
	var documents strings.Builder
	for id := range 7000 { // more than one call of Stale returns
		fmt.Fprintf(&documents, "{\"index\":{\"_id\":\"%d\"}}\n{\"name\":\"by another indexer\"}\n", id)
	}
	f.send(http.MethodPost, "/INDEX/_bulk", documents.String())

	s := f.Sync("public.products", func(_ context.Context, ids []int) (map[int]product, error) {
		rows := map[int]product{1: {Name: "first"}, 6999: {Name: "last"}}
		maps.DeleteFunc(rows, func(id int, _ product) bool { return !slices.Contains(ids, id) })
		return rows, nil
	})
	sweep := consumertest.Change("products", "public.products", 1)
	sweep.Op, sweep.Sweep, sweep.Seq = kafkasync.Refreshed, 100, 110

	must(t, s.Handle(t.Context(), []kafkasync.Message{sweep}))
	f.requireNames(map[int]string{1: "first", 6999: "last"})
}

func TestUpsert_FailsOnlyMessagesOfRejectedDocuments(t *testing.T) {
	tier.Set(t, tier.Targets)
	f := newFixture[string](t, `{"mappings":{"properties":{"stock":{"type":"long"}}}}`)

	items := []consumer.Item[string, product]{
		{ID: "good", Row: product{Name: "teapot", Stock: 3}},
		{ID: "malformed", Row: product{Name: "kettle", Stock: "many"}},
		{ID: strings.Repeat("long", 200)},
		{ID: "no JSON", Row: product{Stock: func() {}}},
	}
	for i := range items {
		items[i].Version, items[i].Message.Offset = 2, int64(i)
	}

	got := fmt.Sprint(f.Upsert(t.Context(), items))
	for i := range items {
		if failed := strings.Contains(got, fmt.Sprintf("offset %d ", i)); failed != (i > 0) {
			t.Errorf("got %s, want all messages but the first failed", got)
		}
	}
	f.requireNames(map[string]string{"good": "teapot"})

	f.send(http.MethodPut, "/INDEX/_settings", `{"index.blocks.write":true}`)
	got = fmt.Sprint(f.Upsert(t.Context(), items[:1]))
	if !strings.Contains(got, "to fix: remove the block") || strings.Contains(got, "offset") {
		t.Errorf("got %s from a blocked index, want an error of the batch with its fix", got)
	}
}

func TestUpsert_CutsOffNoFraction(t *testing.T) {
	tier.Set(t, tier.Targets)
	f := newFixture[int](t, "")
	upsert := func(id int, p product) error {
		return f.Upsert(t.Context(), []consumer.Item[int, product]{{ID: id, Row: p, Version: 2}})
	}

	must(t, upsert(1, product{Price: 10, Stock: 10}))
	must(t, upsert(2, product{Price: 9.5}))
	if err := upsert(3, product{Stock: 9.5}); err == nil {
		t.Error("got no error for a fraction in a guessed integer, want a rejection")
	}

	f.send(http.MethodPost, "/INDEX/_refresh", "")
	got := f.send(http.MethodPost, "/INDEX/_count?filter_path=count", `{"query":{"range":{"price":{"gt":9.2,"lt":9.8}}}}`)
	if got != `{"count":1}` {
		t.Errorf("got %s, want the price 9.5 found", got)
	}
}

func TestUpsert_DeletesOldCopiesOfRejectedDocumentsUpToLimit(t *testing.T) {
	tier.Set(t, tier.Targets)
	f := newFixture[int](t, `{"mappings":{"properties":{"stock":{"type":"long"}}}}`)
	reject := func(ids ...int) (left int) {
		items := make([]consumer.Item[int, product], len(ids))
		for i, id := range ids {
			items[i] = consumer.Item[int, product]{ID: id, Row: product{Stock: "many"}, Version: 4}
		}

		if err := f.Upsert(t.Context(), items); err == nil {
			t.Error("got no error, want rejections")
		}
		return len(f.names())
	}

	f.put(2, "public", upTo(300)...)
	if left := reject(upTo(300)...); left != 200 {
		t.Errorf("got %d documents under a broken mapping, want 200", left)
	}

	f.put(4, "repaired", 0)
	if left := reject(299); left != 200 {
		t.Errorf("got %d documents after one was repaired and another rejected, want 200", left)
	}
}

func TestIndex_ReadsBackCompositeIDs(t *testing.T) {
	tier.Set(t, tier.Targets)
	type key struct {
		Tenant string
		Line   int64
	}
	f := newFixture[key](t, "")
	stored, absent := key{`a/"ü"`, 1<<53 + 1}, key{`a/"ü"`, 1 << 53}

	f.put(2, "teapot", stored)
	f.requireNames(map[key]string{stored: "teapot"})

	docs, err := f.Read(t.Context(), []key{stored, absent})
	if err != nil || len(docs) != 1 || !f.Equal(product{Name: "teapot"}, docs[stored]) || f.Equal(product{}, docs[stored]) {
		t.Errorf("got %q (%v), want only the teapot", slices.Collect(maps.Values(docs)), err)
	}

	for want, ids := range map[bool][]key{true: {stored}, false: {stored, absent}} {
		if got, err := f.HasAll(t.Context(), ids); err != nil || got != want {
			t.Errorf("%v: got %t (%v), want %t", ids, got, err, want)
		}
	}
}

func TestIndex_FailsWritesThatForeignVersionsKeepOut(t *testing.T) {
	tier.Set(t, tier.Targets)
	f := newFixture[int](t, "")
	now := time.Now()
	version := 2 * now.UnixMicro()

	f.put(version+2*time.Hour.Microseconds(), "by a clock that is ahead", 1)
	f.put(version, "outdated", 1)

	f.send(http.MethodPut, fmt.Sprint("/INDEX/_doc/2?version_type=external&version=", now.UnixNano()), `{"name":"old"}`)
	for call, err := range map[string]error{
		"Upsert":   f.Upsert(t.Context(), []consumer.Item[int, product]{{ID: 2, Version: version}}),
		"Delete":   f.Delete(t.Context(), []consumer.Ref[int]{{ID: 2, Version: version}}),
		"Truncate": f.Truncate(t.Context(), version),
	} {
		if !strings.Contains(fmt.Sprint(err), "give the consumer a new index") {
			t.Errorf("%s: got %v, want an error with its fix", call, err)
		}
	}
}

func TestTruncate_DeletesEachDocumentOnceForAllPartitions(t *testing.T) {
	tier.Set(t, tier.Targets)
	f := newFixture[int](t, "")
	f.put(10, "old", upTo(3000)...)

	var partitions sync.WaitGroup
	for range 12 {
		partitions.Go(func() {
			if err := f.Truncate(t.Context(), 20); err != nil {
				t.Error(err)
			}
		})
	}
	partitions.Wait()

	got := f.send(http.MethodGet, "/INDEX/_stats/indexing?filter_path=_all.primaries.indexing.delete_total", "")
	if !strings.Contains(got, ":3000}") {
		t.Errorf("got %s, want 3000 deletes", got)
	}
}

func TestEqual_AcceptsVectorsAsEngineReturnsThem(t *testing.T) {
	tier.Set(t, tier.Targets)
	f := newFixture[int](t, "")

	// Where the engine lacks that type, the first write creates the index.
	const mapping = `{"mappings":{"properties":{"stock":{"type":"dense_vector","dims":3}}}}`
	err := f.client.Send(t.Context(), http.MethodPut, "/"+f.name, []byte(mapping), nil)
	if !strings.Contains(fmt.Sprint(err), "No handler for type") {
		must(t, err)
	}

	rows := map[int]product{1: {Stock: []float64{1.0 / 3, 0.7, -2e-5}}, 2: {Name: "without a vector"}}
	for id, row := range rows {
		must(t, f.Upsert(t.Context(), []consumer.Item[int, product]{{ID: id, Row: row, Version: 2}}))
	}

	scanned := map[int]json.RawMessage{}
	must(t, f.Scan(t.Context(), func(page map[int]json.RawMessage) error {
		maps.Copy(scanned, page)
		return nil
	}))
	read, err := f.Read(t.Context(), []int{1, 2})
	must(t, err)

	for _, docs := range []map[int]json.RawMessage{scanned, read} {
		other := product{Stock: []float64{1.0 / 3, 0.6, -2e-5}}
		if !f.Equal(rows[1], docs[1]) || !f.Equal(rows[2], docs[2]) || f.Equal(other, docs[1]) {
			t.Errorf("got %s and %s, want each equal to its own row alone", docs[1], docs[2])
		}
	}
}

func TestIndex_FollowsSmallResultWindow(t *testing.T) {
	tier.Set(t, tier.Targets)
	f := newFixture[int](t, `{"settings":{"number_of_shards":3}}`)
	f.put(10, "old", upTo(300)...)
	f.send(http.MethodPut, "/INDEX/_settings", `{"index.max_result_window":50}`)
	f.send(http.MethodPost, "/INDEX/_refresh", "")

	if got, err := f.HasAll(t.Context(), upTo(300)); err != nil || !got {
		t.Errorf("got %t (%v), want all documents found", got, err)
	}

	f.put(30, "new", 7)
	must(t, f.Truncate(t.Context(), 20))
	f.requireNames(map[int]string{7: "new"})
}
