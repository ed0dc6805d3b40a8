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
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/raftstate/state"
)

func TestMachine_StopsAtEntryFromNewerRelease(t *testing.T) {
	m := newStateMachine()
	applyCommand(t, m, grantShop)
	before := state.EncodeSnapshot(m.state)
	applyEntry(t, m, []byte{99, 1})
	out := applyCommand(t, m, grantShop)

	if kafkasync.ClassOf(out.err) != kafkasync.Stop || kafkasync.ClassOf(m.failure()) != kafkasync.Stop {
		t.Errorf("got %v for the next entry and %v, want faults of class stop", out.err, m.failure())
	}
	if !bytes.Equal(state.EncodeSnapshot(m.state), before) {
		t.Error("got a changed state after an unreadable entry, want it unchanged")
	}
	if _, err := m.Snapshot(); err == nil {
		t.Error("got a snapshot, want the unread entry to stay in the log")
	}
	select {
	case <-m.broken:
	default:
		t.Error("got no notification, want one")
	}
}

func TestMachine_StopsAtSnapshotFromNewerRelease(t *testing.T) {
	m := newStateMachine()
	applyCommand(t, m, grantShop)
	before := state.EncodeSnapshot(m.state)

	newer, older := []byte{99, 1}, state.EncodeSnapshot(state.New())
	for _, data := range [][]byte{newer, older, newer} {
		if err := m.Restore(io.NopCloser(bytes.NewReader(data))); kafkasync.ClassOf(err) != kafkasync.Stop {
			t.Errorf("got %v for a snapshot of version %d, want a fault of class stop", err, data[0])
		}
	}

	if !bytes.Equal(state.EncodeSnapshot(m.state), before) {
		t.Error("got a changed state after an unreadable snapshot, want it unchanged")
	}
	if !wait.IsClosed(m.broken) {
		t.Error("got no notification, want one")
	}
}

func TestMachine_LaterCommandsDoNotMutateReturnedTopicList(t *testing.T) {
	m := newStateMachine()
	applyCommand(t, m, grantShop)
	applyCommand(t, m, registerTopic(testPair("t", time.Second)))
	got, _ := m.delayedTopics()
	shared := m.status().Pairs

	recreated := testPair("t", time.Second)
	recreated.ID = "2"
	applyCommand(t, m, registerTopic(recreated))
	applyCommand(t, m, registerTopic(testPair("a", time.Second)))
	applyCommand(t, m, state.UnregisterDelayedTopic{Topic: "t", Delay: time.Second, Revision: 3})

	want := []kafkasync.Pair{testPair("t", time.Second)}
	if !reflect.DeepEqual(got, want) || !reflect.DeepEqual(shared, want) {
		t.Errorf("got %v and %v, want both to be %v still", got, shared, want)
	}

	now, _ := m.delayedTopics()
	now[0].Topic = "changed" // the caller owns the slice
	now, _ = m.delayedTopics()
	if !reflect.DeepEqual(now, []kafkasync.Pair{testPair("a", time.Second)}) {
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
		{"a lease", grantShop, false},
		{"a pair", registerTopic(testPair("t", time.Second)), true},
		{"the same pair", registerTopic(testPair("t", time.Second)), false},
		{"a pair that is refused", registerTopic(testPair("t", 0)), false},
		{"a pair of a recreated topic", registerTopic(kafkasync.Pair{Topic: "t", Delay: time.Second, ID: "2"}), true},
		{
			"a naming",
			state.SetDelayRules{Member: "a", DelayRules: []DelayRule{{Topics: "t", Delay: time.Second}}},
			false,
		},
		{"a commit", state.Commit{Pipeline: "shop", Epoch: 1, N: 1, Position: "p1"}, false},
		{"a release that is refused", state.UnregisterDelayedTopic{Topic: "t", Delay: time.Second, Revision: 2}, false},
		{"a release", state.UnregisterDelayedTopic{Topic: "t", Delay: time.Second, Revision: 3}, true},
		{
			"a release of what is not there",
			state.UnregisterDelayedTopic{Topic: "t", Delay: time.Second, Revision: 4},
			false,
		},
	}

	for _, step := range steps {
		_, changed := m.delayedTopics()
		applyCommand(t, m, step.command)
		if got := wait.IsClosed(changed); got != step.want {
			t.Errorf("%s: got a notification: %t, want %t", step.what, got, step.want)
		}
	}

	_, changed := m.delayedTopics()
	if err := m.Restore(io.NopCloser(bytes.NewReader(state.EncodeSnapshot(state.New())))); err != nil {
		t.Fatal(err)
	}
	if !wait.IsClosed(changed) {
		t.Error("a restore: got no notification, want one")
	}
}

// A reader that reads the pairs again whenever the channel is closed must end with the current
// ones.
func TestStateMachine_WatchersSeeEveryDelayedTopic(t *testing.T) {
	m := newStateMachine()
	applyCommand(t, m, grantShop)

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
		applyCommand(t, m, registerTopic(testPair("t", time.Duration(last-i)*time.Second)))
	}
	readers.Wait()
}

func TestMachine_RestoreReplacesWholeState(t *testing.T) {
	replayed, restored := newStateMachine(), newStateMachine()
	applyCommand(t, restored, state.GrantLease{Pipeline: "old", Holder: "z", Micros: 1})
	applyCommand(t, restored, state.RegisterDelayedTopic{Pipeline: "old", Epoch: 1, Pair: testPair("old", time.Second)})
	applyCommand(t, restored, state.SetDelayRules{
		Member: "z", DelayRules: []DelayRule{{Topics: "old", Delay: time.Second}},
	})
	applyCommand(t, replayed, grantShop)
	applyCommand(t, replayed, registerTopic(testPair("t", time.Second)))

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
	applyCommand(t, m, grantShop)
	applyCommand(t, m, registerTopic(testPair("t", time.Second)))
	applyCommand(t, m, state.SetDelayRules{Member: "a", DelayRules: []DelayRule{{Topics: "t", Delay: time.Second}}})
	want := state.EncodeSnapshot(m.state)
	_, changed := m.delayedTopics()

	for name, data := range map[string][]byte{
		"empty":     {},
		"cut short": want[:len(want)-1],
		"too long":  append(bytes.Clone(want), 0),
	} {
		if err := m.Restore(io.NopCloser(bytes.NewReader(data))); err == nil {
			t.Errorf("%s: got no error, want one", name)
		}
		if got := state.EncodeSnapshot(m.state); !bytes.Equal(got, want) {
			t.Errorf("%s: got a changed state, want it unchanged", name)
		}
	}

	if wait.IsClosed(changed) {
		t.Error("got a notification of changed pairs, want none")
	}
}

func FuzzApplyEntry(f *testing.F) {
	f.Add(state.Encode(grantShop))
	f.Add(state.Encode(registerTopic(testPair("t", time.Second))))
	f.Add([]byte{99, 1})
	f.Fuzz(func(t *testing.T, data []byte) {
		m := newStateMachine()
		applyEntry(t, m, data) // must not panic
		if _, err := state.Decode(data); (err == nil) != (m.failure() == nil) {
			t.Errorf("got %v from Decode and %v from the machine, want both to fail or neither", err, m.failure())
		}
	})
}

// grantShop gives the pipeline shop its next epoch.
var grantShop = state.GrantLease{Pipeline: "shop", Holder: "a", Micros: 1}

// registerTopic stores a pair under the first epoch of the pipeline shop.
func registerTopic(p kafkasync.Pair) state.RegisterDelayedTopic {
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
