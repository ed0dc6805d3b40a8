package compare

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/memtest"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/write"
	"github.com/kafkasync/kafkasync/source"
)

func (f *fixture) verifyWeekly() record.Counts {
	f.t.Helper()
	wait.For(f.t.Context(), 8*24*time.Hour)
	f.Record.StartVerificationIfDue(time.Now())
	if err := f.run(f.t.Context(), f.reconciler.RunVerification); err != nil {
		f.t.Fatal(err)
	}
	return f.Record.Verification.Counts
}

func TestWeeklyVerification_RespectsDeleteGuard(t *testing.T) {
	withFixture(t, 4000, func(t *testing.T, r *fixture) {
		r.Loading = time.Second
		r.Record.Live.Passes.Regular = "a materialized view"
		r.SetRows(0, 2800, "hidden")
		if got := r.reconcile(); got.Deleted != 2000 || got.Held != 800 {
			t.Fatalf("got %+v, want half of the documents deleted and 800 deletes withheld", got)
		}

		if got := r.verifyWeekly(); got.Extra != 800 || len(r.ExistingIDs()) != 2000 {
			t.Errorf("got %+v and %d documents, want the 800 extra documents kept", got, len(r.ExistingIDs()))
		}
	})
}

func TestWeeklyVerification_DeletesOrphanedDocuments(t *testing.T) {
	for missing, want := range map[int]int{2000: 2001, 2500: 4001} {
		withFixture(t, 4000, func(t *testing.T, r *fixture) {
			r.SetRows(0, missing, "")
			r.SetRows(4000, 4001, "inserted")
			got := r.verifyWeekly()
			held := want == 4001
			if len(r.ExistingIDs()) != want || (r.reconcile().Held > 0) != held {
				t.Errorf("%d rows deleted: got %+v, %d documents and %+v, want %d documents and a hold: %t",
					missing, got, len(r.ExistingIDs()), r.Record.Live.Passes.Last, want, held)
			}
		})
	}
}

func TestVerification_IsThrottledOnlyIfAutomatic(t *testing.T) {
	withFixture(t, 3*write.MaxKeys, func(t *testing.T, r *fixture) {
		r.Loading = time.Second
		took := func() time.Duration { return r.Record.Verification.Ended.Sub(r.Record.Verification.Began) }

		r.verifyWeekly()
		if took() != time.Minute {
			t.Errorf("got %s for three weekly pages of 1s, want one page every 20s", took())
		}

		r.verify(false)
		if took() != 3*time.Second {
			t.Errorf("got %s for three requested pages of 1s, want no pause", took())
		}
	})
}

func TestWeeklyVerification_YieldsToRequestedOneDuringPause(t *testing.T) {
	withFixture(t, 3*write.MaxKeys, func(t *testing.T, r *fixture) {
		r.Loading = time.Second
		r.Record.StartVerification(true, time.Now()).Automatic = true

		began := time.Now()
		ended := make(chan error)
		go func() { ended <- r.run(t.Context(), r.reconciler.RunVerification) }()
		wait.For(t.Context(), 5*time.Second)

		r.Mu.Lock()
		r.Record.StartVerification(false, time.Now())
		r.Mu.Unlock()
		if _, err := r.Poll(t.Context()); err != nil {
			t.Error(err)
		}

		if err := <-ended; err != nil || time.Since(began) != 5*time.Second {
			t.Errorf("got %v after %s, want the end at the request, after 5s", err, time.Since(began))
		}
	})
}

func TestVerification_DoesNotWaitBehindSlowPass(t *testing.T) {
	withFixture(t, 10*write.MaxKeys, func(t *testing.T, r *fixture) {
		r.Loading = time.Second // a page of the pass and its pause take 20 s
		r.SetRows(10*write.MaxKeys-1, 10*write.MaxKeys, "new")
		r.Record.Live.RequestFullPass("a test", source.Commit{})

		ended := make(chan error)
		go func() { ended <- r.run(t.Context(), r.reconciler.RunDue) }()
		wait.For(t.Context(), 5*time.Second)

		r.Mu.Lock()
		r.Record.StartVerification(false, time.Now())
		r.Mu.Unlock()
		err := r.run(t.Context(), r.reconciler.RunVerification)

		known := r.CachedState().Record
		if err != nil || known.Verification.Different != 1 || known.Live.Passes.Current == nil {
			t.Errorf("got %+v, %+v and %v, want one difference while the pass still runs", known.Verification, known.Live.Passes, err)
		}
		if err := <-ended; err != nil || r.CountDifferences() != 0 {
			t.Errorf("got %v and %d differences after the pass, want none", err, r.CountDifferences())
		}
	})
}

func TestVerification_CountsNoChangeInFlight(t *testing.T) {
	withFixture(t, 10, func(t *testing.T, r *fixture) {
		r.SetRows(0, 2, "new") // only the first has a message

		timeouts := 0
		r.cfg.AwaitMessages = func(context.Context, time.Time) error {
			if timeouts < 3 {
				timeouts++
				return errors.New("the pipeline lags")
			}
			r.deliverMessage(0)
			return nil
		}

		if got := r.verify(false); got.Differences() != 1 || got.Examples[0] != memtest.Key(1) {
			t.Errorf("got %+v, want only the document without a message", got)
		}
	})
}

// The pass begins before the verification's deletes, so its copy of the record lacks them.
func TestDeleteGuard_AddsUpWeeklyVerificationAndPassBesideIt(t *testing.T) {
	const rows = 1000
	withFixture(t, rows, func(t *testing.T, r *fixture) {
		r.Record.Live.RequestFullPass("a test", source.Commit{})
		r.barrier = func() {
			r.barrier = func() {}

			r.SetRows(0, rows*2/5, "hidden")
			r.verifyWeekly()
			r.SetRows(rows*2/5, rows*4/5, "hidden")
		}

		got := r.reconcile()
		if left := len(r.ExistingIDs()); left != rows*3/5 || got.Held != rows*2/5 || r.Record.Live.Passes.Guard.Deleted != rows*2/5 {
			t.Errorf("got %d documents, %+v and %+v, want the deletes of the pass withheld", left, got, r.Record.Live.Passes.Guard)
		}
	})
}
