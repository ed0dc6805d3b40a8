package backfill_test

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/backfill"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/source"
)

const (
	scanRows = 1000 // per page of recent rows
	scanTime = 100 * time.Millisecond
)

// recentSimulation is a simulation whose rows show when they were written. Positions and horizons
// are numbers, and simulation.mu guards all fields.
type recentSimulation struct {
	*simulation

	written  map[string]map[int64]int64 // the position of each changed row, by table
	current  source.Horizon
	horizons []source.Horizon
	scans    int
	scanErr  error
}

// newRecentSimulation has two tables with a gap from 3 to 9. Rows 5 and `rows` of each changed in
// the gap, and row 6 before it.
func newRecentSimulation(rows int) *recentSimulation {
	w := &recentSimulation{
		simulation: newSimulation(rows), written: map[string]map[int64]int64{},
		horizons: []source.Horizon{"1", "2", "8"},
	}
	w.tables[lines] = w.tables[items]
	for _, table := range []string{items, lines} {
		w.written[table] = map[int64]int64{5: 4, 6: 1, int64(rows): 5}
		w.view.Gaps = append(w.view.Gaps, gap(table))
	}
	return w
}

func (s *recentSimulation) start(t *testing.T, change func(*backfill.Config)) (end func()) {
	t.Helper()
	return s.run(t, func(c *backfill.Config) {
		c.Source, c.Horizons, c.Repository, c.Rate = s, s, s, 1000
		if change != nil {
			change(c)
		}
	})
}

func (s *recentSimulation) locked(do func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	do()
}

func (s *recentSimulation) View() backfill.View {
	view := s.simulation.View()
	s.locked(func() { view.Checkpoint = s.view.Checkpoint })
	return view
}

func (s *recentSimulation) Horizons() (all []source.Horizon) {
	s.locked(func() { all = slices.Clone(s.horizons) })
	return all
}

func (s *recentSimulation) SaveHorizons(_ context.Context, all []source.Horizon) error {
	s.locked(func() { s.horizons = slices.Sorted(slices.Values(all)) })
	return nil
}

func (s *recentSimulation) CurrentHorizon() (h source.Horizon) {
	s.locked(func() { h = s.current })
	return h
}

func (s *recentSimulation) HorizonAt(known []source.Horizon, p source.Position) (found source.Horizon) {
	for _, h := range known {
		if n := number(string(h)); n <= number(string(p)) && n > number(string(found)) {
			found = h
		}
	}
	return found
}

func (s *recentSimulation) Read(context.Context) (source.Reader, error) {
	return recentReader{reader{s.simulation}, s}, nil
}

type recentReader struct {
	reader

	w *recentSimulation
}

func (r recentReader) NextRecent(_ context.Context, page source.RecentPage, b *source.Batch) (source.Progress, error) {
	advance(scanTime)
	r.mu.Lock()
	defer r.mu.Unlock()

	b.Reset()
	r.w.scans++
	ids, from := r.tables[page.Table], int(number(page.After))
	end := min(len(ids), from+scanRows)
	for _, id := range ids[from:end] {
		if r.w.written[page.Table][id] >= number(string(page.Since)) {
			b.Changes = append(b.Changes, r.row(page.Table, id))
			r.read[strconv.FormatInt(id, 10)] = r.seq
		}
	}
	return source.Progress{Read: len(b.Changes), More: end < len(ids), Last: strconv.Itoa(end), Took: scanTime},
		r.w.scanErr
}

// sent describes the messages from an index on, such as "items 5". The caller holds mu.
func (s *recentSimulation) sent(from int) (all []string) {
	for _, m := range s.messages[from:] {
		all = append(all, strings.TrimPrefix(m.Table, "public.")+" "+string(m.Key))
	}
	return all
}

// wantFirst waits for the first messages, and compares them in sorted order.
func (s *recentSimulation) wantFirst(t *testing.T, want ...string) {
	t.Helper()
	s.waitFor(t, time.Minute, "the first messages", func() bool { return len(s.messages) >= len(want) })
	s.locked(func() {
		if got := slices.Sorted(slices.Values(s.sent(0)[:len(want)])); !slices.Equal(got, want) {
			t.Errorf("got %q first, want %q", got, want)
		}
	})
}

