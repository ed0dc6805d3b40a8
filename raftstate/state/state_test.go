package state

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/source"
)

func TestGrantLease_IncrementsEpochPerPipeline(t *testing.T) {
	s := New()
	for _, want := range []struct {
		pipeline string
		epoch    uint64
	}{{"shop", 1}, {"shop", 2}, {"crm", 1}, {"shop", 3}} {
		r, err := s.Apply(GrantLease{Pipeline: want.pipeline, Holder: "a", Micros: 5})
		if err != nil || r.Epoch != want.epoch {
			t.Errorf("%s: got epoch %d, %v, want %d", want.pipeline, r.Epoch, err, want.epoch)
		}
	}
}

func TestGrantLease_NeverLowersSequenceNumbers(t *testing.T) {
	tests := []struct {
		name           string
		raised, micros int64
		want           int64
	}{
		{"the clock went on", 200, 300, 300},
		{"the clock stands behind what was used", 200, 150, 200},
		{"the clock stands before 1970", 0, -5, 100},
	}

	for _, tt := range tests {
		s := New()
		mustApply(t, &s, GrantLease{Pipeline: "shop", Holder: "a", Micros: 100})
		mustApply(t, &s, ReserveSequenceNumbers{Pipeline: "shop", Epoch: 1, Ceiling: tt.raised})
		r := mustApply(t, &s, GrantLease{Pipeline: "shop", Holder: "b", Micros: tt.micros})
		if r.Ceiling != tt.want {
			t.Errorf("%s: got floor %d, want %d", tt.name, r.Ceiling, tt.want)
		}
	}
}

func TestGrantLease_FirstSequenceNumberIsPositive(t *testing.T) {
	s := New()
	if r := mustApply(t, &s, GrantLease{Pipeline: "shop", Micros: -5}); r.Ceiling != 1 {
		t.Errorf("got a first floor of %d, want a positive one", r.Ceiling)
	}
}

