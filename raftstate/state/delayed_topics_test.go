package state

import (
	"errors"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
)

func testPair(topic string, delay time.Duration) kafkasync.Pair {
	return kafkasync.Pair{Topic: topic, Delay: delay, ID: "1", Ends: []int64{3, 5}}
}

func TestDelayedTopics_AreSortedByTopicAndDelay(t *testing.T) {
	s := grantedState(t)
	want := []kafkasync.Pair{
		testPair("t", time.Second), testPair("t", 5*time.Minute),
		testPair("u", time.Second), testPair("v", time.Second),
	}
	for _, i := range []int{2, 0, 3, 1} {
		mustApply(t, &s, RegisterDelayedTopic{"shop", 1, want[i]})
	}
	if !reflect.DeepEqual(s.delayedTopics, want) {
		t.Errorf("got %v, want %v", s.delayedTopics, want)
	}
}

func TestRegisterDelayedTopic_SecondCallKeepsOffsetsOfFirst(t *testing.T) {
	s := grantedState(t)
	first := testPair("t", time.Second)
	mustApply(t, &s, RegisterDelayedTopic{"shop", 1, first})
	later := first
	later.Ends = []int64{30, 50, 70}
	mustApply(t, &s, RegisterDelayedTopic{"shop", 1, later})
	checkPairs(t, s, 1, first)
}

func TestRegisterDelayedTopic_RecreatedTopicStartsAtOffsetZero(t *testing.T) {
	s := grantedState(t)
	mustApply(t, &s, RegisterDelayedTopic{"shop", 1, testPair("t", time.Second)})
	mustApply(t, &s, RegisterDelayedTopic{"shop", 1, testPair("u", time.Second)})
	recreated := kafkasync.Pair{Topic: "t", Delay: time.Second, ID: "2", Ends: []int64{7, 9}}
	mustApply(t, &s, RegisterDelayedTopic{"shop", 1, recreated})
	recreated.Ends = []int64{0, 0} // a run may have written to it before that was noticed
	checkPairs(t, s, 3, recreated, testPair("u", time.Second))
}

// Some brokers report no topic ID during an upgrade. Treating that as a new topic would store later
// end offsets, and the messages written in between would be skipped.
func TestRegisterDelayedTopic_KeepsOffsetsIfBrokerReportsNoTopicID(t *testing.T) {
	known := testPair("t", time.Second)
	nameless := kafkasync.Pair{Topic: "t", Delay: time.Second, Ends: []int64{30, 50}}

	s := grantedState(t)
	mustApply(t, &s, RegisterDelayedTopic{"shop", 1, known})
	mustApply(t, &s, RegisterDelayedTopic{"shop", 1, nameless})
	checkPairs(t, s, 1, known)

	s = grantedState(t)
	mustApply(t, &s, RegisterDelayedTopic{"shop", 1, nameless})
	mustApply(t, &s, RegisterDelayedTopic{"shop", 1, known})
	checkPairs(t, s, 2, kafkasync.Pair{Topic: "t", Delay: time.Second, ID: known.ID, Ends: nameless.Ends})
}

func TestUnregisterDelayedTopic_RejectsStaleRevision(t *testing.T) {
	changes := map[string]Command{
		"a pair was added": RegisterDelayedTopic{"shop", 1, testPair("u", time.Second)},
		"a topic was replaced": RegisterDelayedTopic{
			"shop", 1,
			kafkasync.Pair{Topic: "t", Delay: time.Second, ID: "2"},
		},
		"a rule was added":    SetDelayRules{"b", []DelayRule{{"t", time.Second}}},
		"a rule was removed":  SetDelayRules{"a", nil},
		"a pair was released": UnregisterDelayedTopic{"s", time.Second, 3},
	}
	for what, change := range changes {
		s := grantedState(t)
		mustApply(t, &s, RegisterDelayedTopic{"shop", 1, testPair("s", time.Second)})
		mustApply(t, &s, RegisterDelayedTopic{"shop", 1, testPair("t", time.Second)})
		mustApply(t, &s, SetDelayRules{"a", []DelayRule{{"u", time.Second}}})

		inspected := s.revision
		mustApply(t, &s, change)
		if _, err := s.Apply(UnregisterDelayedTopic{"t", time.Second, inspected}); !errors.Is(err, ErrChanged) {
			t.Errorf("%s: got %v, want ErrChanged", what, err)
		}

		mustApply(t, &s, UnregisterDelayedTopic{"t", time.Second, s.revision})
		if _, found := s.findDelayedTopic("t", time.Second); found {
			t.Errorf("%s: got the pair kept, want it unregistered at the current revision", what)
		}
	}
}

func TestUnregisterDelayedTopic_IsIdempotent(t *testing.T) {
	s := grantedState(t)
	mustApply(t, &s, RegisterDelayedTopic{"shop", 1, testPair("t", time.Second)})
	for range 2 {
		mustApply(t, &s, UnregisterDelayedTopic{"t", time.Second, 1})
	}
	mustApply(t, &s, UnregisterDelayedTopic{"t", time.Minute, 99})
	checkPairs(t, s, 2)
	if s.delayedTopics != nil {
		t.Error("got an empty list, want none, as a snapshot restores it")
	}
}

func TestDelaySettings_NoOpCommandsDoNotIncrementRevision(t *testing.T) {
	s := grantedState(t)
	mustApply(t, &s, SetDelayRules{"a", nil})
	mustApply(t, &s, SetDelayRules{"a", []DelayRule{{"t", time.Second}}})
	mustApply(t, &s, SetDelayRules{"a", []DelayRule{{"t", time.Second}}})
	mustApply(t, &s, GrantLease{"shop", "b", 1})
	mustApply(t, &s, Commit{"shop", 2, 1, "p1", "", "", nil})
	checkPairs(t, s, 1)

	mustApply(t, &s, SetDelayRules{"a", nil})
	mustApply(t, &s, SetDelayRules{"a", nil})
	if s.revision != 2 || len(s.rulesByMember) != 0 {
		t.Errorf("got the rules %v at revision %d, want none at 2", s.rulesByMember, s.revision)
	}
}

// Delayed messages in Kafka are delivered even if the pipeline that wrote them is dropped.
func TestDropPipeline_KeepsDelayedTopics(t *testing.T) {
	s := grantedState(t)
	mustApply(t, &s, RegisterDelayedTopic{"shop", 1, testPair("t", time.Second)})
	mustApply(t, &s, SetDelayRules{"a", []DelayRule{{"t", time.Second}}})
	mustApply(t, &s, DropPipeline{"shop", 1})
	checkPairs(t, s, 2, testPair("t", time.Second))
	if len(s.rulesByMember["a"]) != 1 {
		t.Errorf("got the rules %v, want those from before", s.rulesByMember)
	}
}

// grantedState is a state in which the pipeline shop is at epoch 1.
func grantedState(t *testing.T) State {
	t.Helper()
	s := New()
	mustApply(t, &s, GrantLease{"shop", "a", 1})
	return s
}

func checkPairs(t *testing.T, s State, revision uint64, want ...kafkasync.Pair) {
	t.Helper()
	equal := slices.EqualFunc(s.delayedTopics, want, func(a, b kafkasync.Pair) bool { return reflect.DeepEqual(a, b) })
	if !equal || s.revision != revision {
		t.Errorf("got %v at revision %d, want %v at %d", s.delayedTopics, s.revision, want, revision)
	}
}
