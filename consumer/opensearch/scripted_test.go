package opensearch

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/consumer/consumertest"
)

// script simulates what the test server cannot. It receives each request as "METHOD URI BODY".
type script func(request string) (status int, body string)

func (s script) RoundTrip(r *http.Request) (*http.Response, error) {
	body, err := io.ReadAll(r.Body)
	status, answer := s(r.Method + " " + r.URL.RequestURI() + " " + string(body))

	w := httptest.NewRecorder()
	w.WriteHeader(status)
	_, _ = w.WriteString(answer)
	response := w.Result()
	response.Request = r
	return response, err
}

type row struct {
	Name string `json:"name,omitempty"`
}

const preparedIndex = `{"p":{"settings":{"index.gc_deletes":"2h"},"mappings":{"properties":{"kafkasync_version":{}}}}}`

// newScripted returns an index that is prepared. The script gets all other requests.
func newScripted(t *testing.T, s script) *Index[int, row] {
	t.Helper()
	return newUnprepared(t, func(request string) (int, string) {
		if strings.HasPrefix(request, "GET /p?") {
			return http.StatusOK, preparedIndex
		}
		return s(request)
	})
}

func newUnprepared(t *testing.T, s script) *Index[int, row] {
	t.Helper()
	ix, err := New[int, row](Config{URL: "http://search.example", Index: "p", Transport: s})
	if err != nil {
		t.Fatal(err)
	}

	ix.isRefreshDue.Store(true) // or a refresh would reach the script after its test
	return ix
}

func TestNew_RefusesInvalidConfig(t *testing.T) {
	const url = "https://search:9200"
	for _, cfg := range []Config{
		{Index: "p"},
		{URL: "search:9200", Index: "p"},
		{URL: url},
		{URL: url, Index: "p*"},
		{URL: url, Index: "p,q"},
		{URL: url, Index: "_all"},
		{URL: url, Index: "Products"},
		{URL: url, Index: "p", Settings: "settings.json"},
	} {
		if _, err := New[int, row](cfg); err == nil {
			t.Errorf("%+v: got no error, want one", cfg)
		}
	}

	if _, err := New[complex64, row](Config{URL: url, Index: "p"}); err == nil {
		t.Error("got no error for a type that is no id, want one")
	}
}

func TestSync_DeadLettersOnlyRejectedDocuments(t *testing.T) {
	for name, tt := range map[string]struct {
		item          string
		done, letters int
	}{
		"written":         {`"status":201`, 1, 0},
		"a newer version": {`"status":409,"error":{"type":"version_conflict_engine_exception"}`, 1, 0},
		"foreign": {`"status":409,"error":{"type":"version_conflict_engine_exception",` +
			`"reason":"[7]: version conflict, current version [1799539200000000000] is higher than the one provided [2]"}`, 1, 1},
		"rejected":     {`"status":400,"error":{"type":"mapper_parsing_exception"}`, 1, 1},
		"a busy model": {`"status":400,"error":{"type":"status_exception"}`, 0, 0},
		"no model":     {`"status":409,"error":{"type":"status_exception"}`, 0, 0},
		"closed":       {`"status":400,"error":{"type":"index_closed_exception"}`, 0, 0},
		"overloaded":   {`"status":429,"error":{"type":"rejected_execution_exception"}`, 0, 0},
		"no shard":     {`"status":503,"error":{"type":"unavailable_shards_exception"}`, 0, 0},
	} {
		ix := newScripted(t, func(request string) (int, string) {
			if strings.Contains(request, `{"delete":`) {
				return http.StatusOK, `{"errors":false}`
			}
			return http.StatusOK, `{"errors":true,"items":[{"index":{"_id":"7",` + tt.item + `}}]}`
		})
		load := func(context.Context, []int) (map[int]row, error) { return map[int]row{7: {}}, nil }

		cfg := consumer.Config{Topics: []string{"products"}, DeadLetters: "dead", Retries: 1, RetryMin: 4 * time.Second}
		consumertest.Run(t, cfg, ix.Sync("public.products", load), func(k *consumertest.Kafka) {
			sent := k.Publish(consumertest.Change("products", "public.products", 7))

			k.Pass(time.Second)
			done, letters := max(0, int(k.Committed("products", sent[0].Partition))), len(k.DeadLetters())
			if done != tt.done || letters != tt.letters {
				t.Errorf("%s: got %d done and %d dead letters, want %d and %d", name, done, letters, tt.done, tt.letters)
			}

			k.Pass(20 * time.Second)
			if got, want := len(k.DeadLetters()) > 0, tt.letters > 0 || name == "a busy model"; got != want {
				t.Errorf("%s: got a dead letter after the retries: %t, want %t", name, got, want)
			}
		})
	}
}

