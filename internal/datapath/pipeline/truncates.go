package pipeline

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source"
)

// truncateMemory is how long a truncate is remembered. A server that lacks older commits stops the
// pipeline (see source.CaptureState.PositionMinutesAgo).
const truncateMemory = 10 * time.Minute

// TruncateStore keeps the names of recently truncated tables in Raft. If a failover loses commits,
// these tables are resent, because consumers have removed rows that may be back.
type TruncateStore interface {
	TruncatedTables() []string
	SaveTruncatedTables(ctx context.Context, tables []string) error
}

// truncateLog maintains a TruncateStore during one run.
type truncateLog struct {
	store TruncateStore

	mu   sync.Mutex
	last map[string]time.Time // the last truncate of each table in the store
}

func newTruncateLog(store TruncateStore) *truncateLog {
	l := &truncateLog{store: store, last: map[string]time.Time{}}
	for _, table := range store.TruncatedTables() {
		l.last[table] = time.Now()
	}
	return l
}

// record stores the tables that a batch truncates. It is called before the batch is published.
func (l *truncateLog) record(ctx context.Context, b *source.Batch) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	before := len(l.last)
	for i := range b.Changes {
		if c := &b.Changes[i]; c.Op == kafkasync.Truncated {
			l.last[c.Table.Name] = time.Now()
		}
	}
	return l.saveIfResized(ctx, before)
}

// expire forgets old truncates until ctx ends.
func (l *truncateLog) expire(ctx context.Context) (err error) {
	for err == nil && wait.For(ctx, time.Minute) {
		l.mu.Lock()
		before := len(l.last)
		maps.DeleteFunc(l.last, func(_ string, at time.Time) bool { return time.Since(at) > truncateMemory })
		err = l.saveIfResized(ctx, before)
		l.mu.Unlock()
	}
	return err
}

func (l *truncateLog) saveIfResized(ctx context.Context, before int) error {
	if len(l.last) == before {
		return nil
	}
	if err := l.store.SaveTruncatedTables(ctx, slices.Sorted(maps.Keys(l.last))); err != nil {
		return fmt.Errorf("recording the truncated tables: %w", err)
	}
	return nil
}

var _ source.FailoverState = (*runLease)(nil)

// ReconcileStores implements source.FailoverState.
func (l *runLease) ReconcileStores(ctx context.Context) error {
	return l.dependents.ReconcileStores(ctx, "a failover may have lost commits")
}
