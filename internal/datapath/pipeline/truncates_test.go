package pipeline

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source"
)

type truncateStore struct {
	tables []string
	writes int
}

func (s *truncateStore) TruncatedTables() []string { return s.tables }
func (s *truncateStore) SaveTruncatedTables(_ context.Context, tables []string) error {
	s.tables = tables
	s.writes++
	return nil
}

func TestTruncateLog_RemembersEachTableForTenMinutes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &truncateStore{tables: []string{"earlier"}}
		log := newTruncateLog(store)
		go func() { _ = log.expire(t.Context()) }()

		batch := &source.Batch{Changes: []source.Change{
			{Table: &source.Table{Name: "again"}, Op: kafkasync.Truncated},
			{Table: &source.Table{Name: "updated"}, Op: kafkasync.Updated},
		}}

		for _, want := range [][]string{{"again", "earlier"}, {"again", "earlier"}, {"again"}} {
			err := log.record(t.Context(), batch)
			log.mu.Lock() // expire writes the store
			if err != nil || !slices.Equal(store.tables, want) {
				t.Errorf("got %q, %v, want %q", store.tables, err, want)
			}
			log.mu.Unlock()
			wait.For(t.Context(), 7*time.Minute)
			synctest.Wait()
		}

		if store.writes != 2 {
			t.Errorf("got %d writes to Raft, want one for each change of the list", store.writes)
		}
	})
}