func TestSync_KeepsValuesOfRowsOutOfDeadLetters(t *testing.T) {
	for rejection, want := range map[string]string{
		`{"type":"mapper_parsing_exception","reason":"failed to parse field [name] of type [long] in document with id '7'. ` +
			`Preview of field's value: 'private'","caused_by":{"type":"illegal_argument_exception","reason":"For input string: private"}}`: "field [name] of type [long]",
		`{"type":"document_parsing_exception","reason":"[1:9] failed to parse field [name] of type [date] in private"}`: "field [name] of type [date]",
		`{"type":"fail_processor_exception","reason":"private is banned"}`:                                              "fail_processor_exception",
	} {
		ix := newScripted(t, func(request string) (int, string) {
			if strings.Contains(request, `{"delete":`) {
				return http.StatusOK, `{"errors":false}`
			}
			return http.StatusOK, `{"errors":true,"items":[{"index":{"_id":"7","status":400,"error":` + rejection + `}}]}`
		})
		load := func(context.Context, []int) (map[int]row, error) { return map[int]row{7: {Name: "private"}}, nil }

		var log strings.Builder
		cfg := consumer.Config{Topics: []string{"products"}, DeadLetters: "dead", Logger: slog.New(slog.NewTextHandler(&log, nil))}
		consumertest.Run(t, cfg, ix.Sync("public.products", load), func(k *consumertest.Kafka) {
			k.Publish(consumertest.Change("products", "public.products", 7))
			k.Pass(time.Second)

			if got := fmt.Sprint(k.DeadLetters()); strings.Contains(got, "private") || !strings.Contains(got, want) {
				t.Errorf("got the letters %s, want %q and no value", got, want)
			}
		})

		if !strings.Contains(log.String(), "private") {
			t.Errorf("got the log %q, want the engine's whole reason", log.String())
		}
	}
}

func TestUpsert_SplitsRequestUntilEngineAcceptsIt(t *testing.T) {
	written := 0
	ix := newScripted(t, func(request string) (int, string) {
		if len(request) > 1000 {
			return http.StatusRequestEntityTooLarge, ""
		}
		written += strings.Count(request, `{"index":`)
		return http.StatusOK, `{"errors":false}`
	})

	items := make([]consumer.Item[int, row], 30)
	for i := range items {
		items[i].ID, items[i].Message.Offset = i, int64(i)
	}
	items[11].Row.Name = strings.Repeat("x", 1000)

	err := ix.Upsert(t.Context(), items)
	if written != 29 || strings.Count(fmt.Sprint(err), "too large") != 1 || !strings.Contains(fmt.Sprint(err), "offset 11 ") {
		t.Errorf("got %d documents and %v, want 29, and only message 11 failed", written, err)
	}
}

func TestPrepare_AddsWhatIsMissingAndRefusesOthersIndexes(t *testing.T) {
	for name, tt := range map[string]struct{ index, want string }{
		"prepared":   {preparedIndex, "GET /p, POST /p/_bulk"},
		"plain":      {`{"p":{}}`, "GET /p, PUT /p/_settings, PUT /p/_mapping, POST /p/_bulk"},
		"a store's":  {`{"p-1":{"mappings":{"_meta":{"kafkasync":{}}}}}`, "GET /p, preparing the index p: p-1 belongs to a store"},
		"wide alias": {`{"a":{},"b":{}}`, "GET /p, preparing the index p: the alias has 2 indexes"},
	} {
		var got []string
		ix := newUnprepared(t, func(request string) (int, string) {
			words := strings.FieldsFunc(request, func(r rune) bool { return r == ' ' || r == '?' })
			got = append(got, words[0]+" "+words[1])
			if words[0] == http.MethodGet {
				return http.StatusOK, tt.index
			}
			return http.StatusOK, `{"errors":false}`
		})

		if err := ix.Delete(t.Context(), []consumer.Ref[int]{{ID: 1}}); err != nil {
			got = append(got, err.Error())
		}
		if !strings.HasPrefix(strings.Join(got, ", "), tt.want) {
			t.Errorf("%s: got %q, want %s", name, got, tt.want)
		}
	}
}

