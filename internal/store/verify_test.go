package store

import (
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

func (r *passFixture) verifyWeekly() record.Counts {
	r.t.Helper()
	wait.For(r.t.Context(), 8*24*time.Hour)
	r.record.StartVerificationIfDue(time.Now())
	if err := r.run(r.t.Context(), r.verifyTask.verifyTargetAgainstQuery); err != nil {
		r.t.Fatal(err)
	}
	return r.record.Verification.Counts
}

func TestWeeklyVerification_RespectsDeleteGuard(t *testing.T) {
	withPassFixture(t, 4000, func(t *testing.T, r *passFixture) {
		r.loading, r.record.Served.Passes.Regular = time.Second, "a materialized view"
		r.setRows(0, 2800, "hidden")
		if got := r.reconcile(); got.Deleted != 2000 || got.Held != 800 {
			t.Fatalf("got %+v, want half of the documents deleted and 800 deletes withheld", got)
		}
		if got := r.verifyWeekly(); got.Extra != 800 || len(r.existingIDs()) != 2000 {
			t.Errorf("got %+v and %d documents, want the 800 extra documents kept", got, len(r.existingIDs()))
		}
	})
}

func TestWeeklyVerification_DeletesOrphanedDocuments(t *testing.T) {
	for missing, want := range map[int]int{2000: 2001, 2500: 4001} {
		withPassFixture(t, 4000, func(t *testing.T, r *passFixture) {
			r.setRows(0, missing, "")
			r.setRows(4000, 4001, "inserted")
			got, held := r.verifyWeekly(), want == 4001
			if len(r.existingIDs()) != want || (r.reconcile().Held > 0) != held {
				t.Errorf("%d rows deleted: got %+v, %d documents and %+v, want %d documents and a hold: %t",
					missing, got, len(r.existingIDs()), r.record.Served.Passes.Last, want, held)
			}
		})
	}
}

func TestVerification_IsThrottledOnlyIfAutomatic(t *testing.T) {
	withPassFixture(t, 3*maxKeys, func(t *testing.T, r *passFixture) {
		r.loading = time.Second
		took := func() time.Duration { return r.record.Verification.Ended.Sub(r.record.Verification.Began) }
		if r.verifyWeekly(); took() != 41*time.Second {
			t.Errorf("got %s for three weekly pages of 1s, want one page every 20s", took())
		}
		if r.verify(false); took() != 3*time.Second {
			t.Errorf("got %s for three requested pages of 1s, want no pause", took())
		}
	})
}

func TestWeeklyVerification_YieldsToRequestedOneDuringPause(t *testing.T) {
	withPassFixture(t, 3*maxKeys, func(t *testing.T, r *passFixture) {
		r.loading = time.Second
		r.record.StartVerification(true, time.Now()).Automatic = true
		began, ended := time.Now(), make(chan error)
		go func() { ended <- r.run(t.Context(), r.verifyTask.verifyTargetAgainstQuery) }()
		wait.For(t.Context(), 5*time.Second)
		r.mu.Lock()
		r.record.StartVerification(false, time.Now())
		r.mu.Unlock()
		if _, err := r.generation.store.sendStatusToLeader(t.Context(), record.Report{}); err != nil {
			t.Error(err)
		}
		r.generation.store.wakeTasks.Broadcast() // as Run does after each report
		if err := <-ended; err != nil || time.Since(began) != 5*time.Second {
			t.Errorf("got %v after %s, want the end at the request, after 5s", err, time.Since(began))
		}
	})
}
