package compare

import (
	"context"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/memtest"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/target"
	"github.com/kafkasync/kafkasync/internal/store/write"
	"github.com/kafkasync/kafkasync/source"
)

// deleteEveryFifth deletes documents from the target, as another program would.
func (f *fixture) deleteEveryFifth(rows int) {
	for i := 0; i < rows; i += 5 {
		delete(f.Docs, memtest.Key(i))
	}
}

func TestRestore_LoadsOnlyMissingDocuments(t *testing.T) {
	const rows = 24_000
	withFixture(t, rows, func(t *testing.T, r *fixture) {
		r.deleteEveryFifth(rows)
		r.SetRows(0, 1, "hidden")
		r.Record.Live.RequestMissingDocuments()
		r.reconcile()

		got := r.Record.Live.Passes.Partial
		if got == nil || got.Written != rows/5-1 || got.Checked != rows-1 || r.CountDifferences() != 0 {
			t.Fatalf("got %+v and %d differences, want a fifth of the documents restored", got, r.CountDifferences())
		}
		if r.Loads != rows/5 || r.Probes != 0 || r.Counts != 1 {
			t.Errorf("got %d loads, %d probes and %d counts, want %d, none and one",
				r.Loads, r.Probes, r.Counts, rows/5)
		}
	})
}

func TestRestore_TakesNoLongerThanLoad(t *testing.T) {
	const rows, rate = 40_000, 1000
	const load = rows / rate * time.Second

	withFixture(t, rows, func(t *testing.T, r *fixture) {
		r.cfg.Pacers = NewBudgets(0, rate).NewPacers(record.DefaultReconcileShare)
		r.Loading = 500 * time.Millisecond // reconcile_share would allow a page every ten seconds

		r.deleteEveryFifth(rows)
		damage := &record.Event{Generation: r.cfg.Generation, Damage: &record.Finding{Missing: 13}}
		r.Record.ApplyStoreEvent(damage, time.Now())
		r.Record.RepairDamage(time.Now(), false)
		r.reconcile()

		got := r.Record.Live.Passes.Partial
		if took := got.Ended.Sub(got.Began); got.Written != rows/5 || took < load/10 || took > load/3 {
			t.Errorf("got %d documents restored in %s, want %d in about a fifth of %s", got.Written, took, rows/5, load)
		}
	})
}

// slowWriter is a target that takes a while for each write.
type slowWriter struct {
	*memtest.World

	takes time.Duration
}

func (w slowWriter) Write(ctx context.Context, generation string, docs []target.Document) (map[string]error, error) {
	wait.For(ctx, w.takes)
	return w.World.Write(ctx, generation, docs)
}

func TestPass_ChargesOnlyDatabaseTimeToItsShare(t *testing.T) {
	withFixture(t, 25_000, func(t *testing.T, r *fixture) {
		c := r.WriteConfig()
		c.Target.Writer = slowWriter{r.World, time.Second}
		r.cfg.Writer = write.NewWriter(c, r.cfg.Loader)

		r.deleteEveryFifth(25_000)
		r.Record.Live.RequestFullPass("a test", source.Commit{})
		if got := r.reconcile(); got.Written != 5000 || got.Ended.Sub(got.Began) != 5*time.Second {
			t.Errorf("got %+v, want five writes of a second without a pause", got)
		}
	})
}

func TestPass_SpeedsUpInMidPauseForWait(t *testing.T) {
	withFixture(t, 2*write.MaxKeys, func(t *testing.T, r *fixture) {
		r.Loading = 2 * time.Second // so the first pause ends after 40 s
		r.Record.Live.RequestFullPass("a test", source.Commit{})
		time.AfterFunc(record.MinPassPause+10*time.Second, func() {
			r.Hurry.Store(1)
			if _, err := r.Poll(t.Context()); err != nil {
				t.Error(err)
			}
		})

		if got := r.reconcile(); got.Ended.Sub(got.Began) > 13*time.Second || r.Loads != 2*write.MaxKeys {
			t.Errorf("got %+v and %d loads, want the end soon after the wait began, and each row loaded once",
				got, r.Loads)
		}
	})
}

func TestPass_CountsTargetOnlyIfGuardNeedsIt(t *testing.T) {
	const rows = 24_000
	for name, test := range map[string]struct {
		changed    int
		to         string
		wantCounts int
		wantLeft   int
	}{
		"only writes":              {rows, "new", 1, rows},
		"deletes within the guard": {11_500, "", 1, 12_500},
		"an emptied table":         {rows, "", 2, rows},
		"a filter on all rows":     {rows, "hidden", 2, rows / 2},
	} {
		withFixture(t, rows, func(t *testing.T, r *fixture) {
			r.SetRows(0, test.changed, test.to)
			r.Record.Live.RequestFullPass("a test", source.Commit{})
			r.reconcile()

			if left := len(r.ExistingIDs()); r.Counts != test.wantCounts || left != test.wantLeft {
				t.Errorf("%s: got %d counts and %d documents, want %d and %d",
					name, r.Counts, left, test.wantCounts, test.wantLeft)
			}
		})
	}
}

// swapAfter replaces the table by one that has only its first rows, once so many rows were loaded.
func (f *fixture) swapAfter(loads, rows, kept int) {
	f.AfterLoad = func() {
		if f.Loads >= loads {
			f.AfterLoad = func() {}
			f.SetRows(kept, rows, "")
		}
	}
}