func TestTruncate_DeletesNoDocumentOfAnotherWriter(t *testing.T) {
	for _, id := range []string{"order-1", "007"} {
		ix := newScripted(t, func(request string) (int, string) {
			if strings.Contains(request, "_bulk") {
				t.Errorf("got %s, want no write", request)
			}
			return http.StatusOK, `{"hits":{"hits":[{"_id":"` + id + `","sort":[0]}]}}`
		})

		if err := ix.Truncate(t.Context(), 10); !strings.Contains(fmt.Sprint(err), "an index of its own") {
			t.Errorf("%s: got %v, want a refusal", id, err)
		}
	}
}

func TestConfig_AuthorizesBeforeSigning(t *testing.T) {
	unsigned := errors.New("no credentials")
	var got []string
	sign := func(_ context.Context, r *http.Request, _ []byte) error {
		got = append(got, r.Header.Get("Authorization"))
		return unsigned
	}

	for _, cfg := range []Config{{Username: "a", Password: "b"}, {Username: "a", APIKey: "key"}} {
		cfg.URL, cfg.Index, cfg.Sign = "http://search.example", "p", sign
		ix, err := New[int, row](cfg)
		if err != nil {
			t.Fatal(err)
		}
		ix.client.HTTP.Transport = script(func(string) (int, string) { return http.StatusOK, "{}" })

		if _, err := ix.Read(t.Context(), []int{1}); !errors.Is(err, unsigned) {
			t.Errorf("got %v, want Sign's error", err)
		}
	}

	if want := []string{"Basic YTpi", "ApiKey key"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestEqual_IgnoresOnlyVersionOrderAndSpelling(t *testing.T) {
	const loaded = `{"id":9007199254740993,"price":1.50,"tags":["a",{"b":null}]}`
	for source, want := range map[string]bool{
		`{"kafkasync_version":4,"id":9007199254740993,"price":1.50,"tags":["a",{"b":null}]}`: true,
		`{"tags":["a",{"b":null}],"price":1.5,"id":9007199254740993,"kafkasync_version":4}`:  true,
		`{"id":9007199254740992,"price":1.50,"tags":["a",{"b":null}]}`:                       false,
		`{"id":9007199254740993,"price":"1.50","tags":["a",{"b":null}]}`:                     false,
		`{"id":9007199254740993,"price":1.50,"tags":["a",{}]}`:                               false,
		`{"id":9007199254740993,"price":1.50,"tags":["a",{"b":null}],"email":"x"}`:           false,
		`null`: false,
	} {
		if got := new(Index[int, json.RawMessage]).Equal([]byte(loaded), []byte(source)); got != want {
			t.Errorf("%s: got %t, want %t", source, got, want)
		}
	}
}

func TestRead_AsksForVectorsOnlyWhereEngineKnowsHow(t *testing.T) {
	type embedded struct {
		Price  float64   `json:"price"`
		Vector []float64 `json:"vector"`
	}

	for _, knowsParameter := range []bool{true, false} {
		server := script(func(request string) (int, string) {
			switch isAsked := strings.Contains(request, "_source_exclude_vectors=false"); {
			case strings.Contains(request, "_mapping"):
				return http.StatusOK, `{"p":{"mappings":{"properties":{"vector":{"type":"dense_vector"}}}}}`
			case isAsked && !knowsParameter:
				return http.StatusBadRequest, `{"error":{"type":"illegal_argument_exception"}}`
			case !isAsked && knowsParameter:
				return http.StatusOK, `{"docs":[{"_id":"7","found":true,"_source":{"price":100}}]}`
			}
			return http.StatusOK, `{"docs":[{"_id":"7","found":true,"_source":{"price":100,"vector":[0.33333334]}}]}`
		})

		ix, err := New[int, embedded](Config{URL: "http://search.example", Index: "p", Transport: server})
		if err != nil {
			t.Fatal(err)
		}

		docs, err := ix.Read(t.Context(), []int{7})
		if err != nil || !ix.Equal(embedded{100, []float64{1.0 / 3}}, docs[7]) {
			t.Errorf("got %s (%v), want it equal to its row", docs[7], err)
		}
		if ix.Equal(embedded{100, []float64{0.34}}, docs[7]) || ix.Equal(embedded{100.01, []float64{1.0 / 3}}, docs[7]) {
			t.Errorf("got %s equal to another vector or price, want it different", docs[7])
		}
	}
}
