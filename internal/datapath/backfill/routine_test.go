package backfill_test

import (
	"slices"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/backfill"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
)

const day = 24 * time.Hour

// record stores a gap without a start position, as the cluster's state does.
func (s *simulation) record(table string, kind source.GapKind) {
	s.mu.Lock()
	defer s.mu.Unlock()

	g := source.Gap{Table: table, To: source.Position(strconv.FormatInt(time.Now().UnixNano(), 10)), Kind: kind}
	if g.Routine() {
		g.Since = time.Now().Unix()
	}

	kept := slicesx.WithoutFunc(s.view.Gaps, func(old source.Gap) bool {
		replaced := old.Table == table && !old.Outranks(g)
		if replaced && g.Routine() {
			g.Since = old.Since
		}
		return replaced
	})
	s.view.Gaps = append(kept, g)
}

// hasError reports whether a backfill waits in a way that raises an alert.
func (s *simulation) hasError() bool {
	return slices.ContainsFunc(s.View().Backfills, func(b backfill.Backfill) bool { return b.Error != "" })
}

// sweptTables returns the table of each sweep, in their order.
func (s *simulation) sweptTables() (tables []string) {
	s.mu.Lock()
	defer s.mu.Unlock()

	for _, m := range s.messages {
		if m.Sweep > 0 {
			tables = append(tables, m.Table)
		}
	}
	return tables
}

// lead lets a new leader run for a minute. To save CPU, the rest of the time has no leader.
func (s *simulation) lead(t *testing.T, total time.Duration, change func(*backfill.Config)) {
	t.Helper()
	end := s.run(t, change)
	advance(time.Minute)
	end()
	advance(total - time.Minute)
}

// afterRoutineRepair stores the summary of a routine repair of items that has just ended.
func (s *simulation) afterRoutineRepair(rows int64) {
	now := time.Now()
	s.lastID++
	s.view.Backfills = append(s.view.Backfills, backfill.Backfill{
		ID: s.lastID, Revision: 1, Table: items, Kind: backfill.Summary, State: backfill.Done,
		Gaps: []source.Gap{{Table: items, To: "0", Kind: source.GapPartition}},
		Rows: rows, Sent: now, Ended: now, Took: time.Duration(rows) * time.Second / 20_000,

		LastRoutine: backfill.RoutineRepair{Sent: now, Rows: rows},
	})
}

func countRoutine(messages []kafkasync.Message) int {
	return len(slicesx.Filter(messages, func(m kafkasync.Message) bool { return m.Routine }))
}

func TestRoutineRepair_MonthOfDailyDropsResendsBillionRowsOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const simulated, billion = 20_000, 1_000_000_000
		w := newSimulation(simulated)
		w.record(items, source.GapPartition)

		// Only the first and the last rows are simulated. The others count as sent in between.
		end := w.run(t, func(c *backfill.Config) { c.Rate = 1000 })
		w.waitFor(t, time.Minute, "the repair has begun", func() bool { return len(w.view.Backfills) == 1 })
		end()
		w.view.Backfills[0].Rows += billion - simulated

		for range 31 {
			w.lead(t, day, func(c *backfill.Config) { c.Pacing.Rate = 20_000 })
			if w.hasError() {
				t.Fatalf("got %+v, want nothing that raises an alert", w.View())
			}
			w.record(items, source.GapPartition)
		}
		if w.sweeps() != 1 || w.logAsks > 2 {
			t.Errorf("got %d resends and %d queries of the log's end, want one resend, and no query after it", w.sweeps(), w.logAsks)
		}

		advance(26 * day) // a billion rows at 200 a second take 57.9 days
		w.lead(t, day, nil)
		if got := w.sweeps(); got != 1 {
			t.Errorf("got %d resends on day 57, want one", got)
		}
		w.lead(t, day, nil)
		if got := w.sweeps(); got != 2 || !w.gapsClosed() {
			t.Errorf("got %d resends and the gaps %+v on day 58, want two and none", got, w.View().Gaps)
		}
	})
}

