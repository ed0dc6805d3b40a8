package state

import (
	"encoding/hex"
	"math/rand/v2"
	"reflect"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/raftstate/internal/codec"
	"github.com/kafkasync/kafkasync/source"
)

func TestDecode_TranslatesDisguisedBuckets(t *testing.T) {
	at := time.Date(2026, 12, 1, 8, 30, 0, 123, time.UTC)
	delay := time.Duration(at.UnixNano())

	s := New()
	for member, rules := range map[string][]DelayRule{
		"a":                      {{Topics: "t*", Delay: time.Second}},
		"paused/shop":            {{Delay: delay}},
		"overflows/shop":         {{Delay: delay}, {Delay: delay + time.Hour}},
		"topics/shop":            {{Topics: "products 5f2XQw 12,0"}, {Topics: "+ public.a"}},
		"truncates/shop":         {{Topics: " public.a"}, {Topics: "  b"}},
		"horizons/shop":          {{Topics: " 7@0/16"}},
		"slots/shop":             {{Topics: " slot@71"}},
		"definitions-epoch/shop": {{Delay: 3}},
		"stores/shop":            {{Topics: ` {"rows":3}`}},
		"ownership/takeover/x":   {{Topics: " yes"}},
	} {
		if _, err := applyBytes(t, &s, Encode(SetDelayRules{member, rules})); err != nil {
			t.Fatal(err)
		}
	}

	checkBucket(t, &s, PauseTimesBucket(), at)
	checkBucket(t, &s, SlotOverflowsBucket(), []time.Time{at, at.Add(time.Hour)})
	checkBucket(t, &s, OldTopicsBucket(), []string{"products 5f2XQw 12,0", "+ public.a"})
	checkBucket(t, &s, TruncatesBucket(), []string{"public.a", " b"})
	checkBucket(t, &s, HorizonsBucket(), []source.Horizon{"7@0/16"})
	checkBucket(t, &s, SlotClaimsBucket(), source.SlotClaim{Name: "slot", Server: "71"})
	checkBucket(t, &s, DefinitionsEpochBucket(), 3)
	checkBucket(t, &s, StoreRecordsBucket(), `{"rows":3}`)

	if got := OwnershipBucket().Get(&s, "takeover/x"); got != "yes" {
		t.Errorf("got %q for a key with a slash, want yes", got)
	}
	if got := s.DelayRules(); len(got) != 1 || got["a"] == nil {
		t.Errorf("got the rules %v, want only those of node a", got)
	}
}

// randomOldCommand returns a command as format 11 wrote it.
func randomOldCommand(rng *rand.Rand, revision uint64) Command {
	switch rng.IntN(5) {
	case 0:
		return RegisterDelayedTopic{"shop", 1, testPair("t", time.Second)}
	case 1:
		return UnregisterDelayedTopic{"t", time.Second, revision - uint64(rng.IntN(2))}
	}

	choices := []SetDelayRules{
		{"a", []DelayRule{{Topics: "t", Delay: time.Second}}},
		{"paused/shop", []DelayRule{{Delay: time.Duration(1 + rng.IntN(2))}}},
		{"topics/shop", []DelayRule{{Topics: "t  1"}, {Topics: "u  2"}}[rng.IntN(2):]},
		{"stores/shop", []DelayRule{{Topics: []string{" x", " y"}[rng.IntN(2)]}}},
	}
	c := choices[rng.IntN(len(choices))]
	if rng.IntN(4) == 0 {
		c.DelayRules = nil
	}
	return c
}

// Applying a SetDelayRules without decoding it does what format 11 did.
func TestDecode_OldCommandsKeepTheirEffects(t *testing.T) {
	for seed := range uint64(50) {
		rng := rand.New(rand.NewPCG(seed, 3))
		old, translated := New(), New()
		mustApply(t, &old, GrantLease{"shop", "a", 100})
		mustApply(t, &translated, GrantLease{"shop", "a", 100})

		for i := range 60 {
			c := randomOldCommand(rng, old.revision)
			_, want := old.Apply(c)
			if _, got := applyBytes(t, &translated, Encode(c)); (got == nil) != (want == nil) {
				t.Fatalf("seed %d, command %d, %+v: got error %v, want %v", seed, i, c, got, want)
			}
		}

		old.splitBucketsFromRules()
		if !reflect.DeepEqual(translated, old) {
			t.Fatalf("seed %d: got %+v from the log, want %+v as from a snapshot", seed, translated, old)
		}
	}
}

