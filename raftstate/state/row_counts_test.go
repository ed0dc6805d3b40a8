package state

import (
	"encoding/hex"
	"errors"
	"maps"
	"reflect"
	"strconv"
	"testing"

	"github.com/kafkasync/kafkasync/source"
)

// newCountedState returns a state in which the tables t and u have 100 measured rows each.
func newCountedState(t *testing.T) *State {
	t.Helper()
	s := New()
	hundred := source.RowCount{Rows: 100, Measured: true}

	mustApply(t, &s, GrantLease{Pipeline: "shop", Holder: "a"})
	mustApply(t, &s, Commit{Pipeline: "shop", Epoch: 1, N: 1, Position: "p1"})
	mustApply(t, &s, capture([]source.Coverage{{Table: "t"}, {Table: "u"}}))
	mustApply(t, &s, SetRowCounts{Pipeline: "shop", Epoch: 1, Counts: map[string]source.RowCount{"t": hundred, "u": hundred}})
	return &s
}

func capture(covered []source.Coverage, gaps ...source.Gap) SetCapturedTables {
	return SetCapturedTables{Pipeline: "shop", Epoch: 1, Covered: covered, Gaps: gaps}
}

func commitRows(rows map[string]int64) Commit {
	return Commit{Pipeline: "shop", Epoch: 1, N: 2, Position: "p2", Rows: rows}
}

func TestRowCounts_AreFrozenOnlyByMissedChanges(t *testing.T) {
	both := []source.Coverage{{Table: "t"}, {Table: "u"}}
	gapOf := func(kind source.GapKind) source.Gap { return source.Gap{Table: "t", To: "p1", Kind: kind} }

	for name, tt := range map[string]struct {
		before []Command
		want   int64
	}{
		"no gap":               {nil, 7},
		"the initial snapshot": {[]Command{capture(both, gapOf(source.GapInitial))}, 7},
		"a routine gap":        {[]Command{capture(both, gapOf(source.GapPartition))}, 7},
		"missed changes":       {[]Command{capture(both, gapOf(source.GapMissed))}, 100},
		"a recreated table":    {[]Command{capture(both, gapOf(source.GapRecreated))}, 100},
		"an interruption":      {[]Command{capture([]source.Coverage{{Table: "t", Until: "p1"}, {Table: "u"}})}, 100},
		"a repaired gap": {[]Command{
			capture(both, gapOf(source.GapMissed)),
			SaveBackfill{Pipeline: "shop", Closed: []source.Gap{gapOf(source.GapMissed)}},
		}, 7},
	} {
		s := newCountedState(t)
		for _, c := range append(tt.before, commitRows(map[string]int64{"t": 7, "u": 8, "unlisted": 9})) {
			if _, err := applyBytes(t, s, Encode(c)); err != nil {
				t.Fatal(err)
			}
		}

		restored, err := DecodeSnapshot(EncodeSnapshot(*s))
		want := map[string]source.RowCount{"t": {Rows: tt.want, Measured: true}, "u": {Rows: 8, Measured: true}}
		if got := RowCountsBucket("shop").All(&restored); err != nil || !maps.Equal(got, want) {
			t.Errorf("%s: got %v, %v, want %v", name, got, err, want)
		}
	}
}

func TestRowCounts_AreForgotten(t *testing.T) {
	for name, c := range map[string]Command{
		"below zero":        commitRows(map[string]int64{"t": -1}),
		"with the table":    capture([]source.Coverage{{Table: "u"}}),
		"with the pipeline": DropPipeline{Pipeline: "shop", Epoch: 1},
	} {
		s := newCountedState(t)
		mustApply(t, s, c)

		if got, ok := RowCountsBucket("shop").All(s)["t"]; ok {
			t.Errorf("%s: got %v, want no count", name, got)
		}
	}
}

func TestDecode_ReadsCommitWithoutRowCounts(t *testing.T) {
	want := Commit{Pipeline: "shop", Epoch: 3, N: 7, Position: "0/16", SourceState: "0/15"}
	version2, _ := hex.DecodeString("0302" + "0000000473686f70" + "0000000000000003" + "0000000000000007" +
		"00000004302f3136" + "00000004302f3135")

	if got, err := Decode(version2); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, %v, want %+v", got, err, want)
	}
}

func TestRowCounts_AreFenced(t *testing.T) {
	s := newCountedState(t)
	mustApply(t, s, GrantLease{Pipeline: "shop", Holder: "b"})

	for _, c := range []Command{
		commitRows(map[string]int64{"t": 1}),
		SetRowCounts{Pipeline: "shop", Epoch: 1, Counts: map[string]source.RowCount{"t": {Rows: 1}}},
	} {
		_, err := s.Apply(c)
		if got := RowCountsBucket("shop").Get(s, "t"); !errors.Is(err, ErrFenced) || got.Rows != 100 {
			t.Errorf("%+v: got %v and %v, want it fenced, and 100 rows", c, err, got)
		}
	}
}

func BenchmarkCommit_RowCountAmongManyTables(b *testing.B) {
	var covered []source.Coverage
	for i := range 40_000 {
		covered = append(covered, source.Coverage{Table: "public.t" + strconv.Itoa(i)})
	}

	s := New()
	_, grantErr := s.Apply(GrantLease{Pipeline: "shop"})
	if _, err := s.Apply(capture(covered)); errors.Join(grantErr, err) != nil {
		b.Fatal(grantErr, err)
	}

	c := commitRows(map[string]int64{"public.t7": 1})
	for b.Loop() {
		c.N++
		if _, err := s.Apply(c); err != nil {
			b.Fatal(err)
		}
	}
}