func (s *recentSimulation) wantRepaired(t *testing.T) {
	t.Helper()
	s.waitFor(t, 24*time.Hour, "the repair", func() bool { return len(s.view.Gaps) == 0 })
	if err := s.checkAllRowsThenSweep(0); err != nil {
		t.Error(err)
	}
}

func TestRecent_ComesForAllTablesBeforeAnyWholeTable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, began := newRecentSimulation(20_000), time.Now()
		w.tables[lines], w.written[lines] = w.tables[lines][:10], map[int64]int64{5: 4}

		defer w.start(t, nil)()
		w.wantFirst(t, "items 20000", "items 5", "lines 5")

		// At backfill_rate, the rows that were only read would take 20 s.
		if took, least := time.Since(began), 4*19*scanTime; took < least || took > least+3*time.Second {
			t.Errorf("got %s for the first stage, want a little over %s, a quarter of it in queries", took, least)
		}
		if !slices.Contains(w.View().Gaps, gap(items)) {
			t.Errorf("got the gaps %+v after the first stage, want that of items", w.View().Gaps)
		}

		w.wantRepaired(t)
		for _, b := range w.View().Backfills {
			if b.Table == items && (b.Rows != 20_000 || b.Recent.Rows != 2 || b.Took > 21*time.Second) {
				t.Errorf("got %+v, "+
					"want a summary that counts only the whole table for the delete guard and the cooldown",
					b)
			}
		}
	})
}

func TestRecent_ResumesAfterLeaderChangeAndObeysPause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newRecentSimulation(50_000)
		w.view.Gaps = w.view.Gaps[:1]

		end := w.start(t, nil)
		w.waitFor(t, time.Minute, "half of the scan", func() bool { return w.scans >= 25 })
		end()

		w.setState(t, backfill.Paused)
		var held atomic.Bool
		scans := w.scans
		defer w.start(t, func(c *backfill.Config) { c.Held = func(*backfill.Backfill) bool { return held.Load() } })()
		advance(time.Minute)

		held.Store(true)
		w.setState(t, backfill.Running)
		advance(time.Minute)
		w.locked(func() {
			if w.scans != scans || w.pages != 0 {
				t.Errorf("got %d scans and %d pages while paused or throttled, want none", w.scans-scans, w.pages)
			}
		})

		held.Store(false)
		w.wantFirst(t, "items 5", "items 50000")
		w.wantRepaired(t)

		if w.scans > 50+4 {
			t.Errorf("got %d scans of 50 pages, want at most one turn repeated", w.scans)
		}
	})
}

func TestRecent_FallsBackToWholeTable(t *testing.T) {
	for name, change := range map[string]func(*recentSimulation){
		"the checkpoint has no horizons": func(w *recentSimulation) { w.horizons = nil },
		"all horizons are too new":       func(w *recentSimulation) { w.horizons = []source.Horizon{"8"} },
		"the gap has no start":           func(w *recentSimulation) { w.view.Gaps[0].From = "" },
		"the scan fails":                 func(w *recentSimulation) { w.scanErr = errors.New("permission denied") },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newRecentSimulation(3000)
				w.view.Gaps = w.view.Gaps[:1]
				change(w)

				defer w.start(t, nil)()
				w.wantFirst(t, "items 1", "items 2")
				w.wantRepaired(t)
			})
		})
	}
}

func TestRecent_IsSkippedOnlyForTableThatIsStillSmall(t *testing.T) {
	for rows, want := range map[int][]string{10: {"items 1", "items 2"}, 3000: {"items 3000", "items 5"}} {
		synctest.Test(t, func(t *testing.T) {
			w := newRecentSimulation(rows)
			w.view.Gaps = w.view.Gaps[:1]
			w.lastID = 1
			w.view.Backfills = []backfill.Backfill{{
				ID: 1, Revision: 1, Table: items, Kind: backfill.Summary,
				State: backfill.Done, Rows: 10,
			}}
			defer w.start(t, nil)()

			w.wantFirst(t, want...)
			w.wantRepaired(t)
			if got, want := w.scans > 0, rows > 10; got != want {
				t.Errorf("%d rows: got %d scans for recent rows, want any: %t", rows, w.scans, want)
			}
		})
	}
}

