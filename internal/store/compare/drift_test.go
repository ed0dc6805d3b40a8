package compare

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/memtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/target"
	"github.com/kafkasync/kafkasync/internal/store/write"
	"github.com/kafkasync/kafkasync/source"
)

func withBackgroundPasses(t *testing.T, rows int, test func(*testing.T, *fixture)) {
	t.Helper()
	withFixture(t, rows, func(t *testing.T, r *fixture) {
		r.backgroundShare = 0.01
		r.catchUp = func() error { return nil }
		r.restart()
		test(t, r)
	})
}

// awaitNextPass runs the reconcile task once a second until a pass has ended.
func (f *fixture) awaitNextPass() record.Pass {
	f.t.Helper()
	passes := &f.Record.Live.Passes

	id := passes.CurrentOrNextID()
	began := time.Now()
	for passes.CurrentOrNextID() == id {
		if err := f.run(f.t.Context(), f.reconciler.RunDue); err != nil || time.Since(began) > 24*time.Hour {
			f.t.Fatalf("got %v and %+v, want a pass", err, passes)
		}
		wait.For(f.t.Context(), time.Second)
	}
	return *passes.Last
}

func TestBackgroundPass_RepairsAndReportsStaleDocuments(t *testing.T) {
	withBackgroundPasses(t, 1000, func(t *testing.T, r *fixture) {
		began := time.Now()
		r.SetRows(1, 3, "new")
		r.SetRows(3, 4, "")
		r.SetRows(1000, 1001, "inserted")

		r.awaitNextPass()

		got, want := r.Record.Live.Drift, []string{memtest.Key(1), memtest.Key(2), memtest.Key(3), memtest.Key(1000)}
		if got.Documents != 4 || got.Unrepaired != 0 || r.CountDifferences() != 0 ||
			time.Since(began) > 90*time.Second {
			t.Errorf("got %+v and %d differences after %s, want 4 documents repaired",
				got, r.CountDifferences(), time.Since(began))
		}
		slices.Sort(got.Examples)
		if !slices.Equal(got.Examples, want) || !slices.Equal(got.Fields, []string{"name"}) {
			t.Errorf("got %+v, want the IDs %q and the field name", got, want)
		}
	})
}

func TestBackgroundPass_BacksOffWhileNoDocumentsAreStale(t *testing.T) {
	tier.Set(t, tier.Stores)
	withBackgroundPasses(t, 10, func(t *testing.T, r *fixture) {
		gapsFor := func(d time.Duration) (first, last time.Duration) {
			for before, end := r.awaitNextPass(), time.Now().Add(d); time.Now().Before(end); {
				next := r.awaitNextPass()
				last = next.Began.Sub(before.Ended).Truncate(time.Second)
				before = next
				if first == 0 {
					first = last
				}
			}
			return first, last
		}

		if first, last := gapsFor(2 * time.Hour); first != time.Minute || last != 10*time.Minute {
			t.Errorf("got pauses from %s to %s, want from 1 to 10 minutes", first, last)
		}

		r.SetRows(0, 1, "new")
		first, last := gapsFor(59 * time.Minute)
		if first != record.MinPassPause || last != record.MinPassPause {
			t.Errorf("got pauses from %s to %s after drift, want %s", first, last, record.MinPassPause)
		}

		if _, last := gapsFor(5 * time.Minute); last != 10*time.Minute || r.Record.Live.DriftedRecently(time.Now()) {
			t.Errorf("got a pause of %s after a clean hour, want ten minutes and no alarm", last)
		}
	})
}

func TestBackgroundPass_StaysWithinItsTimeBudget(t *testing.T) {
	tier.Set(t, tier.Stores)
	withBackgroundPasses(t, 20*write.MaxKeys, func(t *testing.T, r *fixture) {
		r.Loading = 100 * time.Millisecond

		var work time.Duration
		began := r.awaitNextPass().Ended
		for range 5 {
			work += r.awaitNextPass().Work
		}

		if total := time.Since(began); work != 10*time.Second || work > total/100 {
			t.Errorf("got %s of work in %s, want 10 s and at most 1%%", work, total)
		}
	})
}

