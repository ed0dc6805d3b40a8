package backfill_test

import (
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync/internal/datapath/backfill"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source"
)

// addGap stores a gap in items. As in the cluster's state, a gap without a start position replaces
// the earlier gaps.
func (s *simulation) addGap(token source.Position, kind source.GapKind) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.view.Gaps = []source.Gap{{Table: items, To: token, Kind: kind}}
}

// setRows sets the rows of items to a range of ids.
func (s *simulation) setRows(from, to int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.tables[items] = nil
	for id := from; id <= to; id++ {
		s.tables[items] = append(s.tables[items], id)
	}
}

// sweeps returns how many sweeps of items were published.
func (s *simulation) sweeps() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.swept
}

// requestBackfill starts a backfill of a whole table, as an operator would.
func (s *simulation) requestBackfill(t *testing.T, table string) {
	t.Helper()
	one := backfill.Backfill{Table: table, Kind: backfill.Resend, State: backfill.Running}
	if _, err := s.Save(t.Context(), one, nil); err != nil {
		t.Fatal(err)
	}
}

// gapsClosed is a condition for waitFor, which holds mu.
func (s *simulation) gapsClosed() bool { return len(s.view.Gaps) == 0 }

// A restore that fails, or a schema that is loaded into the wrong database, must not delete what
// consumers have.
func TestSweep_IsPostponedIfSourceTableHasLostMostOfItsRows(t *testing.T) {
	tier.Set(t, tier.Integration)
	const rows = 12_000
	for name, left := range map[string]struct {
		from, to int64
		says     string
	}{
		"none":           {1, 0, "public.items has shrunk from 12,000 to 0 rows; "},
		"the first rows": {1, 100, "public.items has shrunk from 12,000 to 100 rows; "},
		"the last rows":  {rows - 99, rows, "public.items has shrunk from 12,000 to 100 rows; "},
	} {
		for end, change := range map[string]func(t *testing.T, w *simulation){
			"a person orders a backfill": func(t *testing.T, w *simulation) { w.requestBackfill(t, items) },
			"the rows come back":         func(_ *testing.T, w *simulation) { w.setRows(1, rows/2) },
		} {
			t.Run(name+", until "+end, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					w := newSimulation(0)
					w.setCount(measured(rows))
					w.setRows(left.from, left.to)
					w.addGap("1", source.GapMissed)

					for range 2 { // nodes
						stop := w.run(t, nil)
						advance(90 * time.Minute)
						stop()
					}

					var waits backfill.Backfill
					for _, one := range w.View().Backfills {
						if one.State == backfill.Running {
							waits = one
						}
					}
					if w.sweeps() != 0 || w.gapsClosed() || !strings.HasPrefix(waits.Error, left.says) ||
						!strings.Contains(waits.Error, "kafkasync deletes") {
						t.Fatalf("got %d sweeps and %+v, want none, and why", w.sweeps(), waits)
					}
					if got, maxWanted := w.publishedCount(), int(left.to-left.from+1)*4; got > maxWanted {
						t.Errorf("got %d messages, want at most %d", got, maxWanted)
					}

					defer w.run(t, nil)()
					change(t, w)
					w.waitFor(t, 5*time.Minute, "the gap is closed", w.gapsClosed)
					if err := w.checkAllRowsThenSweep(0); err != nil {
						t.Error(err)
					}

					w.waitFor(t, time.Minute, "a single record is left", func() bool {
						return !slices.ContainsFunc(w.view.Backfills, func(one backfill.Backfill) bool {
							return one.State == backfill.Running
						})
					})
				})
			})
		}
	}
}

func TestPeriodicBackfill_DoesNotSweepMoreThanHalfOfRows(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newSimulation(100)
		defer w.run(t, refreshEvery(time.Hour))()

		w.waitFor(t, 3*time.Hour, "two rounds", func() bool { return w.swept == 2 })

		w.setRows(1, 49)
		w.waitFor(t, 3*time.Hour, "it waits", func() bool {
			return slices.ContainsFunc(w.view.Backfills, func(one backfill.Backfill) bool {
				return strings.HasPrefix(one.Error, "public.items has shrunk from 100 to 49 rows; ")
			})
		})

		w.setRows(1, 50)
		w.waitFor(t, 10*time.Minute, "it ends", func() bool { return w.swept == 3 })
		if got := len(w.View().Backfills); got > 3 {
			t.Errorf("got %d backfills, want the refresh, and the record of the last round", got)
		}

		w.mu.Lock()
		w.view.Covered = []source.Coverage{w.view.Covered[0].WithTableDropped(time.Now(), "5")}
		w.mu.Unlock()
		w.waitFor(t, time.Minute, "only the record of the dropped table is left", func() bool {
			return len(w.view.Backfills) == 1 && w.view.Backfills[0].Kind == backfill.Summary
		})
	})
}

