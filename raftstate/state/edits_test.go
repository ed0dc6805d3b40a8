package state

import (
	"bytes"
	"math/rand/v2"
	"reflect"
	"runtime"
	"slices"
	"strconv"
	"testing"

	"github.com/kafkasync/kafkasync/source"
)

// stateWithTables returns a state in which each table of "shop" has a gap and a backfill.
func stateWithTables(t *testing.T, tables int) (State, SetCapturedTables) {
	t.Helper()
	s := New()
	mustApply(t, &s, GrantLease{"shop", "a", 100})

	capture := SetCapturedTables{Pipeline: "shop", Epoch: 1}
	for i := range tables {
		capture.Covered = append(capture.Covered, source.Coverage{Table: strconv.Itoa(i)})
		capture.Gaps = append(capture.Gaps, gap(strconv.Itoa(i), "1", "2"))
		mustApply(t, &s, SaveBackfill{Pipeline: "shop", Data: "running"})
	}

	mustApply(t, &s, capture)
	return s, capture
}

func allocatedBy(work func()) uint64 {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	work()
	runtime.ReadMemStats(&after)
	return after.TotalAlloc - before.TotalAlloc
}

func TestSaveBackfill_CopiesLittleHoweverManyTablesThereAre(t *testing.T) {
	const tables, maxBytesPerTable = 5000, 4000
	s, capture := stateWithTables(t, tables)

	got := allocatedBy(func() {
		for i := range tables {
			mustApply(t, &s, SaveBackfill{
				Pipeline: "shop", ID: uint64(i + 1), Revision: 1, Data: "done", Closed: capture.Gaps[i : i+1],
			})
		}
	})

	if got/tables > maxBytesPerTable {
		t.Errorf("got %d bytes for each table, want at most %d", got/tables, maxBytesPerTable)
	}
	if left := new(Lister).Pipelines(&s)[0].Gaps; len(left) != 0 {
		t.Errorf("got %d gaps, want none", len(left))
	}
}

func TestLister_CopiesNoListAfterCheckpoint(t *testing.T) {
	s, _ := stateWithTables(t, 5000)
	var lister Lister
	lister.Pipelines(&s)

	got := allocatedBy(func() {
		mustApply(t, &s, Commit{"shop", 1, 1, "p1", "", "", nil})
		lister.Pipelines(&s)
	})

	if got > 50_000 {
		t.Errorf("got %d bytes, want less than any list takes", got)
	}
}

// A node that has restored a snapshot has no pending edits, like a node of an earlier release.
func TestPendingEdits_MakeNoDifference(t *testing.T) {
	const tables = 100
	rng := rand.New(rand.NewPCG(1, 2))
	lazy, capture := stateWithTables(t, tables)
	eager, _ := stateWithTables(t, tables)
	var lister Lister

	for i := range 1000 {
		shown := lister.Pipelines(&lazy)[0]
		gaps, backfills := slices.Clone(shown.Gaps), slices.Clone(shown.Backfills)

		at := rng.IntN(tables)
		save := SaveBackfill{
			Pipeline: "shop", Data: []string{"x", "y", ""}[rng.IntN(3)], Closed: capture.Gaps[at : at+rng.IntN(2)],
		}
		if rng.IntN(3) > 0 {
			save.ID, save.Revision = rng.Uint64N(lazy.lastBackfill)+1, rng.Uint64N(2)+1
		}

		var c Command = save
		switch rng.IntN(60) {
		case 0:
			c = capture
		case 1:
			c = SkipChanges{"shop", 1, source.Position(strconv.Itoa(i)), "lost"}
		}

		_, got := lazy.Apply(c)
		_, want := eager.Apply(c)
		r := eager.pipelines["shop"]
		r.mergeEdits()
		eager.pipelines["shop"] = r

		if (got == nil) != (want == nil) || !bytes.Equal(EncodeSnapshot(lazy), EncodeSnapshot(eager)) {
			t.Fatalf("command %d, %+v: got %v, want %v and the same snapshot", i, c, got, want)
		}
		if got, want := lister.Pipelines(&lazy), new(Lister).Pipelines(&eager); !reflect.DeepEqual(got, want) {
			t.Fatalf("command %d, %+v: got %+v, want %+v", i, c, got, want)
		}
		if !slices.Equal(shown.Gaps, gaps) || !slices.Equal(shown.Backfills, backfills) {
			t.Fatalf("command %d, %+v: got a change in the lists that a reader holds, want none", i, c)
		}
	}
}
