package store

import (
	"context"
	"errors"
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/source"
)

// replicaFixture adds a read replica to a passFixture. The replica replays only when a scan
// requires it, so it lags as much as source.Replicated allows.
type replicaFixture struct {
	*passFixture
	replica     *passFixture
	upAt        time.Time
	replays     int
	afterReplay func()
}

func withReplica(t *testing.T, rows int, test func(*testing.T, *replicaFixture)) {
	t.Helper()
	withBackgroundPasses(t, rows, func(t *testing.T, primary *passFixture) {
		r := &replicaFixture{passFixture: primary, replica: &passFixture{afterLoad: func() {}}, afterReplay: func() {}}
		r.generation.loader.documents = r
		r.generation.store.generations[r.generation.name] = r.generation
		test(t, r)
	})
}

func (r *replicaFixture) ReaderOnReplica(context.Context, time.Duration) (source.Documents, error) {
	if time.Now().Before(r.upAt) {
		return nil, errors.New("the replica is down")
	}
	r.mu.Lock()
	r.replica.rows, r.replays = maps.Clone(r.rows), r.replays+1
	r.mu.Unlock()
	r.afterReplay()
	return flakyReplica{r.replica, r}, nil
}

// flakyReplica fails once its fixture's replica is down.
type flakyReplica struct {
	source.Documents
	of *replicaFixture
}

func (f flakyReplica) Load(ctx context.Context, keys []string, each func(int, []source.Field, error) error) error {
	if time.Now().Before(f.of.upAt) {
		return errors.New("the replica is down")
	}
	return f.Documents.Load(ctx, keys, each)
}

func (r *replicaFixture) runRequestedPass() record.ReconciliationRun {
	r.record.Served.RequestReconciliation("a test", source.Commit{})
	return r.reconcile()
}

func (r *replicaFixture) warnings() (all string) {
	var report record.Report
	r.generation.store.populateStatusReport(&report)
	for _, w := range report.Warnings {
		all += w.What
	}
	return all
}

// scansByName returns each kind of scan, by name.
func (r *replicaFixture) scansByName() map[string]func() {
	return map[string]func(){
		"background pass":        func() { r.awaitNextPass() },
		"weekly verification":    func() { r.verifyWeekly() },
		"requested pass":         func() { r.runRequestedPass() },
		"requested verification": func() { r.verify(true) },
		"regular pass":           func() { r.record.Served.Passes.Regular = "the clock"; r.reconcile() },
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
		r.setRows(0, 1, "new")
		r.setRows(1, 2, "")
		if scan(); r.countDifferences() != 0 || r.replica.loads < 2999 || r.loads == 0 || r.loads > 20 {
			t.Errorf("got %d differences, %d loads from the replica and %d from the primary, want only the suspects from the primary",
				r.countDifferences(), r.replica.loads, r.loads)
		}
	})
}

func TestReplica_LagIsNotMistakenForStaleDocuments(t *testing.T) {
	forEachScan(t, func(t *testing.T, r *replicaFixture, _ bool, scan func()) {
		r.afterReplay = func() {
			r.setRows(0, 10, "new")
			r.setRows(10, 20, "")
			r.setRows(3000, 3010, "inserted")
			for i := range 20 {
				r.deliverMessage(i)
				r.deliverMessage(3000 + i/2)
			}
			r.afterReplay, r.writes = func() {}, 0
		}
		scan()
		if v := r.record.Verification; r.writes != 0 || r.record.Served.Drift.Documents != 0 || v != nil && v.Missing+v.Different+v.Extra != 0 {
			t.Errorf("got %d writes, the drift %+v and the verification %+v, want no finding", r.writes, r.record.Served.Drift, v)
		}
	})
}

func TestReplica_OutageDelaysOnlyBackgroundScans(t *testing.T) {
	forEachScan(t, func(t *testing.T, r *replicaFixture, waits bool, scan func()) {
		r.setRows(2999, 3000, "new")
		warned := make(chan string, 1)
		r.replica.afterLoad = func() { // after the first page
			r.upAt, r.replica.afterLoad = time.Now().Add(time.Hour), func() {}
			time.AfterFunc(time.Minute, func() { warned <- r.warnings() })
		}
		scan()
		if waited := !time.Now().Before(r.upAt); waited != waits || (r.loads < 20) != waits || r.countDifferences() != 0 {
			t.Errorf("got a wait: %t, %d loads from the primary and %d differences, want a wait: %t", waited, r.loads, r.countDifferences(), waits)
		}
		if got := <-warned; !strings.Contains(got, "the replica is down") {
			t.Errorf("got the warnings %q during the outage, want the replica's error", got)
		}
		if wait.For(t.Context(), replicaWarningTTL); r.warnings() != "" {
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
			s := scan{generation: r.generation, pacer: func() *pacer { return pace }, replica: replicaScan{mayWait: func() bool { return true }}}
			var invalid error = &source.QueryError{Err: errors.New("no such column")}
			primaryQueries := 0
			err := s.queryPreferringReplica(ctx, func(ctx context.Context, from *loader) (int, error) {
				if from == r.generation.loader {
					if primaryQueries++; worksOnPrimary {
						return 1, nil
					}
				}
				return 0, invalid
			})
			want := invalid
			if worksOnPrimary {
				want = context.DeadlineExceeded // the scan waits for the replica
			}
			if blamed := strings.Contains(r.warnings(), "read replica"); !errors.Is(err, want) || blamed != worksOnPrimary || primaryQueries != 1 {
				t.Errorf("works on the primary: %t: got %v, the warnings %q and %d queries on the primary, want %v and one query",
					worksOnPrimary, err, r.warnings(), primaryQueries, want)
			}
		})
	}
}

func TestReplica_LongScanRepeatedlyWaitsForReplicaToCatchUp(t *testing.T) {
	withReplica(t, 3000, func(t *testing.T, r *replicaFixture) {
		r.replica.loading = 5 * time.Second
		if r.runRequestedPass(); r.replays < 2 {
			t.Errorf("got %d positions for a pass of several minutes, want more", r.replays)
		}
	})
}

func TestReplica_LagDoesNotTripDeleteGuard(t *testing.T) {
	withReplica(t, 200, func(t *testing.T, r *replicaFixture) {
		r.record.Served.Passes.Guard = record.DeleteGuard{Since: time.Now(), Peak: 1000}
		r.setRows(0, 1, "")
		r.afterReplay = func() {
			r.setRows(200, 1000, "inserted")
			for i := 200; i < 1000; i++ {
				r.deliverMessage(i)
			}
		}
		if got := r.runRequestedPass(); got.Held != 0 || got.Deleted != 1 {
			t.Errorf("got %+v, want one delete and no hold", got)
		}
		r.afterReplay = func() {}
		r.setRows(0, 1000, "")
		if got := r.runRequestedPass(); got.Held != 999 {
			t.Errorf("got %+v for an emptied table, want all deletes withheld", got)
		}
	})
}

// The count decides whether a new query may delete documents.
func TestCountDocuments_ReadsPrimaryEvenIfReplicaIsConfigured(t *testing.T) {
	withReplica(t, 30, func(t *testing.T, r *replicaFixture) {
		r.generation.store.cfg.Documents = func(source.Query) source.Documents { return r }
		n, err := r.generation.store.countDocuments(t.Context(), r.generation.def, 100)
		if n != 30 || err != nil || r.replica.loads != 0 {
			t.Errorf("got %d documents, %v, and %d loads from the replica, want 30 from the primary", n, err, r.replica.loads)
		}
	})
}
