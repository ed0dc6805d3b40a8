package opensearch

import (
	"context"
	"net/http"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/store/target"
)

func TestReads_RejectPartialResults(t *testing.T) {
	for _, answer := range []string{
		`{"timed_out":true,"_shards":{"total":4,"successful":4}}`,
		`{"_shards":{"total":4,"successful":3,"failed":1}}`,
		// Unassigned shards need not count as failed.
		`{"_shards":{"total":4,"successful":1,"failed":0}}`,
	} {
		x := newScriptedIndex(t, anyURL, func(context.Context, string) (int, string) { return http.StatusOK, answer })
		x.docValues.Store("1", true)

		_, count := x.Count(t.Context(), "1")
		_, _, list := x.List(t.Context(), "1", 5, "0+1000/5000")
		_, hashes := x.DocumentHashes(t.Context(), "1", []string{"7"})
		for read, err := range map[string]error{"Count": count, "List": list, "Hashes": hashes} {
			if !errorMatches(err, "partial result") {
				t.Errorf("%s with the response %s: got %v, want an error", read, answer, err)
			}
		}
	}
}

func TestDocumentHashSearch_UsesPrimaryShardsIfEngineSupportsIt(t *testing.T) {
	for elasticsearch, want := range map[bool]int{false: 3, true: 1} {
		onPrimary := 0
		x := newScriptedIndex(t, anyURL, func(_ context.Context, request string) (int, string) {
			if strings.Contains(request, "preference=_primary") {
				onPrimary++
				if elasticsearch {
					return http.StatusBadRequest, `{"error":{"reason":"no Preference for [_primary]"}}`
				}
			}
			return http.StatusOK, `{"hits":{"hits":[{"_id":"7"}]}}`
		})
		x.docValues.Store("1", true)

		for range 3 {
			if hashes, err := x.DocumentHashes(t.Context(), "1", []string{"7"}); err != nil || len(hashes) != 1 {
				t.Fatalf("got %v, %v, want one hash", hashes, err)
			}
		}
		if onPrimary != want {
			t.Errorf("Elasticsearch %t: got %d requests for primaries, want %d", elasticsearch, onPrimary, want)
		}
	}
}

func TestWrite_RetriesDocumentsOneByOneIfEmbeddingModelFailsBulkRequest(t *testing.T) {
	x := newScriptedIndex(t, anyURL, func(_ context.Context, request string) (int, string) {
		var items []string
		for _, id := range []string{`"_id":"sound"`, `"_id":"long"`} {
			if strings.Contains(request, id) {
				items = append(items, `{"index":{`+id+`,"status":400,"error":{"type":"status_exception",`+
					`"reason":"Error from remote service: {}"}}}`)
			}
		}
		if !strings.Contains(request, "long") {
			return http.StatusOK, `{"errors":false}`
		}
		return http.StatusOK, `{"errors":true,"items":[` + strings.Join(items, ",") + `]}`
	})

	rejected, err := x.Write(t.Context(), "1", []target.Document{
		{ID: "sound", Version: 2, Body: []byte("{}")}, {ID: "long", Version: 2, Body: []byte("{}")},
	})
	if err != nil || len(rejected) != 1 || !errorMatches(rejected["long"], "remote service") {
		t.Errorf("got %v and the rejections %v, want only the long document rejected", err, rejected)
	}
}