func TestSweep_WaitsAnHourForEmptyTableOfUnknownSize(t *testing.T) {
	for kind, held := range map[source.GapKind]time.Duration{source.GapMissed: time.Hour, source.GapInitial: 0} {
		t.Run("kind="+string(kind), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newSimulation(0)
				w.setCount(source.RowCount{})
				w.addGap("1", kind)

				for range 4 {
					if held == 0 {
						break
					}
					stop := w.run(t, nil)
					advance(14 * time.Minute)
					stop()
				}

				if one := w.View().Backfills; held > 0 && (w.sweeps() != 0 || len(one) != 1 || one[0].Error != "") {
					t.Errorf("got %d sweeps and %+v, want none, and a backfill that waits without an error",
						w.sweeps(), one)
				}

				defer w.run(t, nil)()
				w.waitFor(t, 6*time.Minute, "the gap is closed", w.gapsClosed)
			})
		})
	}
}

// A job empties a queue again and again, with a statement that is logged without its rows.
func TestSweep_IsNotPostponedForeverForEmptyTable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newSimulation(0)
		w.setCount(source.RowCount{})
		w.addGap("first", source.GapMissed)
		defer w.run(t, nil)()

		for n := range 6 {
			w.addGap(source.Position(strconv.Itoa(n)), source.GapMissed)
			advance(9 * time.Minute)
		}
		if got := w.sweeps(); got != 0 {
			t.Errorf("got %d sweeps within the hour, want none", got)
		}

		// The first sweep shows that the table is empty, so that of the later gaps need not wait.
		advance(16 * time.Minute)
		if got := w.sweeps(); got != 2 {
			t.Errorf("got %d sweeps in 70 minutes, want two", got)
		}
	})
}

func TestSweep_WaitsWhileRecreatedTableStillReceivesInserts(t *testing.T) {
	for name, loads := range map[string]time.Duration{
		"for a while": 10 * time.Minute, "without an end": 3 * time.Hour,
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newSimulation(0)
				w.addGap("1", source.GapRecreated)

				began, ended := time.Now(), make(chan struct{})
				go func() { // like loading a dump, whose rows are also in the WAL or binlog
					defer close(ended)
					for time.Since(began) < loads {
						w.mu.Lock()
						w.tables[items] = append(w.tables[items], int64(len(w.tables[items])+1))
						w.created++
						w.mu.Unlock()
						advance(50 * time.Second)
					}
				}()

				end := w.run(t, nil)
				advance(5 * time.Minute)
				end()
				defer w.run(t, nil)()
				w.waitFor(t, 2*time.Hour, "the gap is closed", w.gapsClosed)

				maxWanted := min(loads+2*time.Minute, time.Hour+time.Minute)
				if took := time.Since(began); took > maxWanted || took < min(loads, time.Hour) {
					t.Errorf("got the sweep after %s, want it within %s, and not during the inserts", took, maxWanted)
				}
				<-ended
			})
		})
	}
}

// A job whose changes are not logged causes a gap every minute.
func TestAutomaticBackfill_IsSpacedOutIfTriggeredEveryMinute(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newSimulation(6000)
		slow := func(c *backfill.Config) { c.Rate = 100 } // so that it takes a minute

		w.addGap("0", source.GapInitial)
		end := w.run(t, slow)
		w.waitFor(t, 2*time.Minute, "the first rows are sent", w.gapsClosed)

		w.addGap("1", source.GapMissed)
		w.waitFor(t, 2*time.Minute, "the first repair does not wait", w.gapsClosed)

		for minute := range 60 {
			w.addGap(source.Position(strconv.Itoa(minute+2)), source.GapMissed)
			advance(time.Minute)
			if minute%7 == 0 {
				end()
				end = w.run(t, slow)
			}
		}
		if got := w.sweeps(); got < 6 || got > 8 {
			t.Errorf("got %d backfills in an hour, want one each eleven minutes", got)
		}

		before := w.sweeps()
		w.requestBackfill(t, items)
		w.waitFor(t, 2*time.Minute, "a person does not wait", func() bool { return w.swept > before })
		end()
	})
}

