package state

import (
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
)

func gap(table, from, to string) source.Gap {
	return source.Gap{Table: table, From: source.Position(from), To: source.Position(to), Cause: "why"}
}

func TestAddGaps_AppendsNewGapsAndDropsRedundantOnes(t *testing.T) {
	tests := []struct {
		name string
		have []source.Gap
		add  source.Gap
		want []source.Gap
	}{
		{"the first", nil, gap("t", "1", "2"), []source.Gap{gap("t", "1", "2")}},
		{
			"another one",
			[]source.Gap{gap("t", "1", "2")},
			gap("t", "3", "4"),
			[]source.Gap{gap("t", "1", "2"), gap("t", "3", "4")},
		},
		{"the same again", []source.Gap{gap("t", "1", "2")}, gap("t", "1", "2"), []source.Gap{gap("t", "1", "2")}},
		{
			"from the beginning: it holds the others of its table",
			[]source.Gap{gap("t", "1", "2"), gap("u", "1", "2"), gap("t", "3", "4")},
			gap("t", "", "5"),
			[]source.Gap{gap("u", "1", "2"), gap("t", "", "5")},
		},
	}

	for _, tt := range tests {
		before := slices.Clone(tt.have)
		if got := addGaps(tt.have, tt.add); !reflect.DeepEqual(got, tt.want) {
			t.Errorf("%s: got %v, want %v", tt.name, got, tt.want)
		}
		if !reflect.DeepEqual(tt.have, before) {
			t.Errorf("%s: got the shared input changed to %v, want it unchanged", tt.name, tt.have)
		}
	}
}

func TestAddGaps_MergesOldestGapsAboveLimit(t *testing.T) {
	gaps := []source.Gap{gap("u", "1", "2")}
	for i := range maxGaps + 3 {
		gaps = addGaps(gaps, gap("t", fmt.Sprint(2*i), fmt.Sprint(2*i+1)))
	}

	byTable := slices.DeleteFunc(slices.Clone(gaps), func(g source.Gap) bool { return g.Table != "t" })
	if len(byTable) != maxGaps || len(gaps) != maxGaps+1 {
		t.Fatalf("got %d gaps, %d of the table, want %d of it and the other table's", len(gaps), len(byTable), maxGaps)
	}
	if first := gap("t", "0", "7"); byTable[0] != first {
		t.Errorf("got %v as the oldest, want %v, which holds four", byTable[0], first)
	}
	last := gap("t", fmt.Sprint(2*maxGaps+4), fmt.Sprint(2*maxGaps+5))
	if byTable[maxGaps-1] != last || byTable[1].From != "8" {
		t.Errorf("got %v and %v, want the newer ones as they were", byTable[1], byTable[maxGaps-1])
	}
}

func TestAddGaps_KeepsTheStrictestOfATable(t *testing.T) {
	type kinds = []source.GapKind
	for _, c := range []struct{ added, want kinds }{
		{kinds{source.GapRecreated, source.GapColumns, source.GapCascade}, kinds{source.GapRecreated, source.GapColumns, source.GapCascade}},
		{kinds{source.GapCascade, source.GapColumns, source.GapMissed}, kinds{source.GapMissed}},
		{kinds{source.GapInitial, source.GapPartition, source.GapPartition}, kinds{source.GapInitial, source.GapPartition}},
		{kinds{source.GapCascade, source.GapUnfollowed}, kinds{source.GapCascade, source.GapUnfollowed}},
		{kinds{source.GapUnfollowed, source.GapCascade}, kinds{source.GapCascade}},
	} {
		var gaps []source.Gap
		for i, kind := range c.added {
			gaps = addGaps(gaps, source.Gap{Table: "t", To: source.Position(strconv.Itoa(i)), Kind: kind})
		}

		if got := slicesx.Map(gaps, func(g source.Gap) source.GapKind { return g.Kind }); !slices.Equal(got, c.want) {
			t.Errorf("after %q: got the gaps %q, want %q", c.added, got, c.want)
		}
	}
}

