package trace_test

import (
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source"
)

var (
	seed    = flag.Uint64("seed", 1, "of the generated queries and changes")
	queries = flag.Int("queries", 40, "how many queries are generated")
	batches = flag.Int("batches", 30, "how many batches of changes each query sees")
)

// simulatedStore keeps its documents up to date using only the query's trace.
type simulatedStore struct {
	sql     string
	trace   *source.Trace
	index   map[string]string
	current map[string]string // what the query returns
	pending [][]change        // batches whose lookups have not run yet
}

// tally counts the changed and the loaded documents of the batches that needed no pass pass.
type tally struct{ changed, loaded int }

// follow handles a batch of changes. If late is set, the batch's lookups are delayed until after
// those of the next batch, so they see rows that are newer than their changes.
func (s *simulatedStore) follow(t *testing.T, w *testSchema, changes []change, late bool, counts *tally) {
	before := s.current
	s.current = w.documents(t, s.sql)
	if w.needsPass(s.trace, changes) {
		s.index, s.pending = maps.Clone(s.current), nil
		return
	}

	counts.changed += len(differing(before, s.current))
	if late && len(s.pending) == 0 {
		s.pending = append(s.pending, changes)
		return
	}

	load := func(changes []change) {
		for _, key := range w.affected(t, s.trace, changes) {
			s.index[key] = s.current[key]
			counts.loaded++
		}
	}
	load(changes)
	if late {
		return
	}

	for _, earlier := range s.pending {
		load(earlier)
	}
	s.pending = nil
	if len(differing(s.index, s.current)) > 0 {
		t.Errorf("got the stale documents %v, want none\n%s\nrows: %v%s",
			differing(s.index, s.current), s.sql, w.state, describe(s.trace))
		s.index = maps.Clone(s.current)
	}
}

func TestTrace_RandomQueriesFindEveryAffectedDocument(t *testing.T) {
	tier.Set(t, tier.Stores)
	onEachServer(t, func(t *testing.T, db *database) {
		w := newTestSchema(t, db)
		g := &generator{Rand: rand.New(rand.NewPCG(*seed, 0)), kind: db.kind}

		start := state{}
		for range 2 * idRange {
			for _, table := range testTables {
				g.mutate(start, table)
			}
		}
		w.move(t, start)

		var stores []*simulatedStore
		for n := 0; len(stores) < *queries; n++ {
			sql := g.query()
			if _, err := db.query(sql); err == nil {
				// MariaDB rejects a few queries, such as GROUP BY x, x with an alias x.
				stores = append(stores, &simulatedStore{sql: sql})
			} else if n > 2**queries {
				t.Fatalf("%s: %v", sql, err)
			}
		}

		traced := 0
		for i, f := range stores {
			if i%3 == 0 { // the analysis then reads the text as the server prints it
				db.run(t, fmt.Sprintf("CREATE VIEW stored%d AS %s", i, f.sql))
				f.sql = fmt.Sprintf("SELECT * FROM stored%d", i)
			}
			f.trace = db.trace(t, f.sql)
			f.current = w.documents(t, f.sql)
			f.index = maps.Clone(f.current)
			if untraced(f.trace) == "" {
				traced++
			}
			text := describe(f.trace)
			if len(f.trace.Volatile) > 0 || strings.Contains(text, source.ErrLookupFailed.Error()) {
				t.Errorf("got a failed analysis, want a trace for\n%s%s", f.sql, text)
			}
		}

		var counts tally
		for n := range *batches {
			next := maps.Clone(w.state)
			tables := []string{g.pick(testTables...), g.pick(testTables...)}
			for range 1 + g.IntN(5) {
				g.mutate(next, g.pick(tables...))
			}

			changes := w.move(t, next)
			late := g.chance(30) && n < *batches-1
			for _, f := range stores {
				f.follow(t, w, changes, late, &counts)
			}
		}

		t.Logf("%d of %d queries are fully traced; %d documents were loaded for %d changed ones",
			traced, len(stores), counts.loaded, counts.changed)
		// These limits fail an analysis that always gives up, or that returns all keys.
		if traced*100 < len(stores)*50 || counts.changed < len(stores)**batches/8 || counts.loaded > 4*counts.changed {
			t.Error("got the counts above, want at least half of the queries traced, " +
				"a changed document for every eighth batch, and at most four loads for each")
		}
	})
}
