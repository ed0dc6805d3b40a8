package sim

import (
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
)

// FirstDifference describes a document in which got differs from want.
func FirstDifference(got, want map[string]string) string {
	ids := slices.Concat(slices.Collect(maps.Keys(got)), slices.Collect(maps.Keys(want)))
	ids = slices.DeleteFunc(ids, func(id string) bool { return got[id] == want[id] })
	if len(ids) == 0 {
		return ""
	}

	id := slices.Min(ids)
	return fmt.Sprintf("got %#q as document %s, want %#q", got[id], id, want[id])
}

// Documents returns what a query returns.
func (s *StoreCluster) Documents(query string) map[string]string {
	s.T.Helper()
	result, err := s.DB.evaluate(query)
	if err != nil {
		s.T.Fatal(err)
	}
	for id, name := range result {
		result[id] = fmt.Sprintf(`{"id":%s,"name":%q}`, id, name)
	}
	return result
}

// WaitUntil polls a condition that needs no status.
func (s *StoreCluster) WaitUntil(timeout time.Duration, what string, met func() bool) {
	s.T.Helper()
	for began := time.Now(); !met(); Sleep(50 * time.Millisecond) {
		if time.Since(began) > timeout {
			s.T.Fatalf("got %d documents and %+v after %s, want %s",
				len(s.Target.Visible(true)), s.Status(), timeout, what)
		}
	}
}

// AwaitDocuments waits until applications see exactly what a query returns.
func (s *StoreCluster) AwaitDocuments(timeout time.Duration, query string) {
	s.T.Helper()
	want := s.Documents(query)
	s.WaitUntil(timeout, fmt.Sprintf("the %d documents of %s", len(want), query), func() bool {
		return maps.Equal(s.Target.Visible(true), want)
	})
}

// AwaitFollowing waits until the target equals a query, and no generation is loading.
func (s *StoreCluster) AwaitFollowing(timeout time.Duration, query string) {
	s.T.Helper()
	s.AwaitDocuments(timeout, query)
	s.AwaitStore(timeout, "a store that follows", func(one api.Store) bool { return one.State == api.StoreFollowing })
	s.AwaitDocuments(0, query)
}

// AwaitStore waits until the status of the store meets a condition.
func (s *StoreCluster) AwaitStore(timeout time.Duration, what string, met func(api.Store) bool) (one api.Store) {
	s.T.Helper()
	s.Await(timeout, what, func(status api.Status) bool {
		if len(status.Stores) == 0 {
			return false
		}
		one = status.Stores[0]
		return met(one)
	})
	return one
}

// AwaitStoreError waits until the store's error contains a text.
func (s *StoreCluster) AwaitStoreError(timeout time.Duration, text string) {
	s.T.Helper()
	s.AwaitStore(timeout, "a store that waits with "+text, func(one api.Store) bool {
		return one.State == api.StoreWaiting && strings.Contains(one.Error, text)
	})
}

// ExpectUnchanged fails the test unless the visible documents stay as they are for a while.
func (s *StoreCluster) ExpectUnchanged(want map[string]string, d time.Duration) {
	s.T.Helper()
	Sleep(d)
	if got := s.Target.Visible(true); !maps.Equal(got, want) {
		s.T.Fatalf("got %d documents, want the %d from before, unchanged", len(got), len(want))
	}
}

// AwaitSwitchFrom waits until another generation is served, and the index and the consumer group of
// the former generation are deleted.
func (s *StoreCluster) AwaitSwitchFrom(former string) {
	s.T.Helper()
	s.AwaitStore(2*time.Minute, "another fill, and nothing left of the former one", func(one api.Store) bool {
		if found := len(s.Target.Visible(true)); found < StoreRows {
			s.T.Fatalf("got %d documents during the reindex, want at least %d", found, StoreRows)
		}
		return one.Generation != former && one.State == api.StoreFollowing && len(s.Target.Hidden()) == 0 &&
			len(s.Kafka.GroupNames()) == 1
	})
}

// RunStoreWait sends a wait that must succeed, and returns its exceptions.
func (s *StoreCluster) RunStoreWait(request api.WaitForStore) []string {
	s.T.Helper()
	var result api.Result
	s.Request("a", http.MethodPost, "/api/stores/search/wait", request, &result)
	if !result.Done {
		s.T.Fatalf("got %+v, want the wait done", result)
	}
	return result.Except
}