func TestBackgroundPass_RaisesNoAlarmForStaleDocumentsWithKnownCause(t *testing.T) {
	for name, prepare := range map[string]func(*fixture){
		"a change in flight": func(r *fixture) {
			r.catchUp = func() error {
				r.deliverMessage(0)
				return nil
			}
		},
		"a pipeline that lags": func(r *fixture) { r.catchUp = func() error { return errors.New("timeout") } },
		"DDL that the wait notices": func(r *fixture) {
			r.catchUp = func() error {
				r.Record.Live.RequestFullPass("DDL", source.Commit{})
				return nil
			}
		},
		"a reconciled table": func(r *fixture) { r.Record.Live.Passes.Regular = "now()" },
		"a row that flips back and forth": func(r *fixture) {
			r.catchUp = func() error {
				r.deliverMessage(0)
				r.SetRows(0, 1, "old")
				r.deliverMessage(0)
				r.SetRows(0, 1, "new")
				return nil
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			withBackgroundPasses(t, 10, func(t *testing.T, r *fixture) {
				r.SetRows(0, 1, "new")
				prepare(r)

				r.awaitNextPass()
				if r.Record.Live.Drift.Documents != 0 || r.CountDifferences() != 0 {
					t.Errorf("got %+v and %d differences, want a repair without drift",
						r.Record.Live.Drift, r.CountDifferences())
				}
			})
		})
	}
}

func TestBackgroundPass_IgnoresWritesByOtherPrograms(t *testing.T) {
	withBackgroundPasses(t, 10, func(t *testing.T, r *fixture) {
		r.SetRows(5, 6, "random")
		for _, id := range []string{memtest.Key(0), "added"} {
			r.Docs[id] = target.Document{ID: id, Version: 3, Body: []byte(memtest.ForeignBody)}
		}

		r.awaitNextPass()
		got := fmt.Sprintf("%s%s", r.Docs[memtest.Key(0)].Body, r.Docs["added"].Body)
		if got != memtest.ForeignBody+memtest.ForeignBody || r.Record.Live.Drift.Documents != 0 {
			t.Errorf("got %s and %+v, want both documents kept, and no drift", got, r.Record.Live.Drift)
		}
	})
}

func TestBackgroundPass_SilentlyRevertsManualEditsOfTargetTable(t *testing.T) {
	withBackgroundPasses(t, 10, func(t *testing.T, r *fixture) {
		r.cfg.Target.Watcher = struct{ target.Watcher }{} // a pass does not call it
		for _, id := range []string{memtest.Key(0), "added"} {
			r.Docs[id] = target.Document{ID: id, Version: 3, Body: []byte(memtest.ForeignBody)}
		}

		r.awaitNextPass()
		got := fmt.Sprintf("%s%s", r.Docs[memtest.Key(0)].Body, r.Docs["added"].Body)
		if got != string(memtest.Body("old")) || r.Record.Live.Drift.Documents != 0 {
			t.Errorf("got %s and %+v, want both documents repaired, and no drift", got, r.Record.Live.Drift)
		}
	})
}

func TestBackgroundPass_ReportsDocumentThatCannotBeRepaired(t *testing.T) {
	withBackgroundPasses(t, 10, func(t *testing.T, r *fixture) {
		r.Docs[memtest.Key(0)] = target.Document{
			ID:      memtest.Key(0),
			Version: 1 << 50,
			Body:    memtest.Body("from the future"),
		}

		r.awaitNextPass()
		gen := r.Record.Live
		if gen.Drift.Unrepaired != 1 || !gen.DriftedRecently(time.Now()) || gen.RepairedStaleDocsRecently(time.Now()) {
			t.Errorf("got %+v, want an alarm, and no extra passes", gen.Drift)
		}
	})
}