func TestBackfill_KafkaOutageDoesNotDelayNextBackfill(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newSimulation(10)
		w.perRow = time.Hour / 10 // Publish blocks for an hour
		w.addGap("1", source.GapMissed)

		defer w.run(t, nil)()
		w.waitFor(t, 2*time.Hour, "the first repair is done", w.gapsClosed)

		w.mu.Lock()
		w.perRow = 0
		w.mu.Unlock()
		w.addGap("2", source.GapMissed)
		w.waitFor(t, 2*time.Minute, "the second repair is done", w.gapsClosed)
	})
}

// The second gap may affect rows that the backfill has already passed.
func TestBackfill_RunsAgainIfMoreChangesAreMissedWhileItIsRunning(t *testing.T) {
	for name, addGap := range map[string]func(w *simulation){
		"another gap beside it": func(w *simulation) {
			w.mu.Lock()
			defer w.mu.Unlock()
			w.view.Gaps = append(slices.Clone(w.view.Gaps),
				source.Gap{Table: items, To: "2", Cause: "the slot was lost"})
		},
		"a gap in its place": func(w *simulation) { w.addGap("2", source.GapMissed) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newSimulation(5000)
				w.addGap("1", source.GapMissed)

				defer w.run(t, func(c *backfill.Config) { c.Rate = 1000 })()
				w.waitFor(t, time.Minute, "the backfill has begun", func() bool { return len(w.messages) > 1000 })

				addGap(w)
				w.waitFor(t, time.Minute, "the backfill is done", func() bool { return w.swept == 1 })
				advance(time.Second)
				from := w.publishedCount()
				if left := w.View().Gaps; len(left) != 1 || left[0].To != "2" {
					t.Fatalf("got the gaps %+v, want the second one", left)
				}

				w.waitFor(t, 5*time.Minute, "the second is closed", w.gapsClosed)
				if err := w.checkAllRowsThenSweep(from); err != nil || w.swept != 2 {
					t.Errorf("got %d sweeps, %v; want all rows again", w.swept, err)
				}
			})
		})
	}
}

func TestPrune_KeepsLastCompletedBackfillOfEachTable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const tables, uncovered = 50, 10
		w := newSimulation(0)
		w.view.Covered = nil
		for i := range tables {
			name := "public.t" + strconv.Itoa(i)
			w.tables[name] = []int64{1, 2}
			w.view.Covered = append(w.view.Covered, source.Coverage{Table: name})
			for range 2 {
				w.lastID++
				w.view.Backfills = append(w.view.Backfills,
					backfill.Backfill{
						ID: w.lastID, Revision: 1, Table: name, Kind: backfill.Resend,
						State: backfill.Running,
					})
			}
		}

		for i := range uncovered {
			w.lastID++
			w.view.Backfills = append(w.view.Backfills,
				backfill.Backfill{
					ID: w.lastID, Revision: 1, Table: "public.scratch" + strconv.Itoa(i),
					Kind: backfill.Summary, State: backfill.Done,
				})
		}

		defer w.run(t, nil)()
		w.waitFor(t, 5*time.Minute, "the others are forgotten", func() bool {
			return len(w.view.Backfills) <= tables+20
		})
		advance(time.Minute)

		left := map[string]int64{}
		for _, one := range w.View().Backfills {
			left[one.Table] += one.Rows
		}

		for i := range tables {
			if left["public.t"+strconv.Itoa(i)] == 0 {
				t.Errorf("got no record of table %d, want one", i)
			}
		}
		if len(left) != tables {
			t.Errorf("got the records of %d tables, want %d", len(left), tables)
		}
	})
}

// The rows that changed in the second gap must not wait for an operator.
func TestWaitingBackfill_RestartsIfMoreChangesAreMissed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newSimulation(100)
		w.setCount(measured(1000))
		w.lastID = 1
		w.view.Backfills = []backfill.Backfill{{
			ID: 1, Revision: 1, Table: items, Kind: backfill.Summary,
			State: backfill.Done, Rows: 1000,
		}}
		w.addGap("1", source.GapMissed)

		defer w.run(t, nil)()
		w.waitFor(t, time.Minute, "the sweep waits", func() bool {
			return len(w.view.Backfills) == 2 && w.view.Backfills[1].Error != ""
		})

		w.addGap("2", source.GapMissed)
		w.waitFor(t, 2*time.Minute, "all rows come again", func() bool { return len(w.messages) == 200 })
		advance(10 * time.Minute)

		if got := w.View(); w.sweeps() != 0 || len(w.messages) != 200 || len(got.Backfills) != 2 ||
			len(got.Backfills[1].Gaps) != 1 || got.Backfills[1].Gaps[0].To != "2" {
			t.Errorf("got %d sweeps, %d messages and %+v, want the same backfill to wait again, for the second gap",
				w.sweeps(), len(w.messages), got)
		}
	})
}