func TestDeleteGuard_HoldsIfTableIsSwappedInMidScan(t *testing.T) {
	const rows = 12_000
	for _, kept := range []int{0, 2000} {
		for _, loads := range []int{rows / 4, rows * 3 / 4, rows} {
			withFixture(t, rows, func(t *testing.T, r *fixture) {
				r.swapAfter(loads, rows, kept)
				r.Record.Live.RequestFullPass("a test", source.Commit{})
				if got := r.reconcile(); got.Deleted != 0 || got.Held != int64(rows-kept) {
					t.Errorf("%d rows left after %d loads: got %+v, want all deletes withheld",
						kept, loads, got.PassProgress)
				}
			})

			withFixture(t, rows, func(t *testing.T, r *fixture) {
				r.swapAfter(loads, rows, kept)
				r.verifyWeekly()
				if got := r.reconcile(); len(r.ExistingIDs()) != rows || got.Held != int64(rows-kept) {
					t.Errorf("%d rows left after %d loads of a verification: "+
						"got %d documents and %+v, want all deletes withheld",
						kept, loads, len(r.ExistingIDs()), got.PassProgress)
				}
			})
		}
	}
}

func TestDeleteGuard_KeepsHalfIfRowsAndFilterBothChangeInMidScan(t *testing.T) {
	const rows = 4000
	withFixture(t, rows, func(t *testing.T, r *fixture) {
		r.SetRows(rows, 2*rows, "hidden") // so the table keeps enough rows
		r.swapAfter(2*rows, rows, 0)
		r.Record.Live.RequestFullPass("a test", source.Commit{})

		if got := r.reconcile(); len(r.ExistingIDs()) < rows/2 || got.Held == 0 {
			t.Errorf("got %d documents and %+v, want at least half of them kept",
				len(r.ExistingIDs()), got.PassProgress)
		}
	})
}

// runWithKills runs a task until done, and replaces its process after random times of 1.5 to 3
// minutes. It returns the number of kills.
func (f *fixture) runWithKills(random *rand.Rand, task func(context.Context) error, done func() bool) (kills int) {
	for ; !done(); kills++ {
		if kills == 100 {
			f.t.Fatal("got no end after 100 restarts, want progress after each")
		}

		lifetime := 90*time.Second + time.Duration(random.Int64N(int64(90*time.Second)))
		ctx, cancel := context.WithTimeout(f.t.Context(), lifetime)
		if err := task(ctx); err != nil && ctx.Err() == nil {
			f.t.Fatal(err)
		}
		cancel()
		f.restart()
	}
	return kills
}

// withSlowScan runs a test with 100 wrong documents, on a store whose scans take ten minutes.
func withSlowScan(t *testing.T, wrong []string, test func(r *fixture, random *rand.Rand)) {
	for seed := range uint64(3) {
		withFixture(t, slowScanRows, func(t *testing.T, r *fixture) {
			random := rand.New(rand.NewPCG(seed, 0))
			for _, i := range random.Perm(slowScanRows)[:100] {
				r.SetRows(i, i+1, wrong[random.IntN(len(wrong))])
			}

			r.Loading, r.Probing = time.Second, time.Second // a page and its pause take 20 s
			test(r, random)
		})
	}
}

const slowScanRows = 16 * write.MaxKeys

// requireLittleRepeated allows each kill to discard a minute's pages, and the two in flight.
func (f *fixture) requireLittleRepeated(kills int) {
	f.t.Helper()

	repeated := f.Loads + f.Probes - 2*slowScanRows
	if kills < 4 || repeated > kills*5*write.MaxKeys || f.CountDifferences() != 0 {
		f.t.Errorf("got %d rows read again after %d kills, and %d differences, "+
			"want at most five pages a kill, and none",
			repeated, kills, f.CountDifferences())
	}
}

func TestPass_LosesNoOrphanAndLittleWorkInKills(t *testing.T) {
	withSlowScan(t, []string{"", "", "hidden", "new"}, func(r *fixture, random *rand.Rand) {
		r.Record.Live.RequestFullPass("a test", source.Commit{})

		task := func(ctx context.Context) error { return r.run(ctx, r.reconciler.RunDue) }
		r.requireLittleRepeated(r.runWithKills(random, task, func() bool { return r.Record.Live.Passes.Last != nil }))
	})
}

func TestWeeklyVerification_LosesNoOrphanAndLittleWorkInKills(t *testing.T) {
	withSlowScan(t, []string{"", "new"}, func(r *fixture, random *rand.Rand) {
		rows := len(r.Rows)
		r.Record.StartVerification(true, time.Now()).Automatic = true

		task := func(ctx context.Context) error { return r.run(ctx, r.reconciler.RunVerification) }
		r.requireLittleRepeated(r.runWithKills(random, task, func() bool { return !r.Record.Verification.IsRunning() }))
		if got := r.Record.Verification; got.Checked != int64(rows) || got.Unrepaired() != 0 {
			t.Errorf("got %+v, want each of %d documents counted once", got, rows)
		}
	})
}

func TestWeeklyVerification_LeavesForgottenDeletesToPass(t *testing.T) {
	withSlowScan(t, []string{"hidden"}, func(r *fixture, random *rand.Rand) {
		r.Record.StartVerification(true, time.Now()).Automatic = true

		task := func(ctx context.Context) error { return r.run(ctx, r.reconciler.RunVerification) }
		r.runWithKills(random, task, func() bool { return !r.Record.Verification.IsRunning() })
		r.reconcile()
		if r.CountDifferences() != 0 {
			t.Errorf("got %d differences, want none after the pass that follows the verification", r.CountDifferences())
		}
	})
}
