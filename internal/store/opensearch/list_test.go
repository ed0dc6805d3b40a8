package opensearch_test

import (
	"math"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/store/opensearch"
	"github.com/kafkasync/kafkasync/internal/store/target"
)

// writeNumbered writes the documents with the IDs from, from+1, ..., to-1.
func (f indexFixture) writeNumbered(t *testing.T, from, to int) {
	t.Helper()

	var docs []target.Document
	for n := from; n < to; n++ {
		docs = append(docs, doc(strconv.Itoa(n)))
	}

	_, err := f.Write(t.Context(), "1", docs)
	must(t, err)
}

func TestList_ResumesInAnotherProcessAndListsEachDocumentOnce(t *testing.T) {
	tier.Set(t, tier.Smoke)
	t.Parallel()
	e := open(t, `{"settings":{"number_of_shards":3}}`)
	e.createGeneration(t, "1")

	// The rewrites leave a gap in the sequence numbers, which is wider than a page.
	e.writeNumbered(t, 0, 1500)
	for range 5 {
		e.writeNumbered(t, 1500, 3000)
	}
	e.rawRequest(t, http.MethodPut, "ALIAS-1/_doc/foreign", `{}`)

	// Neither the rewrites nor another writer's document count.
	if added := e.CountAdded("1"); added != 3000 {
		t.Errorf("got %d added documents, want 3000", added)
	}

	var all []string
	pages := 0
	for cursor := ""; pages == 0 || cursor != ""; pages++ {
		restarted := newIndex(t, opensearch.Config{URL: e.url, Index: e.alias}, "")
		ids, next, err := restarted.List(t.Context(), "1", math.MaxInt64, cursor)
		must(t, err)
		all = append(all, ids...)
		cursor = next

		// A listing must not chase these, although they may fill up a shard that has fewer writes.
		e.writeNumbered(t, 10_000, 11_200)
		must(t, e.Refresh(t.Context(), "1"))
		if pages > 10 {
			t.Fatalf("got the cursor %s after %d pages, want the end", cursor, pages)
		}
	}

	all = slices.DeleteFunc(all, func(id string) bool { return len(id) == len("10000") })
	if distinct := slices.Compact(slices.Sorted(slices.Values(all))); len(all) != 3001 || len(distinct) != 3001 {
		t.Errorf("got %d IDs, of which %d are distinct, want each of 3001 once", len(all), len(distinct))
	}
}

func TestDataLossCounter_RestoresMemoryOfDeletes(t *testing.T) {
	tier.Set(t, tier.Stores)
	e := open(t, "")
	requireHour := func(when string) {
		t.Helper()
		if got := e.rawRequest(t, "GET", "ALIAS-1/_settings", ""); !strings.Contains(got, `"gc_deletes":"1h"`) {
			t.Errorf("%s: got %s, want gc_deletes raised", when, got)
		}
	}

	e.createGeneration(t, "1")
	requireHour("in a new index")

	e.rawRequest(t, "PUT", "ALIAS-1/_settings", `{"index.gc_deletes": null}`)
	must(t, e.CheckAndRaiseDataLossCounter(t.Context(), "1", 0, 1))
	requireHour("after a process has died while freeing memory")
}

func TestSearches_FollowSmallResultWindow(t *testing.T) {
	tier.Set(t, tier.Integration)
	e := open(t, `{"settings": {"max_result_window": 5}}`)
	e.createAndServe(t, "1", slices.Repeat([]string{"{}"}, 20)...)

	_, _, err := e.ListDocsAwaitingEmbedding(t.Context(), "1", 100)
	must(t, err)

	must(t, e.DeleteBelowVersion(t.Context(), "1", 4))
	must(t, e.Refresh(t.Context(), "1"))
	e.requireCount(t, "ALIAS", `{"match_all": {}}`, 0)
}
