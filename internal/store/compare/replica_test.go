package compare

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/memtest"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/write"
	"github.com/kafkasync/kafkasync/source"
)

type replicaFixture struct {
	*fixture
	*memtest.Replicated
	*memtest.World
}

func withReplica(t *testing.T, rows int, test func(*testing.T, *replicaFixture)) {
	t.Helper()
	withBackgroundPasses(t, rows, func(t *testing.T, primary *fixture) {
		r := &replicaFixture{primary, memtest.NewReplicated(primary.World), primary.World}
		r.cfg.Loader = write.NewLoader(r.WriteConfig(), r.Replicated)
		test(t, r)
	})
}

func (r *replicaFixture) warnings() (all string) {
	for _, w := range r.cfg.Loader.ReplicaWarnings() {
		all += w.Summary()
	}
	return all
}

func (r *replicaFixture) runRequestedPass() record.Pass {
	r.Record.Live.RequestFullPass("a test", source.Commit{})
	return r.reconcile()
}

// scansByName returns each kind of scan, by name.
func (r *replicaFixture) scansByName() map[string]func() {
	return map[string]func(){
		"background pass":        func() { r.awaitNextPass() },
		"weekly verification":    func() { r.verifyWeekly() },
		"requested pass":         func() { r.runRequestedPass() },
		"requested verification": func() { r.verify(true) },
		"regular pass": func() {
			r.Record.Live.Passes.Regular = "the clock"
			r.reconcile()
		},
	}
}

func forEachScan(t *testing.T, test func(t *testing.T, r *replicaFixture, waits bool, scan func())) {
	for name := range new(replicaFixture).scansByName() {
		t.Run(name, func(t *testing.T) {
			withReplica(t, 3000, func(t *testing.T, r *replicaFixture) {
				test(t, r, name == "background pass" || name == "weekly verification", r.scansByName()[name])
			})
		})
	}
}

func TestReplica_ScanReadsOnlyMismatchesFromPrimary(t *testing.T) {
	forEachScan(t, func(t *testing.T, r *replicaFixture, _ bool, scan func()) {
		r.SetRows(0, 1, "new")
		r.SetRows(1, 2, "")

		scan()
		if r.CountDifferences() != 0 || r.Replica.Loads < 2999 || r.Loads == 0 || r.Loads > 20 {
			t.Errorf("got %d differences, %d loads from the replica and %d from the primary, "+
				"want only the suspects from the primary",
				r.CountDifferences(), r.Replica.Loads, r.Loads)
		}
	})
}

func TestReplica_LagIsNotMistakenForStaleDocuments(t *testing.T) {
	forEachScan(t, func(t *testing.T, r *replicaFixture, _ bool, scan func()) {
		r.AfterReplay = func() {
			r.SetRows(0, 10, "new")
			r.SetRows(10, 20, "")
			r.SetRows(3000, 3010, "inserted")
			for i := range 20 {
				r.deliverMessage(i)
				r.deliverMessage(3000 + i/2)
			}
			r.AfterReplay = func() {}
			r.Writes = 0
		}

		scan()
		v := r.Record.Verification
		if r.Writes != 0 || r.Record.Live.Drift.Documents != 0 || v != nil && v.Missing+v.Different+v.Extra != 0 {
			t.Errorf("got %d writes, the drift %+v and the verification %+v, want no finding",
				r.Writes, r.Record.Live.Drift, v)
		}
	})
}

func TestReplica_OutageDelaysOnlyBackgroundScans(t *testing.T) {
	forEachScan(t, func(t *testing.T, r *replicaFixture, waits bool, scan func()) {
		r.SetRows(2999, 3000, "new")
		warned := make(chan string, 1)
		r.Replica.AfterLoad = func() { // after the first page
			r.UpAt = time.Now().Add(time.Hour)
			r.Replica.AfterLoad = func() {}
			time.AfterFunc(time.Minute, func() { warned <- r.warnings() })
		}

		scan()
		waited := !time.Now().Before(r.UpAt)
		if waited != waits || (r.Loads < 20) != waits || r.CountDifferences() != 0 {
			t.Errorf("got a wait: %t, %d loads from the primary and %d differences, want a wait: %t",
				waited, r.Loads, r.CountDifferences(), waits)
		}
		if got := <-warned; !strings.Contains(got, "the replica is down") {
			t.Errorf("got the warnings %q during the outage, want the replica's error", got)
		}

		wait.For(t.Context(), write.ReplicaWarningTTL)
		if r.warnings() != "" {
			t.Errorf("got the warnings %q after the scan, want none", r.warnings())
		}
	})
}

