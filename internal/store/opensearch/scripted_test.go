package opensearch

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/engine"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/target"
)

// scriptedEngine simulates engines and failures that the test server cannot. It receives each
// request as "METHOD URI BODY".
type scriptedEngine func(ctx context.Context, request string) (status int, body string)

func (s scriptedEngine) RoundTrip(r *http.Request) (*http.Response, error) {
	body, err := io.ReadAll(r.Body)
	if err != nil {
		return nil, err
	}

	status, answer := s(r.Context(), r.Method+" "+r.URL.RequestURI()+" "+string(body))
	if err := r.Context().Err(); err != nil {
		return nil, err
	}

	w := httptest.NewRecorder()
	w.Header().Set("Location", "https://search.example/secret")
	w.WriteHeader(status)
	_, _ = w.WriteString(answer)
	response := w.Result()
	response.Request = r
	return response, nil
}

func newScriptedIndex(t *testing.T, url string, s scriptedEngine) *Index {
	t.Helper()
	x, err := New(Config{URL: url, Index: "p"}, "search")
	if err != nil {
		t.Fatal(err)
	}
	x.client.HTTP.Transport = s
	return x
}

const anyURL = "http://search.example"

func errorMatches(err error, want string) bool {
	return (err != nil) == (want != "") && strings.Contains(fmt.Sprint(err), want)
}

func TestBulk_ClassifiesItemErrors(t *testing.T) {
	for name, c := range map[string]struct{ item, rejected, err string }{
		"a newer version": {
			item: `"index":{"_id":"7","status":409,"error":{"type":"version_conflict_engine_exception"}}`,
		},
		"another program's version": {
			item: `"index":{"_id":"7","status":409,"error":{"type":"version_conflict_engine_exception",` +
				`"reason":"[7]: version conflict, current version [20270110001425000] is higher than the one provided [3599078400000000]"}}`,
			rejected: engine.ForeignVersionReason + "; stop that program, and rebuild the store",
		},
		"a model that is not deployed": {
			item: `"index":{"_id":"7","status":409,"error":{"type":"status_exception","reason":"model is not deployed"}}`,
			err:  "409 model is not deployed",
		},
		"a model that is not deployed, on OpenSearch": {
			item: `"index":{"_id":"7","status":400,` +
				`"error":{"type":"illegal_argument_exception","reason":"Model not ready yet."}}`,
			err: "400 Model not ready",
		},
		"a missing nested pipeline": {
			item: `"index":{"_id":"7","status":400,` +
				`"error":{"type":"illegal_argument_exception","reason":"Pipeline processor configured for non-existent pipeline [x]"}}`,
			err: "cannot write to the index p-1",
		},
		"a value that looks like an error of the index": {
			item: `"index":{"_id":"7","status":400,` +
				`"error":{"type":"mapper_parsing_exception","reason":"failed to parse 'pipeline with id [x] does not exist'"}}`,
			rejected: "failed to parse",
		},
		"a fail processor": {
			item:     `"index":{"_id":"7","status":500,"error":{"type":"fail_processor_exception","reason":"no price"}}`,
			rejected: "no price",
		},
		"a fail processor in a nested pipeline": {
			item: `"index":{"_id":"7","status":500,` +
				`"error":{"type":"exception","caused_by":{"type":"fail_processor_exception","reason":"no price"}}}`,
			rejected: "no price",
		},
		"another processor": {
			item: `"index":{"_id":"7","status":500,"error":{"type":"null_pointer_exception"}}`,
			err:  `cannot write a document to p-1: document "7"`,
		},
		"a delete on an overloaded shard": {
			item: `"delete":{"_id":"7","_index":"p-1-write","status":429,"error":{"type":"es_rejected_execution_exception"}}`,
			err:  "overloaded",
		},
	} {
		x := newScriptedIndex(t, anyURL, func(_ context.Context, request string) (int, string) {
			if !strings.HasPrefix(request, "POST /p-1-write/_bulk") {
				t.Errorf("%s: got the request %s, want only the bulk", name, request)
			}
			return http.StatusOK, `{"errors":true,"items":[{` + c.item + `}]}`
		})

		rejected, err := x.Write(t.Context(), "1", []target.Document{{ID: "7", Version: 2}})
		if !errorMatches(err, c.err) || !errorMatches(rejected["7"], c.rejected) {
			t.Errorf("%s: got %v and the rejections %v, want %q and %q", name, err, rejected, c.err, c.rejected)
		}
	}
}

