package pipeline_test

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

// untrackedRun is a pipeline without automatic recovery, none of whose changes can be known.
type untrackedRun struct {
	backgroundRun
	router

	byDefinition bool
	isTrackable  atomic.Bool
	isBehind     atomic.Bool // the stream has yet to read the log from before the fix
	published    atomic.Int64
}

func startUntracked(t *testing.T, byDefinition bool) *untrackedRun {
	r := &untrackedRun{byDefinition: byDefinition}
	r.db, r.cluster = sourcetest.NewMemory(1, nil), newFakeCluster(noCrash)

	count := func(_ context.Context, msgs []kafkasync.Message) error {
		r.published.Add(int64(len(msgs)))
		return nil
	}
	p, err := pipeline.New(pipeline.Config{
		Name: "shop", Source: r.db, OpenSink: sinkFunc(count).open, Router: r, Tracking: r, Logger: discardLogger(),
		NewCaughtUpCheck: func(context.Context, source.Position) (func(source.Position) bool, error) {
			return func(source.Position) bool { return !r.isBehind.Load() }, nil
		},
	})
	if err != nil {
		t.Fatal(err)
	}

	r.run(t, p)
	synctest.Wait()
	return r
}

func (r *untrackedRun) Append(dst []kafkasync.Message, buf *route.Buffer, c *source.Change) ([]kafkasync.Message, error) {
	buf.Unknown = map[string]route.UnknownChange{c.Table.Name: {Cause: "no old value", IsByDefinition: r.byDefinition}}
	return r.router.Append(dst, buf, c)
}

func (r *untrackedRun) Trackable(_ context.Context, tables []string) ([]string, error) {
	return slicesx.Filter(tables, func(string) bool { return r.isTrackable.Load() }), nil
}

// Gaps returns the last gap, which has replaced the others.
func (r *untrackedRun) Gaps() []source.Gap {
	all := r.recorded()
	return all[max(0, len(all)-1):]
}

func (r *untrackedRun) recorded() []source.Gap {
	r.cluster.mu.Lock()
	defer r.cluster.mu.Unlock()
	return slicesx.Filter(r.cluster.gaps, func(g source.Gap) bool { return g.Kind == source.GapUntracked })
}

// wantGaps waits for a minute. want says of each recorded gap whether it lacks an end.
func (r *untrackedRun) wantGaps(t *testing.T, when string, want ...bool) {
	t.Helper()
	wait.For(t.Context(), time.Minute)

	if got := slicesx.Map(r.recorded(), source.Gap.AwaitsTracking); !slices.Equal(got, want) {
		t.Fatalf("%s: got the gaps %+v, want them open as in %v", when, r.recorded(), want)
	}
}

func TestUnknownChanges_MakeOneGapThatEndsWithItsCause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := startUntracked(t, false)
		start := r.db.EndPosition()
		r.cluster.onCommits = func(at source.Position) {
			if at != start && len(r.recorded()) == 0 {
				t.Errorf("got a checkpoint at %s, want the gap first", at)
			}
		}

		for id := range int64(5) {
			r.db.Commit(insert(id))
			r.wantGaps(t, "while the cause lasts", true)
		}
		if got, at := r.published.Load(), r.position(); got != 5 || at != r.db.EndPosition() {
			t.Errorf("got %d messages and the checkpoint %s, want 5 and the end of the log", got, at)
		}

		r.isBehind.Store(true)
		r.isTrackable.Store(true)
		r.wantGaps(t, "while older log is unread", true)

		r.isBehind.Store(false)
		r.wantGaps(t, "after the cause", true, false)

		r.db.Commit(insert(9))
		r.wantGaps(t, "after a single change", true, false, true, false)
	})
}

func TestUnknownChanges_NewRunEndsGapOfOutdatedDefinition(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := startUntracked(t, true)
		r.db.Commit(insert(1))
		r.wantGaps(t, "while the cause lasts", true)

		r.isTrackable.Store(true)
		if err := <-r.ended; !errors.Is(err, source.ErrRestart) {
			t.Fatalf("got %v, want a restart", err)
		}

		r.run(t, r.p)
		r.wantGaps(t, "in the next run", true, false)
	})
}