func TestAddGaps_RoutineGapKeepsTheAgeOfTheOneItReplaces(t *testing.T) {
	first := source.Gap{Table: "t", To: "1", Kind: source.GapPartition, Since: 100}
	second := source.Gap{Table: "t", To: "2", Kind: source.GapPartition, Since: 200}

	decoded, err := Decode(Encode(SetCapturedTables{Gaps: []source.Gap{first, second}}))
	if err != nil {
		t.Fatal(err)
	}
	if got := addGaps(nil, decoded.(SetCapturedTables).Gaps...); len(got) != 1 || got[0].To != "2" || got[0].Since != 100 {
		t.Errorf("got %+v, want the second gap with the time of the first", got)
	}
}

func TestAddGaps_GapAboveLimitKeepsItsGuard(t *testing.T) {
	gaps := []source.Gap{{Table: "t", To: "1", Kind: source.GapCascade, Since: 100}}
	for i := range maxGaps {
		gaps = addGaps(gaps, gap("t", fmt.Sprint(i+1), fmt.Sprint(i+2)))
	}

	if want := gap("t", "", "2"); gaps[0] != want {
		t.Errorf("got %+v as the oldest, want %+v", gaps[0], want)
	}
}

// Nothing would ever end the joined gap.
func TestAddGaps_GapAboveLimitKeepsAnEnd(t *testing.T) {
	gaps := []source.Gap{gap("t", "0", "1"), {Table: "t", From: "1", Kind: source.GapUntracked}}
	for i := range maxGaps - 1 {
		gaps = addGaps(gaps, gap("t", fmt.Sprint(i+1), fmt.Sprint(i+2)))
	}

	if want := gap("t", "0", "1"); gaps[0] != want || len(gaps) != maxGaps {
		t.Errorf("got %+v as the oldest of %d, want %+v", gaps[0], len(gaps), want)
	}
}

// insertGap adds one gap as earlier releases did, before addGaps accepted several. Their logs are
// replayed, so the results must match.
func insertGap(gaps []source.Gap, g source.Gap) []source.Gap {
	if slices.Contains(gaps, g) {
		return gaps
	}
	if g.From == "" {
		gaps = slices.DeleteFunc(gaps, func(o source.Gap) bool { return o.Table == g.Table })
		return append(gaps, g)
	}
	gaps = append(gaps, g)
	var byTable []int
	for i := range gaps {
		if gaps[i].Table == g.Table {
			byTable = append(byTable, i)
		}
	}
	if len(byTable) > maxGaps {
		gaps[byTable[0]].To = gaps[byTable[1]].To
		gaps = slices.Delete(gaps, byTable[1], byTable[1]+1)
	}
	return gaps
}

func TestAddGaps_MatchesAlgorithmOfEarlierReleases(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	for range 200 {
		var got, want []source.Gap
		for range 10 {
			more := make([]source.Gap, r.IntN(20))
			for i := range more {
				at := r.IntN(30) // 0 is the table's beginning
				more[i] = gap(string(rune('a'+r.IntN(3))),
					strings.TrimPrefix(strconv.Itoa(at), "0"), strconv.Itoa(at+1))
			}

			got = addGaps(got, more...)
			for _, g := range more {
				want = insertGap(want, g)
			}
			if !slices.Equal(got, want) {
				t.Fatalf("after adding %v: got %v, want %v", more, got, want)
			}
		}
	}
}

// heldState returns a state in which "shop" is at p1 and covers a, b and c; the coverage of c is
// interrupted.
func heldState(t *testing.T) State {
	t.Helper()
	s := New()
	mustApply(t, &s, GrantLease{"shop", "a", 100})
	mustApply(t, &s, MarkDatabaseSetupStarted{"shop", 1})
	mustApply(t, &s, Commit{"shop", 1, 1, "p1", "", "", nil})
	mustApply(t, &s, SetCapturedTables{
		"shop", 1,
		[]source.Coverage{{Table: "a", ID: "1"}, {Table: "b", ID: "2"}, {Table: "c", Until: "p0"}},
		nil,
	})
	return s
}