func TestRemove_AdvisesWaitingOnlyIfThatHelps(t *testing.T) {
	for kind, want := range map[string]string{
		"snapshot_in_progress_exception": "to fix: wait until the snapshot",
		"illegal_argument_exception":     "DELETE /p-1",
	} {
		x := newScriptedIndex(t, anyURL, func(_ context.Context, request string) (int, string) {
			switch {
			case strings.HasPrefix(request, "DELETE"):
				return http.StatusBadRequest, `{"error":{"type":"` + kind + `"}}`
			case strings.HasPrefix(request, "GET /p-1 "):
				return http.StatusOK, `{"p-1":{}}`
			}
			return http.StatusOK, `{"p-2":{}}`
		})

		if err := x.Remove(t.Context(), "1"); !errorMatches(err, want) {
			t.Errorf("%s: got %v, want %q", kind, err, want)
		}
	}
}

func TestWrite_TimeoutIsNoOutage(t *testing.T) {
	for _, proxyTimeout := range []time.Duration{time.Hour, 30 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			_, err := newScriptedIndex(t, anyURL, func(ctx context.Context, _ string) (int, string) {
				wait.For(ctx, proxyTimeout)
				return http.StatusGatewayTimeout, ""
			}).Write(t.Context(), "1", []target.Document{{ID: "1", Version: 2, Body: []byte("{}")}})

			if err == nil || kafkasync.Unreachable(err) || !strings.Contains(strings.ToLower(err.Error()), "timeout") {
				t.Errorf("got %v, want a timeout of a reachable engine", err)
			}
		})
	}
}

func TestClient_DoesNotFollowRedirects(t *testing.T) {
	requests := 0
	err := newScriptedIndex(t, anyURL, func(context.Context, string) (int, string) {
		requests++
		if requests > 1 {
			return http.StatusNotFound, `{"error":{"type":"index_not_found_exception"}}`
		}
		return http.StatusMovedPermanently, ""
	}).Create(t.Context(), "1", target.Owner{})

	if requests != 1 || !errorMatches(err, "leads to https://search.example") ||
		strings.Contains(err.Error(), "secret") {
		t.Errorf("got %v after %d requests, want the new host after one", err, requests)
	}
}

func TestCreate_OmitsGCDeletesOnElasticServerless(t *testing.T) {
	created := false
	err := newScriptedIndex(t, anyURL, func(_ context.Context, request string) (int, string) {
		if strings.Contains(request, "gc_deletes") {
			return http.StatusBadRequest, `{"error":{"reason":"Settings [index.gc_deletes] are not available when running in serverless mode"}}`
		}
		created = created || strings.HasPrefix(request, "PUT /p-1 ")
		return http.StatusOK, `{"p-1":{}}`
	}).Create(t.Context(), "1", target.Owner{})
	if err != nil || !created {
		t.Errorf("got %v, want the index created", err)
	}
}

func TestCreate_RefusesIndexWithoutSequenceNumbers(t *testing.T) {
	for disabled, want := range map[string]string{"true": "index.disable_sequence_numbers", "false": ""} {
		err := newScriptedIndex(t, anyURL, func(context.Context, string) (int, string) {
			return http.StatusOK, `{"p-1":{"settings":{"index":{"disable_sequence_numbers":"` + disabled + `"}}}}`
		}).Create(t.Context(), "1", target.Owner{})

		if !errorMatches(err, want) {
			t.Errorf("with the setting %s: got %v, want %q", disabled, err, want)
		}
	}
}

func TestMissing_ReadsNoStoredFields(t *testing.T) {
	for present, want := range map[int]string{
		0: "[1 2] after 1 requests",
		1: "[2] after 2 requests",
		2: "[] after 1 requests",
	} {
		requests := 0
		x := newScriptedIndex(t, anyURL, func(_ context.Context, request string) (int, string) {
			requests++
			if strings.Contains(request, "/_mget?_source=false") {
				return http.StatusOK, `{"docs":[{"_id":"1","found":true},{"_id":"2","found":false}]}`
			}
			return http.StatusOK, fmt.Sprintf(`{"count":%d}`, present)
		})

		missing, err := target.NewView(x, "1").Missing(t.Context(), []string{"1", "2"})
		if got := fmt.Sprintf("%v after %d requests", missing, requests); err != nil || got != want {
			t.Errorf("with %d documents: got %s and %v, want %s", present, got, err, want)
		}
	}
}