func TestRecent_WaitsNeitherForRunningRepairNorForCooldown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const rows = 60_000
		w := newRecentSimulation(rows)
		w.view.Gaps = w.view.Gaps[:1]
		defer w.start(t, nil)()

		miss := func(from, to source.Position, id int64) {
			t.Helper()
			sent := w.publishedCount()
			w.locked(func() {
				w.horizons = append(w.horizons, source.Horizon(from))
				w.written[items][id] = number(string(to))
				w.view.Gaps = append(w.view.Gaps, source.Gap{Table: items, From: from, To: to, Cause: "a test"})
			})
			w.waitFor(t, 30*time.Second, "the missed row", func() bool {
				return slices.Contains(w.sent(sent), "items "+strconv.FormatInt(id, 10))
			})
		}

		w.waitFor(t, time.Minute, "the whole table", func() bool { return len(w.messages) > 1000 })
		miss("10", "11", rows-1)

		w.waitFor(t, 2*time.Minute, "the first sweep", func() bool { return w.swept == 1 })
		miss("12", "13", rows-2)

		sent := w.publishedCount()
		advance(8 * time.Minute)
		if got := w.publishedCount() - sent; got != 0 {
			t.Errorf("got %d messages during the cooldown, want none", got)
		}

		w.wantRepaired(t)
		if w.scans != 3*rows/scanRows {
			t.Errorf("got %d scans, want %d: one of the table for each gap", w.scans, 3*rows/scanRows)
		}
	})
}

// slowLookups are lookups that are done once released.
type slowLookups struct {
	rows     atomic.Int64
	released atomic.Bool
}

func (*slowLookups) JoinColumns(string) []string { return []string{"id"} }

func (l *slowLookups) QueueLookups(rows []source.Change) func() bool {
	l.rows.Add(int64(len(rows)))
	return l.released.Load
}

func TestRecent_ServesTouchesAndJoinsOfUnpublishedTable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, lookups := newRecentSimulation(100), &slowLookups{}
		w.view.Gaps = w.view.Gaps[1:]

		touch := route.TouchRule{Table: items, Columns: []route.Column{{Name: "id", Source: "id"}}}
		router, err := route.New("shop", []route.Rule{
			{Match: lines, Unpublished: true, Touches: []route.TouchRule{touch}}, {Match: items},
		}, route.Encoding{})
		if err != nil {
			t.Fatal(err)
		}

		table := source.Description{
			Definition: source.Definition{Columns: []string{"id"}, PrimaryKey: []string{"id"}},
			Forms:      map[string]source.TextFormat{"id": source.FormInt},
		}
		router.SetTableDefinitions(map[string]source.Description{items: table, lines: table})

		change := func(c *backfill.Config) { c.Router, c.Dependents = router, lookups }
		end := w.start(t, change)
		w.wantFirst(t, "items 100", "items 5")
		advance(time.Minute)
		end() // the queued lookups are lost

		if w.messages[0].Op != kafkasync.Updated || len(w.messages) != 2 {
			t.Errorf("got %+v, want two updates", w.messages)
		}

		lookups.released.Store(true)
		defer w.start(t, change)()
		w.waitFor(t, time.Minute, "the repair", func() bool { return len(w.view.Gaps) == 0 })
		if got := lookups.rows.Load(); got != 4 {
			t.Errorf("got lookups of %d rows, want both rows from each leader", got)
		}
	})
}

func TestHorizons_AreKeptForCheckpointAndGaps(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newRecentSimulation(1)
		w.view.Gaps[0].To, w.view.Gaps = "", w.view.Gaps[:1]
		defer w.start(t, nil)()

		for _, step := range []struct {
			checkpoint source.Position
			current    source.Horizon
			want       []source.Horizon
		}{
			{"9", "10", []source.Horizon{"10", "2", "8"}},
			{"9", "20", []source.Horizon{"10", "2", "8"}}, // the pipeline lags
			{"15", "30", []source.Horizon{"10", "2", "30"}},
		} {
			w.locked(func() { w.view.Checkpoint, w.current = step.checkpoint, step.current })
			advance(2 * time.Second)
			if got := w.Horizons(); !slices.Equal(got, step.want) {
				t.Errorf("at %s: got the horizons %q, want %q", step.checkpoint, got, step.want)
			}
		}
	})
}
