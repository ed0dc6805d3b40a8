package state

import (
	"bytes"
	"encoding/hex"
	"math/rand/v2"
	"reflect"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/source"
)

// As with commands, a difference here means that existing data directories become unreadable.
func TestEncodeSnapshot_BytesAreStable(t *testing.T) {
	s := State{clusterID: "c1", pipelines: map[string]PipelineState{
		"shop": {
			Epoch: 3, holder: "a", N: 7, Position: "0/16", Ceiling: 1_700_000_000_000_000, Declared: true,
			Covered:     []source.Coverage{{Table: "t", ID: "9", Since: "0/1", Until: "0/2"}},
			gaps:        []source.Gap{{Table: "t", From: "0/2", To: "0/3", Cause: "x", Kind: source.GapInitial}},
			backfills:   []Backfill{{ID: 1, Revision: 2, Data: "xy"}},
			skipped:     &skippedWALRange{from: "0/4", cause: "y"},
			SourceState: "0/15", MinutesAgo: "0/1",
		},
		"crm": {Epoch: 1, holder: "bc", Ceiling: 5},
	}, delayedTopics: []kafkasync.Pair{
		{Topic: "t", Delay: time.Second, ID: "x", Ends: []int64{7, 0}},
		{Topic: "t", Delay: 5 * time.Minute},
		{Topic: "u", Delay: time.Second},
	}, rulesByMember: map[string][]DelayRule{
		"b": {{Topics: "*", Delay: time.Second}},
		"a": {{Topics: "shop.*", Delay: time.Second}, {Topics: "t", Delay: 5 * time.Minute}},
	}, revision: 6, lastBackfill: 1, buckets: map[string]map[string]string{"s": {"b": "y", "a": "x"}}}

	want := "06" + "000000026331" + "0000000000000002" +
		"0000000363726d" + "0000000000000001" + "000000026263" + "0000000000000000" + "00000000" + "0000000000000005" +
		"00" +
		"0000000000000000" + "0000000000000000" + "00" + "00000000" + "00000000" + "0000000000000000" +
		"0000000473686f70" + "0000000000000003" + "0000000161" + "0000000000000007" + "00000004302f3136" +
		"00060a24181e4000" + "01" +
		"0000000000000001" + "0000000174" + "0000000139" + "00000003302f31" + "00000003302f32" +
		"0000000000000000" + "0000000000000000" +
		"0000000000000001" + "0000000174" + "00000003302f32" + "00000003302f33" + "0000000178" +
		"00000007696e697469616c" +
		"01" + "00000003302f34" + "0000000179" + "00000004302f3135" + "00000003302f31" +
		"0000000000000001" + "0000000000000001" + "0000000000000002" + "000000027879" +
		"0000000000000006" + "0000000000000003" +
		"0000000174" + "000000003b9aca00" + "0000000178" + "0000000000000002" + "0000000000000007" +
		"0000000000000000" +
		"0000000174" + "00000045d964b800" + "00000000" + "0000000000000000" +
		"0000000175" + "000000003b9aca00" + "00000000" + "0000000000000000" +
		"0000000000000002" +
		"0000000161" + "0000000000000002" + "0000000673686f702e2a" + "000000003b9aca00" + "0000000174" +
		"00000045d964b800" +
		"0000000162" + "0000000000000001" + "000000012a" + "000000003b9aca00" +
		"0000000000000001" +
		"0000000000000001" + "0000000173" + "0000000000000002" + "0000000161" + "0000000178" + "0000000162" + "0000000179"

	if got := hex.EncodeToString(EncodeSnapshot(s)); got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
	if got := decodeHexSnapshot(t, want); !reflect.DeepEqual(got, s) {
		t.Errorf("got %+v, want %+v", got, s)
	}
}

