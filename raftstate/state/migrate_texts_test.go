package state

import (
	"reflect"
	"slices"
	"testing"

	"github.com/kafkasync/kafkasync/raftstate/internal/codec"
	"github.com/kafkasync/kafkasync/raftstate/internal/delta"
	"github.com/kafkasync/kafkasync/source"
)

// oldEntries are entries of the list of captured tables, with the IDs that format 12 wrote.
var oldEntries = []struct {
	id   string
	want source.Coverage
}{
	{`t1.2@3["id"]`, source.Coverage{ID: `t1.2@3["id"]`}},
	{"dropped@1800000000 ", source.Coverage{DropTime: 1_800_000_000}},
	{"dropped@1800000001 binlog/shop.a b", source.Coverage{ID: "binlog/shop.a b", DropTime: 1_800_000_001}},
	{"dropped@1800000002 shadow/binlog/shop._a", source.Coverage{ID: "binlog/shop._a", DropTime: 1_800_000_002, DropState: source.DropShadow}},
	{"dropped@1800000003?state=unproven ", source.Coverage{DropTime: 1_800_000_003, DropState: source.DropUnproven}},
	{`dropped@1800000004?key=z&key=a+b%2Ec%3F&state=most t1.4@3["z","a b.c?"]`, source.Coverage{
		ID: `t1.4@3["z","a b.c?"]`, DropTime: 1_800_000_004, DropState: source.DropOfMost, DropKey: source.NewColumnList([]string{"z", "a b.c?"}),
	}},
}

// oldList returns the first n of oldEntries as format 12 encoded them, and as they are today.
func oldList(n int) (encoded []byte, want []source.Coverage) {
	encoded = codec.PutUint(nil, uint64(n))
	for i, entry := range oldEntries[:n] {
		entry.want.Table = string(rune('a' + i))
		want = append(want, entry.want)

		for _, field := range []string{entry.want.Table, entry.id, "", ""} {
			encoded = codec.PutString(encoded, field)
		}
	}
	return encoded, want
}

// oldCommand returns the bytes of a command of shop's first lease.
func oldCommand(kind, version byte, fields ...[]byte) []byte {
	head := codec.PutUint(codec.PutString([]byte{kind, version}, "shop"), 1)
	return append(head, slices.Concat(fields...)...)
}

func mustApplyBytes(t *testing.T, s *State, data []byte) PipelineState {
	t.Helper()
	r, err := applyBytes(t, s, data)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// Each patch has the hash of the old bytes of the list, which only the translated entries can give.
func TestDecode_MovesDropsOutOfOldIDs(t *testing.T) {
	noGaps := codec.PutUint(nil, 0)
	all, want := oldList(len(oldEntries))

	s := stateAfter(t)
	if got := mustApplyBytes(t, s, oldCommand(6, 2, all, noGaps)).Covered; !slices.Equal(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}

	before := all
	for n := range oldEntries {
		after, want := oldList(n + 1)
		patch := oldCommand(16, 1, delta.New(string(before), string(after)).Append(nil), noGaps)
		if got := mustApplyBytes(t, s, patch).Covered; !slices.Equal(got, want) {
			t.Errorf("after a patch: got %+v, want %+v", got, want)
		}
		before = after
	}
}

func TestDecodeSnapshot_ReadsVersion5(t *testing.T) {
	list, covered := oldList(len(oldEntries))
	none, one := codec.PutUint(nil, 0), codec.PutUint(nil, 1)
	text := func(s string) []byte { return codec.PutString(nil, s) }

	old := slices.Concat([]byte{5}, text("c1"), one,
		text("shop"), one, text("a"), one, text("0/16"), none, []byte{1}, list, none, []byte{0}, text("slot 0/15"), none,
		none, none, none, none, none)

	want := PipelineState{Epoch: 1, holder: "a", N: 1, Position: "0/16", Declared: true, Covered: covered, SourceState: "slot", MinutesAgo: "0/15"}
	if s, err := DecodeSnapshot(old); err != nil || !reflect.DeepEqual(s.pipelines["shop"], want) {
		t.Errorf("got %+v, %v, want %+v", s.pipelines["shop"], err, want)
	}
}

func TestDecode_SplitsSourceStateOfOldCommit(t *testing.T) {
	for stored, want := range map[string][2]source.Position{
		"slot 0/15": {"slot", "0/15"},
		" 0/15":     {"", "0/15"},
		"0/15":      {"0/15", ""},
	} {
		commit := oldCommand(3, 2, codec.PutUint(nil, 1), codec.PutString(nil, "0/16"), codec.PutString(nil, stored))
		if r := mustApplyBytes(t, stateAfter(t), commit); [2]source.Position{r.SourceState, r.MinutesAgo} != want {
			t.Errorf("%q: got %q and %q, want %q", stored, r.SourceState, r.MinutesAgo, want)
		}
	}
}

func TestDecode_OldUpdateOfOffsetsReplacesOnlyItsTopics(t *testing.T) {
	s := stateAfter(t, OldTopicsBucket().Put("shop", []string{"a id 1,2", "ab id 3", ">a public.a", "+ public.b"}))
	mustApplyBytes(t, s, oldCommand(14, 1, codec.PutList(nil, []string{"c-d  8", "a id 1,5", "c  7"}, codec.PutString)))

	checkBucket(t, s, OldTopicsBucket(), []string{"a id 1,5", "ab id 3", ">a public.a", "+ public.b", "c  7", "c-d  8"})
}