func TestApply_RejectedCommandChangesNothing(t *testing.T) {
	tests := []struct {
		name    string
		command Command
		want    error
	}{
		{"a commit of an older epoch", Commit{"shop", 1, 99, "p9", "", "", nil}, ErrFenced},
		{"a commit of an epoch that was never granted", Commit{"shop", 3, 99, "p9", "", "", nil}, ErrFenced},
		{"a commit of an unknown pipeline", Commit{"crm", 0, 1, "p9", "", "", nil}, ErrFenced},
		{"a commit with the last number", Commit{"shop", 2, 5, "p9", "", "", nil}, ErrFenced},
		{"a commit with a lower number", Commit{"shop", 2, 4, "p9", "", "", nil}, ErrFenced},
		{"a commit of nothing", Commit{"shop", 2, 6, "", "", "", nil}, errRejected},
		{"a ceiling of an older epoch", ReserveSequenceNumbers{"shop", 1, 900}, ErrFenced},
		{"a ceiling above 2^53", ReserveSequenceNumbers{"shop", 2, seqLimit + 1}, errRejected},
		{"a declaration of an older epoch", MarkDatabaseSetupStarted{"shop", 1}, ErrFenced},
		{
			"a coverage of an older epoch",
			SetCapturedTables{"shop", 1, []source.Coverage{{Table: "t"}}, []source.Gap{{Table: "t"}}},
			ErrFenced,
		},
		{"a skip of an older epoch", SkipChanges{"shop", 1, "p9", "x"}, ErrFenced},
		{"a skip of an unknown pipeline", SkipChanges{"crm", 0, "", "x"}, ErrFenced},
		{"a put of an older epoch", Put{"slots", "shop", "x", 1}, ErrFenced},
		{"a fenced put of an unknown pipeline", Put{"slots", "crm", "x", 2}, ErrFenced},
		{"a drop of an older epoch", DropPipeline{"shop", 1}, ErrFenced},
		{"a pair of an older epoch", RegisterDelayedTopic{"shop", 1, testPair("u", time.Second)}, ErrFenced},
		{"a pair of an unknown pipeline", RegisterDelayedTopic{"crm", 0, testPair("u", time.Second)}, ErrFenced},
		{"a pair without a topic", RegisterDelayedTopic{"shop", 2, testPair("", time.Second)}, errRejected},
		{"a pair without a delay", RegisterDelayedTopic{"shop", 2, testPair("u", 0)}, errRejected},
		{"a pair whose delay is below 0", RegisterDelayedTopic{"shop", 2, testPair("u", -time.Second)}, errRejected},
		{
			"a pair whose delay is no whole milliseconds",
			RegisterDelayedTopic{"shop", 2, testPair("u", time.Second+time.Microsecond)},
			errRejected,
		},
		{
			"a pair with an end below 0",
			RegisterDelayedTopic{"shop", 2, kafkasync.Pair{Topic: "u", Delay: time.Second, Ends: []int64{1, -1}}},
			errRejected,
		},
		{
			"a pair of too many partitions",
			RegisterDelayedTopic{
				"shop", 2,
				kafkasync.Pair{Topic: "u", Delay: time.Second, Ends: make([]int64, maxPartitions+1)},
			},
			errRejected,
		},
		{"a release that looked at an older state", UnregisterDelayedTopic{"t", time.Second, 1}, ErrChanged},
		{
			"a release that looked at a state that is still to come",
			UnregisterDelayedTopic{"t", time.Second, 3},
			ErrChanged,
		},
		{"a grant by a clock that runs wild", GrantLease{"shop", "b", seqLimit}, errRejected},
	}

	for _, tt := range tests {
		s := New()
		mustApply(t, &s, SetClusterID{"c1"})
		mustApply(t, &s, GrantLease{"shop", "a", 100})
		mustApply(t, &s, GrantLease{"shop", "a", 100})
		mustApply(t, &s, Commit{"shop", 2, 5, "p5", "", "", nil})
		mustApply(t, &s, RegisterDelayedTopic{"shop", 2, testPair("t", time.Second)})
		mustApply(t, &s, SetDelayRules{"a", []DelayRule{{"t", time.Second}}})
		before := EncodeSnapshot(s)

		if _, err := s.Apply(tt.command); !errors.Is(err, tt.want) {
			t.Errorf("%s: got error %v, want %v", tt.name, err, tt.want)
		}
		if after := EncodeSnapshot(s); !bytes.Equal(after, before) {
			t.Errorf("%s: got the state %x changed to %x, want it unchanged", tt.name, before, after)
		}
	}
}

func TestClusterID_IsSetOnlyOnce(t *testing.T) {
	s := New()
	mustApply(t, &s, SetClusterID{"c1"})
	mustApply(t, &s, SetClusterID{"c2"})
	if s.clusterID != "c1" {
		t.Errorf("got cluster %q, want c1", s.clusterID)
	}
}

func TestState_MatchesReferenceModelUnderRandomCommands(t *testing.T) {
	for seed := range uint64(200) {
		rng := rand.New(rand.NewPCG(seed, 1))
		got, model := New(), &model{}
		for i := range 150 {
			c := randomCommand(rng, &got)
			want := model.accepts(c)
			if want {
				model.accepted = append(model.accepted, c)
			}
			if _, err := applyBytes(t, &got, Encode(c)); (err == nil) != want {
				t.Fatalf("seed %d, command %d, %#v: got error %v, want accepted: %t", seed, i, c, err, want)
			}
		}

		pairs, rules, revision := model.pairs()
		if !reflect.DeepEqual(byKey(got.delayedTopics), pairs) ||
			!slices.IsSortedFunc(got.delayedTopics, compareByTopicThenDelay) {
			t.Fatalf("seed %d: got pairs %v, want %v in order", seed, got.delayedTopics, pairs)
		}
		if !reflect.DeepEqual(got.rulesByMember, rules) || got.revision != revision {
			t.Fatalf("seed %d: got %v named at revision %d, want %v at %d",
				seed, got.rulesByMember, got.revision, rules, revision)
		}
		if _, last := model.backfills("shop"); got.lastBackfill != last {
			t.Fatalf("seed %d: got %d backfills, want %d", seed, got.lastBackfill, last)
		}

		for _, name := range []string{"shop", "crm"} {
			r, want := got.pipelines[name], model.record(name)
			r.mergeEdits()
			if gaps := model.gaps(name); !reflect.DeepEqual(byTable(r.gaps), gaps) {
				t.Fatalf("seed %d, pipeline %s: got gaps %v, want %v", seed, name, byTable(r.gaps), gaps)
			}
			r.gaps = nil // the order between tables is not defined
			if !reflect.DeepEqual(r, want) {
				t.Fatalf("seed %d, pipeline %s: got %+v, want %+v", seed, name, r, want)
			}
		}
	}
}

