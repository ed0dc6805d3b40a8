package sim

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

// FreshSeeds returns so many seeds, or the one that tier.SeedVariable repeats.
func FreshSeeds(t *testing.T, count int) (seeds []uint64) {
	t.Helper()
	for range count {
		seeds = append(seeds, tier.Seed(t))
	}
	return slices.Compact(seeds)
}

// RefusedText is in the values that the targets refuse.
const RefusedText = "refused"

// RandomWriter inserts, updates and deletes items and order lines. It often returns to a row that
// it has just changed, so that writes race. It seldom does so later, which would hide a loss.
type RandomWriter struct {
	db     *Database
	random *rand.Rand

	changes int
	recent  []RowID
	exists  map[RowID]bool
	Refused map[RowID]bool // the items whose name has RefusedText
}

// RowID identifies a row that a RandomWriter changes.
type RowID struct {
	table string
	Key   int64
}

// NewRandomWriter returns a writer whose choices the seed fixes.
func NewRandomWriter(db *Database, seed uint64) *RandomWriter {
	w := &RandomWriter{db: db, random: rand.New(rand.NewPCG(seed, 2)), Refused: map[RowID]bool{}}

	w.exists = map[RowID]bool{{sourcetest.Lines, 1}: true}
	for id := range int64(StoreRows) {
		w.exists[RowID{sourcetest.Items, id + 1}] = true
	}
	return w
}

// Start commits about five transactions a second.
func (w *RandomWriter) Start(ctx context.Context) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)

	var running sync.WaitGroup
	running.Go(func() {
		for wait.For(ctx, time.Duration(1+w.random.IntN(400))*time.Millisecond) {
			var tx sourcetest.Tx
			for range 1 + w.random.IntN(2) {
				tx = append(tx, w.stepFor(w.pickRow()))
			}
			w.db.Commit(tx)
		}
	})

	return func() {
		cancel()
		running.Wait()
	}
}

func (w *RandomWriter) pickRow() RowID {
	const items, recentRows = StoreRows * 3 / 2, 8
	if len(w.recent) > 0 && w.random.IntN(2) == 0 {
		return w.recent[w.random.IntN(len(w.recent))]
	}

	id := RowID{sourcetest.Items, 1 + w.random.Int64N(items)}
	if w.random.IntN(3) == 0 {
		id = RowID{sourcetest.Lines, id.Key / 2}
	}

	w.recent = append(w.recent, id)
	w.recent = w.recent[max(0, len(w.recent)-recentRows):]
	return id
}

func (w *RandomWriter) stepFor(id RowID) sourcetest.Step {
	w.changes++
	kind, text := sourcetest.Update, fmt.Sprint("change ", w.changes)
	if !w.exists[id] {
		kind = sourcetest.Insert
	} else if w.random.IntN(4) == 0 {
		kind, text = sourcetest.Delete, ""
	}
	w.exists[id] = kind != sourcetest.Delete

	if id.table == sourcetest.Lines {
		return sourcetest.Step{Kind: kind, Row: sourcetest.OrderLineRow(id.Key, 1, text)}
	}

	delete(w.Refused, id)
	if kind != sourcetest.Delete && w.random.IntN(8) == 0 {
		w.Refused[id] = true
		text += " " + RefusedText
	}
	return sourcetest.Step{Kind: kind, Row: sourcetest.ItemRow(id.Key, text)}
}

// KeepEditing updates rows of every partition, every five seconds.
func (s *StoreCluster) KeepEditing(d time.Duration) {
	for end := time.Now().Add(d); time.Now().Before(end); Sleep(5 * time.Second) {
		s.DB.Commit(Steps(sourcetest.Update, 1, 20, time.Now().String()))
	}
}
