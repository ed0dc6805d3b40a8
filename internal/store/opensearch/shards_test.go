package opensearch

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/target"
)

// shardedEngine holds the index p-1, whose shards have the given histories; "" if unassigned.
type shardedEngine struct {
	uuid, meta  string
	histories   []string
	statsStatus int
}

func (e *shardedEngine) respond(_ context.Context, request string) (int, string) {
	if body, ok := strings.CutPrefix(request, "PUT /p-1/_mapping "); ok {
		e.meta = body
	}
	if !strings.Contains(request, "/_stats") {
		return http.StatusOK, fmt.Sprintf(`{"p-1":{"mappings":%s,"settings":{"index":{"uuid":%q}}}}`, e.meta, e.uuid)
	}

	const shard = `{"routing":{"state":"STARTED","primary":%t},"commit":{"user_data":{"history_uuid":%q}}}`
	var shards []string
	for n, history := range e.histories {
		if history != "" {
			copies := fmt.Sprintf(`"%d":[`+shard+","+shard+"]", n, true, history, false, "of a recovering replica")
			shards = append(shards, copies)
		}
	}
	return e.statsStatus, `{"indices":{"p-1":{"shards":{` + strings.Join(shards, ",") + `}}}}`
}

func TestDataLossCheck_NoticesLostShard(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*shardedEngine)
		want   string
	}{
		"nothing happens":       {change: func(*shardedEngine) {}},
		"a shard is unassigned": {change: func(e *shardedEngine) { e.histories[1] = "" }},
		"a shard is empty":      {func(e *shardedEngine) { e.histories[1] = "new" }, target.ErrDataLost.Error()},
		"the index was copied":  {change: func(e *shardedEngine) { e.uuid, e.histories = "copy", []string{"c", "d"} }},
		"stats are not offered": {change: func(e *shardedEngine) { e.statsStatus = http.StatusGone }},
		"stats fail":            {func(e *shardedEngine) { e.statsStatus = http.StatusBadGateway }, "502"},
	} {
		e := &shardedEngine{
			uuid:        "first",
			meta:        `{"_meta":{"kafkasync":{"mark":0}}}`,
			histories:   []string{"a", "b"},
			statsStatus: http.StatusOK,
		}
		if err := newScriptedIndex(t, anyURL, e.respond).Create(t.Context(), "1", target.Owner{}); err != nil {
			t.Fatal(err)
		}

		c.change(e)
		// Another process checks, as after a restart.
		err := newScriptedIndex(t, anyURL, e.respond).CheckAndRaiseDataLossCounter(t.Context(), "1", 0, 0)
		if !errorMatches(err, c.want) {
			t.Errorf("%s: got %v, want %q", name, err, c.want)
		}
	}
}

func TestDataLossCheck_RecordsShardsOfOlderIndexOnlyWithCounter(t *testing.T) {
	const released = `{"_meta":{"kafkasync":{"mark":7}}}`
	e := &shardedEngine{uuid: "first", meta: released, histories: []string{"a", "b"}, statsStatus: http.StatusOK}
	x := newScriptedIndex(t, anyURL, e.respond)

	if err := x.CheckAndRaiseDataLossCounter(t.Context(), "1", 7, 7); err != nil || e.meta != released {
		t.Fatalf("got %v and %s, want _meta unchanged", err, e.meta)
	}

	for n, history := range []string{"b", "", "new"} {
		e.histories[1] = history
		err := x.CheckAndRaiseDataLossCounter(t.Context(), "1", int64(7+n), int64(8+n))
		if errors.Is(err, target.ErrDataLost) != (history == "new") {
			t.Errorf("got %v for the history %q, want data loss only for a new one", err, history)
		}
	}
}

func TestMissingIndex_IsNoLossWhileClusterStarts(t *testing.T) {
	const (
		missing  = `{"error":{"type":"index_not_found_exception"}}`
		starting = `{"error":{"type":"cluster_block_exception","reason":"blocked by: [SERVICE_UNAVAILABLE/1/state not recovered / initialized];"}}`
	)
	for state, want := range map[string]string{
		"starting":     "the search cluster is starting",
		"just started": "",
		"emptied":      target.ErrDataLost.Error(),
	} {
		requests := 0
		x := newScriptedIndex(t, anyURL, func(_ context.Context, request string) (int, string) {
			requests++
			switch {
			case state == "just started" && requests > 1:
				return http.StatusOK, `{"p-1":{"mappings":{"_meta":{"kafkasync":{"mark":7}}}}}`
			case state == "starting" && strings.Contains(request, "/_count"):
				return http.StatusServiceUnavailable, starting
			}
			return http.StatusNotFound, missing
		})

		if err := x.CheckAndRaiseDataLossCounter(t.Context(), "1", 7, 7); !errorMatches(err, want) {
			t.Errorf("%s: got %v, want %q", state, err, want)
		}
	}
}

func TestUnavailableShard_NamesItsDocumentsAndShortensTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var last string
		x := newScriptedIndex(t, anyURL, func(_ context.Context, request string) (int, string) {
			last = request
			return http.StatusOK, `{"errors":true,"items":[{"index":{"_id":"1","status":200}},` +
				`{"index":{"_id":"2","status":503,"error":{"type":"unavailable_shards_exception"}}}],` +
				`"docs":[{"_id":"2","error":{"type":"no_shard_available_action_exception"}},{"_id":"1","found":true}]}`
		})

		wantOnlySecond := func(err error) {
			t.Helper()
			down, ok := errors.AsType[*target.UnavailableError](err)
			if !ok || !maps.Equal(down.IDs, map[string]bool{"2": true}) {
				t.Errorf("got %v, want only the document 2 unavailable", err)
			}
		}

		for i, pause := range []time.Duration{0, time.Second, time.Minute} {
			wait.For(t.Context(), pause)
			_, err := x.Write(t.Context(), "1", []target.Document{{ID: "1", Version: 2}, {ID: "2", Version: 2}})
			wantOnlySecond(err)
			if strings.Contains(last, "timeout=100ms") != (i == 1) {
				t.Errorf("got %s after %s, want a short timeout only right after a failure", last, pause)
			}
		}

		found := 0
		count := func(string, int64, json.RawMessage) { found++ }
		wantOnlySecond(x.multiGet(t.Context(), "1", []string{"2", "1"}, "", count))
		if found != 1 {
			t.Errorf("got %d documents, want the one on the working shard", found)
		}
	})
}
