package pipeline

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source"
)

// newLogEnd returns the logEnd of a run on a server whose log ends at "5".
func newLogEnd(db source.Source, start source.Position) *logEnd {
	newCheck := func(context.Context, source.Position) (func(source.Position) bool, error) {
		return func(p source.Position) bool { return p >= "5" }, nil
	}
	return &logEnd{source: db, newCheck: newCheck, progress: NewStatus("shop"), start: start}
}

// inBackground starts a wait, and returns a function that reports whether it has ended.
func inBackground(t *testing.T, await func(context.Context) error) (hasEnded func() bool) {
	var ended atomic.Bool
	go func() { ended.Store(await(t.Context()) == nil) }()

	return func() bool {
		wait.For(t.Context(), time.Second)
		return ended.Load()
	}
}

func TestAwaitLogEnd_WaitsForThePublishedPosition(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLogEnd(nil, "1")
		hasEnded := inBackground(t, l.AwaitLogEnd)

		l.progress.recordStoredTouches("4")
		if hasEnded() || !l.progress.RepairAwaitsLog() {
			t.Error("got no wait, or none in the status, while a change is unpublished")
		}

		l.progress.recordStoredTouches("5") // a lookup still holds the checkpoint back
		if !hasEnded() || l.progress.RepairAwaitsLog() {
			t.Error("got a wait, or one in the status, although all is published")
		}
	})
}

func TestAwaitLogEnd_ReturnsIfIdleServerSendsNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		if hasEnded := inBackground(t, newLogEnd(nil, "5").AwaitLogEnd); !hasEnded() {
			t.Error("got a wait, although the run has started at the end of the log")
		}
	})
}

type pollingSource struct {
	source.Source

	polled atomic.Int64
}

func (s *pollingSource) LastCatalogPollTime() time.Time { return time.Unix(0, s.polled.Load()) }

func TestAwaitGaps_WaitsUntilCatalogPollsHaveJudgedMigrations(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		db := &pollingSource{}
		hasEnded := inBackground(t, newLogEnd(db, "5").AwaitGaps)

		polls := 0
		for ; !hasEnded() && polls < 10; polls++ {
			db.polled.Store(time.Now().UnixNano())
		}
		if polls != 3 {
			t.Errorf("got the end of the wait after %d polls, want 3", polls)
		}
	})
}