func TestRoutineRepair_IsLimitedForEachTable(t *testing.T) {
	for kind, every := range map[source.GapKind]time.Duration{
		source.GapPartition: time.Hour, source.GapCascade: time.Hour, source.GapUnfollowed: day,
	} {
		t.Run(string(kind), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newSimulation(10)
				var got []int
				for range 4 {
					w.record(items, kind)
					w.lead(t, every*2/5, nil)
					got = append(got, w.sweeps())
				}

				if want := []int{1, 1, 1, 2}; !slices.Equal(got, want) {
					t.Errorf("got %v resends so far, want %v", got, want)
				}
				if got := countRoutine(w.messages); got != len(w.messages) {
					t.Errorf("got %d routine messages, want all %d, with the sweeps", got, len(w.messages))
				}
			})
		})
	}
}

func TestRoutineRepair_OldestGapGoesFirstAndMakesTheNextWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newSimulation(10)
		for id := range int64(1000) {
			w.tables[lines] = append(w.tables[lines], id+1)
		}
		slow := func(c *backfill.Config) { c.Pacing.Rate = 100 } // so that each row costs a second

		w.record(lines, source.GapCascade)
		advance(time.Minute)
		w.record(items, source.GapCascade)
		w.record(lines, source.GapCascade)

		w.lead(t, 15*time.Minute, slow)
		w.lead(t, 2*time.Minute, slow)
		if got := w.sweptTables(); !slices.Equal(got, []string{lines}) {
			t.Errorf("got resends of %v in 16 minutes, want only that of the older gap", got)
		}

		w.lead(t, time.Minute, slow)
		if got := w.sweptTables(); !slices.Equal(got, []string{lines, items}) {
			t.Errorf("got resends of %v after 1,000 seconds, want both", got)
		}
	})
}

func TestRoutineRepair_TableThatCannotBeReadHoldsUpNoOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newSimulation(10)
		w.tables[lines] = []int64{1}
		w.readErr = &kafkasync.Fault{Class: kafkasync.Wait, What: "public.items may not be read"}
		w.record(items, source.GapCascade)
		w.record(lines, source.GapCascade)

		w.lead(t, time.Minute, nil)
		if got := w.sweptTables(); !slices.Equal(got, []string{lines}) || !w.hasError() {
			t.Errorf("got resends of %v and %+v, want that of lines, and the error of items", got, w.View())
		}
	})
}

func knownReadersOf(tables []string, otherwise backfill.Readership) func() func(string) backfill.Readership {
	readersOf := func(table string) backfill.Readership {
		if slices.Contains(tables, table) {
			return backfill.KnownReader
		}
		return otherwise
	}
	return func() func(string) backfill.Readership { return readersOf }
}

func TestRoutineRepair_ForPossibleReaderIsLastDailyAndDelaysNoKnownOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newSimulation(10_000)
		w.tables[lines] = []int64{1}
		readers := func(c *backfill.Config) {
			c.Pacing.Rate = 100 // so that the pause after items is almost three hours
			c.Pacing.Readers = knownReadersOf([]string{lines}, backfill.PossibleReader)
		}
		wantAfter := func(d time.Duration, want ...string) {
			t.Helper()
			w.lead(t, d, readers)
			if got := w.sweptTables(); !slices.Equal(got, want) {
				t.Fatalf("got resends of %v, want %v", got, want)
			}
		}

		w.record(items, source.GapPartition)
		advance(time.Minute)
		w.record(lines, source.GapPartition)
		wantAfter(61*time.Minute, lines, items)

		w.record(items, source.GapPartition)
		w.record(lines, source.GapPartition)
		wantAfter(22*time.Hour, lines, items, lines)
		wantAfter(2*time.Hour, lines, items, lines)
		wantAfter(time.Minute, lines, items, lines, items)
	})
}