func TestTryWrite_FailsForOpenSearchServerlessBeforeSendingAnyRequest(t *testing.T) {
	err := newScriptedIndex(t, "https://abc.eu-west-1.aoss.amazonaws.com", func(context.Context, string) (int, string) {
		t.Error("got a request, want none")
		return http.StatusForbidden, ""
	}).TryWrite(t.Context(), target.Document{})
	if !errorMatches(err, "OpenSearch Serverless") {
		t.Errorf("got %v, want an error about Serverless", err)
	}
}

func TestWrite_TakesThrottledRequestForOverload(t *testing.T) {
	_, err := newScriptedIndex(t, anyURL, func(context.Context, string) (int, string) {
		return http.StatusForbidden, "403 Request throttled due to too many requests"
	}).Write(t.Context(), "1", []target.Document{{ID: "1"}})
	if !errorMatches(err, "403 Request throttled") || !errorMatches(err, "overloaded") {
		t.Errorf("got %v, want an overload", err)
	}
}

func TestWrite_BlamesVectorsForOversizedDocument(t *testing.T) {
	doc := target.Document{
		ID:      "1",
		Body:    []byte("{}"),
		Vectors: []target.Vector{{Field: "v", Values: []byte("[" + strings.Repeat("0.5,", 1000) + "1]")}},
	}
	size := 0

	rejected, err := newScriptedIndex(t, anyURL, func(_ context.Context, request string) (int, string) {
		size = len(request) - strings.Index(request, "{")
		return http.StatusRequestEntityTooLarge, ""
	}).Write(t.Context(), "1", []target.Document{doc})
	if err != nil || !errorMatches(rejected["1"], fmt.Sprint(size, " bytes")) ||
		!errorMatches(rejected["1"], "chunk.max") {
		t.Errorf("got %v and %v, want a rejection that names %d bytes and chunk.max", err, rejected, size)
	}
}

func TestCreate_SuggestsFixForPermissionAndDataStreamErrors(t *testing.T) {
	for fix, c := range map[string]struct {
		status int
		reason string
	}{
		"cluster permission cluster_composite_ops": {
			http.StatusForbidden,
			"no permissions for [indices:data/write/bulk]",
		},
		"remove cluster.blocks.create_index": {
			http.StatusForbidden,
			"blocked by: [FORBIDDEN/10/cluster create-index blocked (api)];",
		},
		"change the store's index setting": {
			http.StatusBadRequest,
			"it matches with template [logs] that creates data streams only",
		},
	} {
		err := newScriptedIndex(t, anyURL, func(context.Context, string) (int, string) {
			return c.status, `{"error":{"reason":"` + c.reason + `"}}`
		}).Create(t.Context(), "1", target.Owner{})

		if !errorMatches(err, fix) {
			t.Errorf("got %v, want %q", err, fix)
		}
	}
}

func TestAvoidDataStreamName_ChangesOnlyNamesOfBuiltInTemplates(t *testing.T) {
	if got := AvoidDataStreamName("logs") + " " + AvoidDataStreamName("logs_2026"); got != "search_logs logs_2026" {
		t.Errorf("got %q, want only the name of a built-in template changed", got)
	}
}

func TestList_SortsOnlyAboutTwoPagesOfNumbersAtOnce(t *testing.T) {
	const documents = 50 * engine.ListPageSize
	numbers := regexp.MustCompile(`"_seq_no":"(asc|desc)".*"_seq_no":{"gte":(\d+),"lte":(\d+)}`)

	sorted := 0
	x := newScriptedIndex(t, anyURL, func(_ context.Context, request string) (int, string) {
		search := numbers.FindStringSubmatch(request)
		if search == nil {
			return http.StatusOK, `{}`
		}
		if search[1] == "desc" {
			return http.StatusOK, fmt.Sprintf(`{"hits":{"hits":[{"_id":"x","sort":[%d]}]}}`, documents-1)
		}

		from, _ := strconv.Atoi(search[2])
		to, _ := strconv.Atoi(search[3])
		sorted += to - from + 1

		var hits []string
		for n := from; n <= min(to, from+engine.ListPageSize-1); n++ {
			hits = append(hits, fmt.Sprintf(`{"_id":"%d","sort":[%[1]d]}`, n))
		}
		return http.StatusOK, `{"hits":{"hits":[` + strings.Join(hits, ",") + `]}}`
	})

	listed := 0
	err := target.NewView(x, "1").ListBelow(t.Context(), 5, func(ids []string) error {
		listed += len(ids)
		return nil
	})
	if err != nil || listed != documents || sorted > 3*documents {
		t.Errorf("got %v, %d IDs and %d sorted documents, want %d IDs, each sorted at most three times",
			err, listed, sorted, documents)
	}
}
