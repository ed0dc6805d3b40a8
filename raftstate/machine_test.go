package raftstate

import (
	"bytes"
	"io"
	"reflect"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/raftstate/state"
)

func TestMachine_StopsAtEntryFromNewerRelease(t *testing.T) {
	m := newStateMachine()
	applyCommand(t, m, granted)
	before := state.EncodeSnapshot(m.state)
	applyEntry(t, m, []byte{99, 1})
	out := applyCommand(t, m, granted)

	if kafkasync.ClassOf(out.err) != kafkasync.Stop || kafkasync.ClassOf(m.failure()) != kafkasync.Stop {
		t.Errorf("got %v for the next entry and %v, want faults of class stop", out.err, m.failure())
	}
	if !bytes.Equal(state.EncodeSnapshot(m.state), before) {
		t.Error("the state changed after an entry that could not be read")
	}
	if _, err := m.Snapshot(); err == nil {
		t.Error("got a snapshot, want the unread entry to stay in the log")
	}
	select {
	case <-m.broken:
	default:
		t.Error("nobody was told")
	}
}

func TestMachine_StopsAtSnapshotFromNewerRelease(t *testing.T) {
	m := newStateMachine()
	applyCommand(t, m, granted)
	before := state.EncodeSnapshot(m.state)
	newer, older := []byte{99, 1}, state.EncodeSnapshot(state.New())
	for _, data := range [][]byte{newer, older, newer} {
		if err := m.Restore(io.NopCloser(bytes.NewReader(data))); kafkasync.ClassOf(err) != kafkasync.Stop {
			t.Errorf("got %v for a snapshot of version %d, want a fault of class stop", err, data[0])
		}
	}
	if !bytes.Equal(state.EncodeSnapshot(m.state), before) {
		t.Error("the state changed after a snapshot that could not be read")
	}
	if !isClosed(m.broken) {
		t.Error("nobody was told")
	}
}

func TestMachine_LaterCommandsDoNotMutateReturnedTopicList(t *testing.T) {
	m := newStateMachine()
	applyCommand(t, m, granted)
	applyCommand(t, m, using(testPair("t", time.Second)))
	got, _ := m.delayedTopics()
	shared := m.status().Pairs
	recreated := testPair("t", time.Second)
	recreated.ID = "2"
	applyCommand(t, m, using(recreated))
	applyCommand(t, m, using(testPair("a", time.Second)))
	applyCommand(t, m, state.UnregisterDelayedTopic{Topic: "t", Delay: time.Second, Revision: 3})
	want := []kafkasync.Pair{testPair("t", time.Second)}
	if !reflect.DeepEqual(got, want) || !reflect.DeepEqual(shared, want) {
		t.Errorf("got %v and %v, want both to be %v still", got, shared, want)
	}
	now, _ := m.delayedTopics()
	now[0].Topic = "changed" // the caller owns the slice
	if now, _ = m.delayedTopics(); !reflect.DeepEqual(now, []kafkasync.Pair{testPair("a", time.Second)}) {
		t.Errorf("got %v, want the pair that was added last", now)
	}
}

func TestStateMachine_NotifiesOnlyWhenDelayedTopicsChange(t *testing.T) {
	m := newStateMachine()
	steps := []struct {
		what    string
		command state.Command
		want    bool
	}{
		{"a lease", granted, false},
		{"a pair", using(testPair("t", time.Second)), true},
		{"the same pair", using(testPair("t", time.Second)), false},
		{"a pair that is refused", using(testPair("t", 0)), false},
		{"a pair of a recreated topic", using(kafkasync.Pair{Topic: "t", Delay: time.Second, ID: "2"}), true},
		{"a naming", state.SetDelayRules{Member: "a", DelayRules: []DelayRule{{Topics: "t", Delay: time.Second}}}, false},
		{"a commit", state.Commit{Pipeline: "shop", Epoch: 1, N: 1, Position: "p1"}, false},
		{"a release that is refused", state.UnregisterDelayedTopic{Topic: "t", Delay: time.Second, Revision: 2}, false},
		{"a release", state.UnregisterDelayedTopic{Topic: "t", Delay: time.Second, Revision: 3}, true},
		{"a release of what is not there", state.UnregisterDelayedTopic{Topic: "t", Delay: time.Second, Revision: 4}, false},
	}
	for _, step := range steps {
		_, changed := m.delayedTopics()
		applyCommand(t, m, step.command)
		if got := isClosed(changed); got != step.want {
			t.Errorf("%s: announced %t, want %t", step.what, got, step.want)
		}
	}
	_, changed := m.delayedTopics()
	if err := m.Restore(io.NopCloser(bytes.NewReader(state.EncodeSnapshot(state.New())))); err != nil {
		t.Fatal(err)
	}
	if !isClosed(changed) {
		t.Error("a restore: not announced, want it to be")
	}
}