func TestRoutineRepair_WaitsUntilSomethingReadsTheTable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newSimulation(10)
		w.tables[lines] = []int64{1}
		w.record(items, source.GapPartition)
		w.record(lines, source.GapPartition)

		var read []string
		readers := func(c *backfill.Config) {
			c.Pacing.Readers = knownReadersOf(read, backfill.NoReader)
		}

		for _, read = range [][]string{nil, {lines}, {lines, items}} {
			w.lead(t, day, readers)
			if got := w.sweptTables(); !slices.Equal(got, read) {
				t.Errorf("got resends of %v, want those of %v", got, read)
			}
		}
	})
}

func TestRoutineGap_IsClosedByAnyOtherResend(t *testing.T) {
	for name, hasten := range map[string]func(*testing.T, *simulation){
		"a migration": func(_ *testing.T, w *simulation) { w.record(items, source.GapColumns) },
		"an operator": func(t *testing.T, w *simulation) { w.requestBackfill(t, items) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newSimulation(10)
				w.afterRoutineRepair(1_000_000_000)
				hasten(t, w)
				w.record(items, source.GapCascade)

				w.lead(t, day, nil)
				if w.sweeps() != 1 || !w.gapsClosed() || countRoutine(w.messages) > 0 {
					t.Fatalf("got %d resends, %d routine messages and the gaps %+v, want one ordinary resend for all",
						w.sweeps(), countRoutine(w.messages), w.View().Gaps)
				}

				w.record(items, source.GapCascade)
				w.lead(t, day, nil)
				if got := w.sweeps(); got != 1 {
					t.Errorf("got %d resends, want the next routine gap to wait as before", got)
				}
			})
		})
	}
}

// Stores skip routine messages, so the rest of that repair would only delay theirs.
func TestRoutineRepair_StartsOverForAnotherKindOfGap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const rows = 10_000
		w := newSimulation(rows)
		w.record(items, source.GapPartition)

		defer w.run(t, func(c *backfill.Config) { c.Rate = 500 })()
		w.waitFor(t, time.Minute, "the repair has begun", func() bool { return len(w.messages) > 1000 })
		w.record(items, source.GapMissed)
		w.waitFor(t, time.Minute, "the gap is closed", w.gapsClosed)

		routine := countRoutine(w.messages)
		if err := w.checkAllRowsThenSweep(routine); err != nil || routine > rows/2 || w.sweeps() != 1 {
			t.Errorf("got %d routine messages, %d sweeps and %v, want few, and then one ordinary resend", routine, w.sweeps(), err)
		}
	})
}

func TestRoutineRepair_ExemptTableNeitherWaitsNorDelaysOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newSimulation(1000)
		w.tables[lines] = []int64{1}
		exempt := func(c *backfill.Config) {
			c.Pacing = backfill.Pacing{Rate: 1, IsExempt: func(g source.Gap) bool { return g.Table == items }}
		}

		for _, table := range []string{items, lines, items} {
			w.record(table, source.GapPartition)
			w.lead(t, time.Minute, exempt)
		}
		if got, want := w.sweptTables(), []string{items, lines, items}; !slices.Equal(got, want) {
			t.Errorf("got resends of %v, want %v", got, want)
		}
	})
}

// Compaction keeps only a row's last message, so a store must not skip that one.
func TestRoutineRepair_HasNoHeaderInCompactedTopic(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newSimulation(10)
		w.record(items, source.GapPartition)
		router, err := route.New("shop", []route.Rule{{Match: items, Tombstones: true}}, route.Encoding{})
		if err != nil {
			t.Fatal(err)
		}

		w.lead(t, time.Minute, func(c *backfill.Config) { c.Router = router })
		if w.sweeps() != 1 || countRoutine(w.messages) > 0 {
			t.Errorf("got %d sweeps and %d routine messages, want an ordinary resend", w.sweeps(), countRoutine(w.messages))
		}
	})
}