func decodeHexSnapshot(t *testing.T, text string) State {
	t.Helper()
	data, err := hex.DecodeString(text)
	if err != nil {
		t.Fatal(err)
	}
	s, err := DecodeSnapshot(data)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func TestSnapshot_RestoresSameStateAsReplayingCommands(t *testing.T) {
	for seed := range uint64(50) {
		rng := rand.New(rand.NewPCG(seed, 2))
		replayed, restored := New(), New()
		cut := rng.IntN(40)

		for i := range 40 {
			data := Encode(randomCommand(rng, &replayed))
			_, want := applyBytes(t, &replayed, data)
			if i == cut {
				var err error
				if restored, err = DecodeSnapshot(EncodeSnapshot(replayed)); err != nil {
					t.Fatal(err)
				}
			} else if i > cut {
				if _, err := applyBytes(t, &restored, data); (err == nil) != (want == nil) {
					t.Fatalf("seed %d, command %d: got error %v, want %v", seed, i, err, want)
				}
			}
		}

		if !reflect.DeepEqual(restored, replayed) {
			t.Fatalf("seed %d: got %+v, want %+v", seed, restored, replayed)
		}
	}
}

func TestDecodeSnapshot_RejectsDamage(t *testing.T) {
	s := grantedState(t)
	mustApply(t, &s, RegisterDelayedTopic{"shop", 1, testPair("t", time.Second)})
	mustApply(t, &s, SetDelayRules{"a", []DelayRule{{"t", time.Second}}})
	whole := EncodeSnapshot(s)

	twice := New()
	twice.delayedTopics = []kafkasync.Pair{testPair("t", time.Second), testPair("t", time.Second)}
	turned := New()
	turned.delayedTopics = []kafkasync.Pair{testPair("u", time.Second), testPair("t", time.Second)}
	mustApply(t, &s, SetDelayRules{"b", []DelayRule{{"t", time.Second}}})
	member := bytes.Replace(EncodeSnapshot(s), []byte("\x01b"), []byte("\x01A"), 1)

	for name, data := range map[string][]byte{
		"empty":               {},
		"a newer version":     {snapshotVersion + 1},
		"cut short":           whole[:len(whole)-1],
		"too long":            append(bytes.Clone(whole), 0),
		"a pair twice":        EncodeSnapshot(twice),
		"pairs in no order":   EncodeSnapshot(turned),
		"members in no order": member,
		"an older version":    {oldestSnapshotVersion - 1},
		"a huge count":        {snapshotVersion, 0, 0, 0, 0, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff},
	} {
		if got, err := DecodeSnapshot(data); err == nil {
			t.Errorf("%s: got %+v, want an error", name, got)
		}
	}
}

func FuzzDecodeSnapshot(f *testing.F) {
	f.Add(EncodeSnapshot(New()))
	f.Add(EncodeSnapshot(State{
		clusterID: "c1",
		pipelines: map[string]PipelineState{
			"shop": {Epoch: 3, holder: "a", N: 7, Position: "0/16", Ceiling: 9, Declared: true},
			"crm":  {},
			"web": {
				Covered:     []source.Coverage{{Table: "t", ID: "9", Since: "0/1", Until: "0/2"}},
				gaps:        []source.Gap{{Table: "t", To: "0/3", Cause: "x"}},
				skipped:     &skippedWALRange{from: "0/4", cause: "y"},
				SourceState: "0/15",
			},
		},
		delayedTopics: []kafkasync.Pair{testPair("t", time.Second), {Topic: "u", Delay: time.Minute}},
		rulesByMember: map[string][]DelayRule{
			"a": {{Topics: "t*", Delay: time.Second}},
			"b": {{Topics: "u", Delay: time.Minute}},
		},
		revision: 4,
		buckets:  map[string]map[string]string{"stores": {"search": "{}"}},
	}))

	// Version 3.
	f.Add(append([]byte{3, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 1, 'x'}, make([]byte, 82)...))

	f.Fuzz(func(t *testing.T, data []byte) {
		s, err := DecodeSnapshot(data)
		if err != nil {
			return
		}

		written := EncodeSnapshot(s)
		if data[0] == snapshotVersion && !bytes.Equal(written, data) {
			t.Errorf("%x is %+v, which encodes to %x", data, s, written)
		}
		if again, err := DecodeSnapshot(written); err != nil || !reflect.DeepEqual(again, s) {
			t.Errorf("%+v is %x, which decodes to %+v, %v", s, written, again, err)
		}
	})
}
