package backfill_test

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/backfill"
	"github.com/kafkasync/kafkasync/source"
)

// manyTables is a simulation of small tables that await their initial snapshot. It counts the work.
type manyTables struct {
	*simulation

	views, rules, connections atomic.Int64
	planned                   map[string]bool // guarded by mu
	lookups                   int             // of the catalog; guarded by mu
}

const raftWriteTime = 5 * time.Millisecond

// newManyTables has two rows in each table, except that every tenth is empty.
func newManyTables(tables int) *manyTables {
	w := &manyTables{simulation: newSimulation(0), planned: map[string]bool{}}
	w.view.Covered = nil

	for i := range tables {
		table := fmt.Sprintf("public.t%04d", i)
		if i%10 > 0 {
			w.tables[table] = []int64{int64(2 * i), int64(2*i + 1)}
		}
		w.view.Covered = append(w.view.Covered, source.Coverage{Table: table})
		w.view.Gaps = append(w.view.Gaps, source.Gap{Table: table, To: "1", Kind: source.GapInitial, Cause: source.CauseInitialSnapshot})
	}
	return w
}

func (mt *manyTables) start(t *testing.T, change func(*backfill.Config)) (end func()) {
	t.Helper()
	return mt.run(t, func(c *backfill.Config) {
		c.Source, c.Repository = mt, mt
		c.Refresh = func(string) time.Duration {
			mt.rules.Add(1)
			return 0
		}
		change(c)
	})
}

func (mt *manyTables) View() backfill.View {
	mt.views.Add(1)
	return mt.simulation.View()
}

func (mt *manyTables) Save(ctx context.Context, one backfill.Backfill, closed []source.Gap) (backfill.Backfill, error) {
	advance(raftWriteTime)
	return mt.simulation.Save(ctx, one, closed)
}

func (mt *manyTables) Read(context.Context) (source.Reader, error) {
	mt.connections.Add(1)
	return planningReader{reader{mt.simulation}, mt}, nil
}

type planningReader struct {
	reader

	w *manyTables
}

func (r planningReader) PlanTables(_ context.Context, tables []string) {
	r.mu.Lock()
	defer r.mu.Unlock()

	r.w.lookups++
	for _, table := range tables {
		r.w.planned[table] = true
	}
}

func (r planningReader) Next(ctx context.Context, page source.Page, b *source.Batch) (source.Progress, error) {
	r.mu.Lock()
	if !r.w.planned[page.Table] {
		r.w.lookups++
	}
	r.mu.Unlock()

	return r.reader.Next(ctx, page, b)
}

// wantRowsBeforeSweeps checks that each table's last sweep follows all its rows.
func (mt *manyTables) wantRowsBeforeSweeps(t *testing.T) {
	t.Helper()
	rows, swept := map[string][]kafkasync.Message{}, map[string]bool{}

	for _, m := range mt.messages {
		if m.Sweep == 0 {
			rows[m.Table] = append(rows[m.Table], m)
			continue
		}

		since := slices.DeleteFunc(rows[m.Table], func(row kafkasync.Message) bool { return row.Seq <= m.Sweep })
		ids := mt.tables[m.Table]
		swept[m.Table] = len(since) == len(ids) &&
			(len(ids) == 0 || number(string(since[0].Key)) == ids[0] && since[1].Seq < m.Seq)
	}

	for _, c := range mt.view.Covered {
		if !swept[c.Table] {
			t.Fatalf("got %+v of %s, want all rows and then a sweep", rows[c.Table], c.Table)
		}
	}
}

func TestManyTables_ShareTheFixedCosts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const tables = 2500
		w, began := newManyTables(tables), time.Now()
		var log strings.Builder

		end := w.start(t, func(c *backfill.Config) { c.Logger = slog.New(slog.NewTextHandler(&log, nil)) })
		defer end()
		w.waitFor(t, time.Minute, "the initial snapshot", w.gapsClosed)
		end()

		w.wantRowsBeforeSweeps(t)

		for what, count := range map[string]struct{ got, most int }{
			"pages":                   {w.pages, tables},
			"matches of rules":        {int(w.rules.Load()), tables},
			"catalog lookups":         {w.lookups, tables / 50},
			"calls of Publish":        {w.calls, tables / 50},
			"views of the Raft state": {int(w.views.Load()), tables / 50},
			"log lines":               {strings.Count(log.String(), "\n"), tables / 50},
			"waits for Raft":          {int(time.Since(began) / raftWriteTime), tables / 5},
		} {
			if count.got > count.most {
				t.Errorf("got %d %s for %d tables, want at most %d", count.got, what, tables, count.most)
			}
		}

		if got := w.connections.Load(); got != 3 {
			t.Errorf("got %d connections, want one for the open transactions, and a new one after 2000 tables", got)
		}
	})
}

func TestManyTables_CloseNoGapWhoseMessagesWereRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newManyTables(50)
		w.noSweep = true
		end := w.start(t, func(*backfill.Config) {})
		defer end()

		advance(time.Minute)
		w.mu.Lock()
		if len(w.closed) > 0 {
			t.Errorf("got the closed gaps %v, want none without a sweep", w.closed)
		}
		w.noSweep = false
		w.mu.Unlock()

		w.waitFor(t, time.Minute, "the initial snapshot", w.gapsClosed)
		end()
		w.wantRowsBeforeSweeps(t)
	})
}

// Rows that wait in a batch grow stale, and may outlast the memory of their tombstones.
func TestManyTables_AreReadAgainAfterWaitingForSlowTable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newManyTables(5)
		w.readTime = func(int) time.Duration {
			if w.reads() == 3 {
				return 50 * time.Second
			}
			return 0
		}

		end := w.start(t, func(*backfill.Config) {})
		defer end()

		w.waitFor(t, 10*time.Minute, "the initial snapshot", w.gapsClosed)
		end()
		w.wantRowsBeforeSweeps(t)

		for i, m := range w.messages {
			if age := w.times[i].Sub(m.Committed); age > 5*time.Second {
				t.Errorf("got a row of %s that was read %s earlier, want at most 5s", m.Table, age)
			}
		}
	})
}

func TestManyTables_ObeyRateLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, began := newManyTables(1000), time.Now()
		defer w.start(t, func(c *backfill.Config) { c.Rate = 200 })()

		w.waitFor(t, time.Minute, "the initial snapshot", w.gapsClosed)
		if took := time.Since(began); took < 8*time.Second || took > 11*time.Second {
			t.Errorf("got %s for 1800 rows at 200 a second, want 8s to 11s", took)
		}
	})
}