func TestSkipChanges_RecordsMissedChangesPerCapturedTable(t *testing.T) {
	whole := func(from, to, cause string) []source.Gap {
		return []source.Gap{
			{Table: "a", From: source.Position(from), To: source.Position(to), Cause: cause},
			{Table: "b", From: source.Position(from), To: source.Position(to), Cause: cause},
		}
	}

	tests := []struct {
		name     string
		commands []Command
		position source.Position
		gaps     []source.Gap
		lost     *skippedWALRange
	}{
		{"to a position", []Command{SkipChanges{"shop", 1, "p5", "x"}}, "p5", whole("p1", "p5", "x"), nil},
		{"to where it is", []Command{SkipChanges{"shop", 1, "p1", "x"}}, "p1", nil, nil},
		{
			"to a server that is prepared again",
			[]Command{SkipChanges{"shop", 1, "", "x"}},
			"", nil, &skippedWALRange{"p1", "x"},
		},
		{
			"and closed by the first commit",
			[]Command{SkipChanges{"shop", 1, "", "x"}, Commit{"shop", 1, 2, "p7", "", "", nil}, Commit{"shop", 1, 3, "p8", "", "", nil}},
			"p8", whole("p1", "p7", "x"), nil,
		},
		{
			"under the next lease too",
			[]Command{SkipChanges{"shop", 1, "", "x"}, GrantLease{"shop", "b", 100}, Commit{"shop", 2, 1, "p7", "", "", nil}},
			"p7", whole("p1", "p7", "x"), nil,
		},
		{
			"twice before a commit: it began with the first",
			[]Command{SkipChanges{"shop", 1, "", "x"}, SkipChanges{"shop", 1, "", "y"}, Commit{"shop", 1, 2, "p7", "", "", nil}},
			"p7", whole("p1", "p7", "x"), nil,
		},
		{
			"and then to a position",
			[]Command{SkipChanges{"shop", 1, "", "x"}, SkipChanges{"shop", 1, "p6", "y"}},
			"p6", whole("p1", "p6", "x"), nil,
		},
		{
			"before it was known what is covered",
			[]Command{
				SetCapturedTables{"shop", 1, nil, nil},
				SkipChanges{"shop", 1, "p6", "x"},
				Commit{"shop", 1, 2, "p7", "", "", nil},
			},
			"p7", nil, &skippedWALRange{"p1", "x"},
		},
		{
			"which then becomes known",
			[]Command{
				SetCapturedTables{"shop", 1, nil, nil},
				SkipChanges{"shop", 1, "p6", "x"},
				SetCapturedTables{"shop", 1, []source.Coverage{{Table: "a"}, {Table: "b"}}, nil},
				Commit{"shop", 1, 2, "p7", "", "", nil},
			},
			"p7", whole("p1", "p7", "x"), nil,
		},
	}

	for _, tt := range tests {
		s := heldState(t)
		var r PipelineState
		for _, c := range tt.commands {
			r = mustApply(t, &s, c)
		}
		if r.Position != tt.position || !reflect.DeepEqual(r.gaps, tt.gaps) ||
			!reflect.DeepEqual(r.skipped, tt.lost) || !r.Declared {
			t.Errorf("%s: got %+v, want %q with %v, lost %v, declared", tt.name, r, tt.position, tt.gaps, tt.lost)
		}
	}
}

func TestSkipChanges_GapHasNoStartIfThereIsNoCheckpoint(t *testing.T) {
	s := New()
	mustApply(t, &s, GrantLease{"shop", "a", 100})
	mustApply(t, &s, SkipChanges{"shop", 1, "", "adopted"})
	mustApply(t, &s, SetCapturedTables{"shop", 1, []source.Coverage{{Table: "a"}}, nil})
	r := mustApply(t, &s, Commit{"shop", 1, 1, "p3", "", "", nil})
	want := []source.Gap{{Table: "a", To: "p3", Cause: "adopted"}}
	if !r.Declared || !reflect.DeepEqual(r.gaps, want) {
		t.Errorf("got declared %t and %v, want a gap from the table's beginning", r.Declared, r.gaps)
	}
}