func TestReplica_NoWarningIfQueryAlsoFailsOnPrimary(t *testing.T) {
	for _, worksOnPrimary := range []bool{false, true} {
		withReplica(t, 10, func(t *testing.T, r *replicaFixture) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()

			pace := newScanPacer(1)
			s := scan{
				cfg:     r.cfg,
				pacer:   func() *pacer { return pace },
				replica: replicaScan{mayWait: func() bool { return true }},
			}
			var invalid error = &source.QueryError{Err: errors.New("no such column")}
			primaryQueries := 0
			err := s.queryPreferringReplica(ctx, func(ctx context.Context, from *write.Loader) (int, error) {
				if from == r.cfg.Loader {
					primaryQueries++
					if worksOnPrimary {
						return 1, nil
					}
				}
				return 0, invalid
			})

			want := invalid
			if worksOnPrimary {
				want = context.DeadlineExceeded // the scan waits for the replica
			}
			blamed := strings.Contains(r.warnings(), "read replica")
			if !errors.Is(err, want) || blamed != worksOnPrimary || primaryQueries != 1 {
				t.Errorf("works on the primary: %t: got %v, the warnings %q and %d queries on the primary, "+
					"want %v and one query",
					worksOnPrimary, err, r.warnings(), primaryQueries, want)
			}
		})
	}
}

func TestReplica_LongScanRepeatedlyWaitsForReplicaToCatchUp(t *testing.T) {
	withReplica(t, 3000, func(t *testing.T, r *replicaFixture) {
		r.Replica.Loading = 5 * time.Second
		r.runRequestedPass()
		if r.Replays < 2 {
			t.Errorf("got %d positions for a pass of several minutes, want more", r.Replays)
		}
	})
}

func TestReplica_LagDoesNotTripDeleteGuard(t *testing.T) {
	withReplica(t, 200, func(t *testing.T, r *replicaFixture) {
		r.Record.Live.Passes.Guard = record.DeleteGuard{Since: time.Now(), Peak: 1000}
		r.SetRows(0, 1, "")
		r.AfterReplay = func() {
			r.SetRows(200, 1000, "inserted")
			for i := 200; i < 1000; i++ {
				r.deliverMessage(i)
			}
		}

		if got := r.runRequestedPass(); got.Held != 0 || got.Deleted != 1 {
			t.Errorf("got %+v, want one delete and no hold", got)
		}

		r.AfterReplay = func() {}
		r.SetRows(0, 1000, "")
		if got := r.runRequestedPass(); got.Held != 999 {
			t.Errorf("got %+v for an emptied table, want all deletes withheld", got)
		}
	})
}

// The count decides whether a new query may delete documents.
func TestCountDocuments_ReadsPrimaryEvenIfReplicaIsConfigured(t *testing.T) {
	withReplica(t, 30, func(t *testing.T, r *replicaFixture) {
		n, err := Count(t.Context(), r.cfg.Loader, r.World, 100)
		if n != 30 || err != nil || r.Replica.Loads != 0 {
			t.Errorf("got %d documents, %v, and %d loads from the replica, want 30 from the primary",
				n, err, r.Replica.Loads)
		}
	})
}

func TestReplica_LastingOutageDoesNotSuspendScans(t *testing.T) {
	forEachScan(t, func(t *testing.T, r *replicaFixture, waits bool, scan func()) {
		r.UpAt = time.Now().Add(9 * 24 * time.Hour)
		r.SetRows(0, 1, "new")

		scan()
		if r.CountDifferences() != 0 || r.Replays != 0 {
			t.Errorf("got %d differences and %d uses of the replica, want a scan of the primary",
				r.CountDifferences(), r.Replays)
		}
		if got := r.warnings(); strings.Contains(got, "all passes read the primary") != waits {
			t.Errorf("got the warnings %q, want a lasting outage: %t", got, waits)
		}
	})
}