func TestBackgroundPass_IsAbortedBySchemaChange(t *testing.T) {
	withBackgroundPasses(t, 10*write.MaxKeys, func(t *testing.T, r *fixture) {
		r.Loading = 2 * time.Second // a pause of minutes follows each page
		wait.For(t.Context(), 2*time.Minute)

		ctx, cancel := context.WithTimeout(t.Context(), 31*time.Second)
		defer cancel()
		time.AfterFunc(30*time.Second, func() {
			// Never fails.
			_ = r.Send(ctx, record.Event{Generation: r.cfg.Generation, RequestPass: "DDL"})
		})

		if err := r.run(ctx, r.reconciler.RunDue); err != nil || r.Loads != write.MaxKeys {
			t.Fatalf("got %v after %d loads, want the pass ended in its first pause", err, r.Loads)
		}

		got := r.awaitNextPass()
		if got.Why != "DDL" || got.Checked != 10*write.MaxKeys || got.Ended.Sub(got.Began) > 7*time.Minute {
			t.Errorf("got %+v, want a whole pass at reconcile_share", got)
		}
	})
}

func TestBackgroundPass_DeletesNothingWhilePipelineLags(t *testing.T) {
	withBackgroundPasses(t, 1000, func(t *testing.T, r *fixture) {
		r.catchUp = func() error { return errors.New("timeout") }
		r.SetRows(0, 900, "")

		if got := r.awaitNextPass(); got.Deleted != 0 || got.Held != 0 {
			t.Errorf("got %+v, want neither deletes nor a hold", got)
		}

		r.catchUp = func() error { return nil }
		if got := r.awaitNextPass(); got.Held != 900 {
			t.Errorf("got %+v once no message can explain the missing rows, want a hold", got)
		}
	})
}

func TestBackgroundPass_RetryClearsErrorOfEarlierAttempt(t *testing.T) {
	withBackgroundPasses(t, 10, func(t *testing.T, r *fixture) {
		blocked := errors.New("not analyzed")
		cleared := false
		r.cfg.MayRun = func() error { return blocked }
		r.cfg.OnRetry = func() { cleared = true }
		r.Record.Live.Passes.Current = &record.Pass{ID: 1}

		if err := r.run(t.Context(), r.reconciler.RunDue); err != nil || r.Loads > 0 {
			t.Errorf("got %v right after a restart, want a pass that waits for the analysis", err)
		}

		blocked = nil
		r.AfterLoad = func() {
			if !cleared {
				t.Error("got the old error during the retry, want it cleared")
			}
		}
		r.awaitNextPass()
	})
}

// distantReader is a target whose reads take a round trip for 250 hashes, and some work for each.
type distantReader struct {
	target.Reader

	roundTrip time.Duration
}

func (d distantReader) DocumentHashes(ctx context.Context, generation string, ids []string) (map[string]uint64, error) {
	wait.For(ctx, time.Duration((len(ids)+249)/250)*d.roundTrip+time.Duration(len(ids))*500*time.Microsecond)
	return d.Reader.DocumentHashes(ctx, generation, ids)
}

func (d distantReader) List(
	ctx context.Context, generation string, below int64, after string,
) ([]string, string, error) {
	wait.For(ctx, d.roundTrip)
	return d.Reader.List(ctx, generation, below, after)
}

func TestBackgroundPass_PaysForTargetsWorkButNotItsDistance(t *testing.T) {
	for _, roundTrip := range []time.Duration{0, 200 * time.Millisecond} {
		withBackgroundPasses(t, 5*write.MaxKeys, func(t *testing.T, r *fixture) {
			r.cfg.Target.Reader = distantReader{r, roundTrip}
			r.cfg.Target.ReadBatchSize = 250

			began := r.awaitNextPass().Began
			paid := time.Since(began) + r.cfg.Pacers.routine.account.Pause(0)
			if paid < 245*time.Second || paid > 255*time.Second {
				t.Errorf("%s away: got 2.5s of work paid after %s, want 250s", roundTrip, paid)
			}
		})
	}
}