func TestCapturedTables_RemovingTableDeletesItsGaps(t *testing.T) {
	s := heldState(t)
	mustApply(t, &s, SkipChanges{"shop", 1, "p5", "x"})
	shared := s.pipelines["shop"].gaps
	r := mustApply(t, &s, SetCapturedTables{
		"shop", 1,
		[]source.Coverage{{Table: "b", ID: "2"}},
		[]source.Gap{gap("new", "", "p6")},
	})
	want := []source.Gap{{Table: "b", From: "p1", To: "p5", Cause: "x"}, gap("new", "", "p6")}
	if !reflect.DeepEqual(r.gaps, want) {
		t.Errorf("got %v, want %v", r.gaps, want)
	}
	if len(shared) != 2 || shared[0].Table != "a" {
		t.Errorf("got the gaps that readers hold changed to %v, want them unchanged", shared)
	}
}

func TestCapturedTables_RenamedTableKeepsRecordOfMissedChanges(t *testing.T) {
	s := heldState(t)
	mustApply(t, &s, SkipChanges{"shop", 1, "p5", "x"})
	shared := s.pipelines["shop"].gaps
	r := mustApply(t, &s, SetCapturedTables{
		"shop", 1,
		[]source.Coverage{{Table: "z", ID: "1"}, {Table: "b", ID: "2"}},
		nil,
	})
	want := []source.Gap{{Table: "z", From: "p1", To: "p5", Cause: "x"}, {Table: "b", From: "p1", To: "p5", Cause: "x"}}
	if !reflect.DeepEqual(r.gaps, want) {
		t.Errorf("got %v, want %v", r.gaps, want)
	}
	if shared[0].Table != "a" {
		t.Errorf("got the gaps that readers hold changed to %v, want them unchanged", shared)
	}
}

func TestDropPipeline_KeepsLeaseEpochAndReservedSequenceNumbers(t *testing.T) {
	s := heldState(t)
	mustApply(t, &s, ReserveSequenceNumbers{"shop", 1, 900})
	mustApply(t, &s, SkipChanges{"shop", 1, "", "x"})
	r := mustApply(t, &s, DropPipeline{"shop", 1})
	if want := (PipelineState{Epoch: 1, holder: "a", N: 1, Ceiling: 900}); !reflect.DeepEqual(r, want) {
		t.Errorf("got %+v, want %+v", r, want)
	}
	if _, err := s.Apply(Commit{"shop", 1, 1, "p9", "", "", nil}); err == nil {
		t.Error("got a commit with an old number accepted after the drop, want an error")
	}
}

func TestPipelines_ReportMissedChangesEvenIfEndPositionIsNotKnownYet(t *testing.T) {
	s := heldState(t)
	mustApply(t, &s, SkipChanges{"shop", 1, "p5", "x"})
	mustApply(t, &s, SkipChanges{"shop", 1, "", "y"})
	got := new(Lister).Pipelines(&s)[0].Gaps
	want := []source.Gap{
		{Table: "a", From: "p1", To: "p5", Cause: "x"},
		{Table: "b", From: "p1", To: "p5", Cause: "x"},
		{Table: "a", From: "p5", Cause: "y"},
		{Table: "b", From: "p5", Cause: "y"},
		{Table: "c", From: "p0", Cause: "the table is no longer captured"},
	}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestPipelines_DoNotReportDroppedTablesOrTheirMissedChanges(t *testing.T) {
	s := New()
	p := source.Position("9")
	dropped := source.Coverage{Table: "u", ID: "2"}.WithTableDropped(time.Unix(1_800_000_000, 0), p)
	s.pipelines["shop"] = PipelineState{
		Covered: []source.Coverage{{Table: "t", ID: "1"}, dropped},
		gaps:    []source.Gap{gap("t", "1", "2"), gap("u", "1", "2")},
	}
	got := new(Lister).Pipelines(&s)[0]
	if len(got.Covered) != 1 || got.Covered[0].Table != "t" ||
		!reflect.DeepEqual(got.Gaps, []source.Gap{gap("t", "1", "2")}) {
		t.Errorf("got %+v, want only the table that exists", got)
	}
}