// randomCommand returns a command that s mostly accepts.
func randomCommand(rng *rand.Rand, s *State) Command {
	pipeline := []string{"shop", "crm"}[rng.IntN(2)]
	epoch := s.pipelines[pipeline].Epoch
	if rng.IntN(8) == 0 {
		epoch = uint64(rng.IntN(5))
	}
	position := source.Position(fmt.Sprint("p", rng.IntN(1000)))

	switch rng.IntN(34) {
	case 0:
		return SetClusterID{fmt.Sprint("c", rng.IntN(3))}
	case 1:
		return GrantLease{pipeline, []string{"a", "b"}[rng.IntN(2)], rng.Int64N(1000) - 100}
	case 2, 3:
		return ReserveSequenceNumbers{pipeline, epoch, rng.Int64N(1200)}
	case 4:
		return MarkDatabaseSetupStarted{pipeline, epoch}
	case 5, 6, 7:
		return randomCapture(rng, pipeline, epoch)
	case 8, 9, 10:
		return SkipChanges{pipeline, epoch, position, fmt.Sprint("because ", rng.IntN(100))}
	case 11:
		return SkipChanges{pipeline, epoch, "", fmt.Sprint("because ", rng.IntN(100))}
	case 12:
		if rng.IntN(10) > 0 { // else the state would hold too little to compare
			return MarkDatabaseSetupStarted{pipeline, epoch}
		}
		return DropPipeline{pipeline, epoch}
	case 13, 14, 15, 16, 17:
		return RegisterDelayedTopic{pipeline, epoch, randomPair(rng)}
	case 18, 19:
		return randomDelayRules(rng)
	case 20, 21, 22:
		return randomUnregister(rng, s)
	case 23, 24, 25, 26:
		return randomBackfill(rng, s, pipeline)
	default:
		return Commit{pipeline, epoch, uint64(rng.IntN(20)), position, source.Position(fmt.Sprint("i", rng.IntN(1000))), position + "-", nil}
	}
}

func randomCapture(rng *rand.Rand, pipeline string, epoch uint64) SetCapturedTables {
	c := SetCapturedTables{Pipeline: pipeline, Epoch: epoch}
	ids := rng.Perm(4) // sometimes a table's ID gets another name
	for i, table := range []string{"t", "u", "v"} {
		if rng.IntN(8) == 0 {
			continue
		}
		byTable := source.Coverage{Table: table, ID: fmt.Sprint(ids[i])}
		if rng.IntN(4) == 0 {
			byTable.Until = "p0"
		}

		c.Covered = append(c.Covered, byTable)
		if rng.IntN(3) == 0 {
			from := source.Position(fmt.Sprint("p", rng.IntN(4)))
			if rng.IntN(8) == 0 {
				from = ""
			}
			c.Gaps = append(c.Gaps, source.Gap{
				Table: table, From: from, To: source.Position(fmt.Sprint("p", rng.IntN(4))),
			})
		}
	}
	return c
}

func mustApply(t *testing.T, s *State, c Command) PipelineState {
	t.Helper()
	r, err := s.Apply(c)
	if err != nil {
		t.Fatalf("%#v: %v", c, err)
	}
	return r
}

// applyBytes applies a command that was read from its bytes, as a node reads it from the log.
func applyBytes(t *testing.T, s *State, data []byte) (PipelineState, error) {
	t.Helper()
	c, err := Decode(data)
	if err != nil {
		t.Fatal(err)
	}
	return s.Apply(c)
}