func TestDecode_GivesOldGapsTheirKinds(t *testing.T) {
	for cause, want := range map[string]source.GapKind{
		"the rows that were there at the first start":            source.GapInitial,
		"the table was dropped and created again":                source.GapRecreated,
		"after a migration, the rows have new ids":               source.GapMigration,
		"a cascade of a foreign key was not followed: a restart": source.GapMissed,
		"the slot was lost":                                      source.GapMissed,
	} {
		const gapOfTable = "0000000000000001" + "0000000174" + "00000003302f31" + "00000003302f33"
		gaps := gapOfTable + hex.EncodeToString(codec.PutString(nil, cause))
		wantGaps := []source.Gap{{Table: "t", From: "0/1", To: "0/3", Cause: cause, Kind: want}}

		for encoded, want := range map[string]Command{
			"0601" + "0000000473686f70" + "0000000000000003" + "0000000000000000" + gaps: SetCapturedTables{
				Pipeline: "shop", Epoch: 3, Gaps: wantGaps,
			},
			"0c01" + "0000000473686f70" + "0000000000000002" + "0000000000000003" + "000000027b7d" + gaps: SaveBackfill{
				Pipeline: "shop", ID: 2, Revision: 3, Data: "{}", Closed: wantGaps,
			},
		} {
			data, err := hex.DecodeString(encoded)
			if err != nil {
				t.Fatal(err)
			}
			if got, err := Decode(data); err != nil || !reflect.DeepEqual(got, want) {
				t.Errorf("got %+v, %v, want %+v", got, err, want)
			}
		}
	}
}

func TestDecodeSnapshot_ReadsVersion3(t *testing.T) {
	old := "03" + "000000026331" + "0000000000000001" +
		"0000000473686f70" + "0000000000000003" + "0000000161" + "0000000000000007" + "00000004302f3136" +
		"00060a24181e4000" + "01" +
		"0000000000000001" + "0000000174" + "0000000139" + "00000003302f31" + "00000003302f32" +
		"0000000000000001" + "0000000174" + "00000003302f32" + "00000003302f33" + "0000000178" +
		"01" + "00000003302f34" + "0000000179" + "00000004302f3135" +
		"0000000000000006" + "0000000000000001" +
		"0000000174" + "000000003b9aca00" + "0000000178" + "0000000000000001" + "0000000000000007" +
		"0000000000000002" +
		"0000000161" + "0000000000000001" + "000000012a" + "000000003b9aca00" +
		"0000000873746f7265732f78" + "0000000000000001" + "00000003207b7d" + "0000000000000000"

	want := State{
		clusterID: "c1",
		pipelines: map[string]PipelineState{"shop": {
			Epoch: 3, holder: "a", N: 7, Position: "0/16", Ceiling: 1_700_000_000_000_000, Declared: true,
			Covered:     []source.Coverage{{Table: "t", ID: "9", Since: "0/1", Until: "0/2"}},
			gaps:        []source.Gap{{Table: "t", From: "0/2", To: "0/3", Cause: "x"}},
			skipped:     &skippedWALRange{from: "0/4", cause: "y"},
			SourceState: "0/15",
		}},
		delayedTopics: []kafkasync.Pair{{Topic: "t", Delay: time.Second, ID: "x", Ends: []int64{7}}},
		rulesByMember: map[string][]DelayRule{"a": {{Topics: "*", Delay: time.Second}}},
		revision:      6,
		buckets:       map[string]map[string]string{"stores": {"x": "{}"}},
	}
	if got := decodeHexSnapshot(t, old); !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

func TestDecodeSnapshot_ReadsVersion4(t *testing.T) {
	old := "04" + "00000000" + "0000000000000001" +
		"0000000473686f70" + "0000000000000001" + "0000000161" + "0000000000000000" + "00000000" + "0000000000000064" +
		"00" +
		"0000000000000000" + "0000000000000000" + "00" + "00000000" +
		"0000000000000001" + "0000000000000001" + "0000000000000002" + "000000027879" +
		"0000000000000000" + "0000000000000000" + "0000000000000000" + "0000000000000001"

	want := New()
	mustApply(t, &want, GrantLease{"shop", "a", 100})
	mustApply(t, &want, SaveBackfill{Pipeline: "shop", Data: "x"})
	mustApply(t, &want, SaveBackfill{Pipeline: "shop", ID: 1, Revision: 1, Data: "xy"})

	if got := decodeHexSnapshot(t, old); !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
}