// A reader that reads the pairs again whenever the channel is closed must end with the current
// ones.
func TestStateMachine_WatchersSeeEveryDelayedTopic(t *testing.T) {
	m := newStateMachine()
	applyCommand(t, m, granted)
	const last = 200
	var readers sync.WaitGroup
	for range 4 {
		readers.Go(func() {
			for {
				pairs, changed := m.delayedTopics()
				if len(pairs) == last {
					return
				}
				<-changed
			}
		})
	}
	for i := range last {
		applyCommand(t, m, using(testPair("t", time.Duration(last-i)*time.Second)))
	}
	readers.Wait()
}

func TestMachine_RestoreReplacesWholeState(t *testing.T) {
	replayed, restored := newStateMachine(), newStateMachine()
	applyCommand(t, restored, state.GrantLease{Pipeline: "old", Holder: "z", Micros: 1})
	applyCommand(t, restored, state.RegisterDelayedTopic{Pipeline: "old", Epoch: 1, Pair: testPair("old", time.Second)})
	applyCommand(t, restored, state.SetDelayRules{Member: "z", DelayRules: []DelayRule{{Topics: "old", Delay: time.Second}}})
	applyCommand(t, replayed, granted)
	applyCommand(t, replayed, using(testPair("t", time.Second)))
	if err := restored.Restore(persist(t, replayed)); err != nil {
		t.Fatal(err)
	}
	for _, m := range []*stateMachine{replayed, restored} {
		applyCommand(t, m, state.Commit{Pipeline: "shop", Epoch: 1, N: 1, Position: "p1"})
	}
	if !reflect.DeepEqual(restored.state, replayed.state) {
		t.Errorf("got %+v, want %+v", restored.state, replayed.state)
	}
}

func TestStateMachine_RestoringCorruptSnapshotFailsAndLeavesStateUnchanged(t *testing.T) {
	m := newStateMachine()
	applyCommand(t, m, granted)
	applyCommand(t, m, using(testPair("t", time.Second)))
	applyCommand(t, m, state.SetDelayRules{Member: "a", DelayRules: []DelayRule{{Topics: "t", Delay: time.Second}}})
	want := state.EncodeSnapshot(m.state)
	_, changed := m.delayedTopics()
	for name, data := range map[string][]byte{
		"empty":     {},
		"cut short": want[:len(want)-1],
		"too long":  append(bytes.Clone(want), 0),
	} {
		if err := m.Restore(io.NopCloser(bytes.NewReader(data))); err == nil {
			t.Errorf("%s: got no error", name)
		}
		if got := state.EncodeSnapshot(m.state); !bytes.Equal(got, want) {
			t.Errorf("%s: the state changed", name)
		}
	}
	if isClosed(changed) {
		t.Error("the pairs were announced as changed")
	}
}

func FuzzApplyEntry(f *testing.F) {
	f.Add(state.Encode(granted))
	f.Add(state.Encode(using(testPair("t", time.Second))))
	f.Add([]byte{99, 1})
	f.Fuzz(func(t *testing.T, data []byte) {
		m := newStateMachine()
		applyEntry(t, m, data) // must not panic
		if _, err := state.Decode(data); (err == nil) != (m.failure() == nil) {
			t.Errorf("Decode says %v, the machine %v", err, m.failure())
		}
	})
}

// granted gives the pipeline shop its next epoch.
var granted = state.GrantLease{Pipeline: "shop", Holder: "a", Micros: 1}

// using stores a pair under the first epoch of the pipeline shop.
func using(p kafkasync.Pair) state.RegisterDelayedTopic {
	return state.RegisterDelayedTopic{Pipeline: "shop", Epoch: 1, Pair: p}
}

func testPair(topic string, delay time.Duration) kafkasync.Pair {
	return kafkasync.Pair{Topic: topic, Delay: delay, ID: "1", Ends: []int64{3, 5}}
}

func applyCommand(t *testing.T, m *stateMachine, c state.Command) outcome {
	t.Helper()
	return applyEntry(t, m, state.Encode(c))
}

func applyEntry(t *testing.T, m *stateMachine, data []byte) outcome {
	t.Helper()
	out, ok := m.Apply(&raft.Log{Data: data}).(outcome)
	if !ok {
		t.Fatal("Apply did not return an outcome")
	}
	return out
}

// persist takes a snapshot the way the library does.
func persist(t *testing.T, m *stateMachine) io.ReadCloser {
	t.Helper()
	snap, err := m.Snapshot()
	if err != nil {
		t.Fatal(err)
	}
	defer snap.Release()
	store := raft.NewInmemSnapshotStore()
	_, transport := raft.NewInmemTransport("")
	sink, err := store.Create(raft.SnapshotVersionMax, 1, 1, raft.Configuration{}, 1, transport)
	if err != nil {
		t.Fatal(err)
	}
	if err := snap.Persist(sink); err != nil {
		t.Fatal(err)
	}
	_, from, err := store.Open(sink.ID())
	if err != nil {
		t.Fatal(err)
	}
	return from
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}
