package raftstate_test

import (
	"context"
	"errors"
	"reflect"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/raftstate"
)

var (
	products = kafkasync.Pair{Topic: "shop.products", Delay: 5 * time.Minute, ID: "1", Ends: []int64{3, 5}}
	prices   = kafkasync.Pair{Topic: "shop.prices", Delay: 5 * time.Minute, ID: "2", Ends: []int64{0}}
	soon     = kafkasync.Pair{Topic: "shop.products", Delay: time.Second, ID: "1", Ends: []int64{4, 6}}
)

func TestDelayedTopics_SurviveNodeRestart(t *testing.T) {
	dir := t.TempDir()
	n, stop := runNode(t, raftstate.Config{ID: "a", Dir: dir})
	holdLease(t, n, "shop", func(ctx context.Context, l *raftstate.Lease) error {
		return errors.Join(l.RegisterDelayedTopic(ctx, products),
			l.RegisterDelayedTopic(ctx, prices), l.RegisterDelayedTopic(ctx, soon))
	})

	want := []kafkasync.Pair{prices, soon, products}
	if got, _ := n.DelayedTopics(); !reflect.DeepEqual(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
	if got := n.Status().Pairs; !reflect.DeepEqual(got, want) {
		t.Errorf("got status %v, want %v", got, want)
	}
	stop()

	n, _ = runNode(t, raftstate.Config{ID: "a", Dir: dir})
	awaitPairs(t, n, want)
}

func TestDelayedTopics_CanBeWatchedBeforeNodeStarts(t *testing.T) {
	n, err := raftstate.New(raftstate.Config{ID: "a", Dir: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}

	if got, changed := n.DelayedTopics(); len(got) > 0 || changed == nil {
		t.Errorf("got %v, want no pairs, and something to wait for", got)
	}
	if err := n.RegisterDelayRules(t.Context(), nil); !errors.Is(err, raftstate.ErrStopped) {
		t.Errorf("got %v from RegisterDelayRules, want ErrStopped", err)
	}

	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- n.Run(ctx) }()
	seen := make(chan struct{})
	go func() {
		defer close(seen)
		awaitPairs(t, n, []kafkasync.Pair{products})
	}()

	holdLease(t, n, "shop", func(ctx context.Context, l *raftstate.Lease) error {
		return l.RegisterDelayedTopic(ctx, products)
	})
	<-seen

	stop()
	if err := <-ended; err != nil {
		t.Error(err)
	}
	if got, _ := n.DelayedTopics(); len(got) != 1 {
		t.Errorf("got %v, want a stopped node to keep its pairs", got)
	}
}

func TestRegisterDelayedTopic_RejectsInvalidDelay(t *testing.T) {
	n, _ := runNode(t, raftstate.Config{ID: "a", Dir: t.TempDir()})
	holdLease(t, n, "shop", func(ctx context.Context, l *raftstate.Lease) error {
		if err := l.RegisterDelayedTopic(ctx, kafkasync.Pair{Topic: "t", Delay: time.Microsecond}); err == nil {
			t.Error("got no error for a delay that a header cannot hold, want one")
		}
		return nil
	})
	if got, _ := n.DelayedTopics(); len(got) != 0 {
		t.Errorf("got %v, want none", got)
	}
}

func TestUnregisterDelayedTopic_RemovesUnusedTopic(t *testing.T) {
	n, _ := runNode(t, raftstate.Config{ID: "a", Dir: t.TempDir()})
	holdLease(t, n, "shop", func(ctx context.Context, l *raftstate.Lease) error {
		return errors.Join(
			n.RegisterDelayRules(ctx, []raftstate.DelayRule{
				{Topics: "shop.pro*", Delay: 5 * time.Minute},
				{Topics: "shop.p?????", Delay: 5 * time.Minute},
			}),
			l.RegisterDelayedTopic(ctx, products),
			l.RegisterDelayedTopic(ctx, prices), l.RegisterDelayedTopic(ctx, soon),
		)
	})

	unused, revision := n.UnusedDelayedTopics()
	if !reflect.DeepEqual(unused, []kafkasync.Pair{soon}) {
		t.Fatalf("got %v, want the pair with a delay that no rule has", unused)
	}

	if err := n.RegisterDelayRules(t.Context(), []raftstate.DelayRule{{Topics: "*", Delay: time.Second}}); err != nil {
		t.Fatal(err)
	}
	err := n.UnregisterDelayedTopic(t.Context(), soon.Topic, soon.Delay, revision)
	if !errors.Is(err, raftstate.ErrChanged) {
		t.Errorf("got %v, want ErrChanged: a rule names the pair by now", err)
	}

	unused, revision = n.UnusedDelayedTopics()
	if !reflect.DeepEqual(unused, []kafkasync.Pair{prices, products}) {
		t.Fatalf("got %v, want what the new rules do not name", unused)
	}

	_, changed := n.DelayedTopics()
	if err := n.UnregisterDelayedTopic(t.Context(), prices.Topic, prices.Delay, revision); err != nil {
		t.Fatal(err)
	}
	receive(t, changed)

	err = n.UnregisterDelayedTopic(t.Context(), products.Topic, products.Delay, revision)
	if !errors.Is(err, raftstate.ErrChanged) {
		t.Errorf("got %v, want ErrChanged: a release is a change itself", err)
	}
	if got, _ := n.DelayedTopics(); !reflect.DeepEqual(got, []kafkasync.Pair{soon, products}) {
		t.Errorf("got %v, want the others to stay", got)
	}
}

func TestRegisterDelayRules_SameRulesInOtherOrderChangeNothing(t *testing.T) {
	n, _ := runNode(t, raftstate.Config{ID: "a", Dir: t.TempDir()})
	holdLease(t, n, "shop", func(context.Context, *raftstate.Lease) error { return nil })

	given := []raftstate.DelayRule{
		{Topics: "b", Delay: time.Second},
		{Topics: "a", Delay: time.Minute},
		{Topics: "a", Delay: time.Second},
	}
	reordered := []raftstate.DelayRule{given[2], given[1], given[0], given[2]}
	for _, delayRules := range [][]raftstate.DelayRule{given, reordered} {
		if err := n.RegisterDelayRules(t.Context(), delayRules); err != nil {
			t.Fatal(err)
		}
		if _, revision := n.UnusedDelayedTopics(); revision != 1 {
			t.Errorf("got revision %d after %v, want 1", revision, delayRules)
		}
	}

	if given[0].Topics != "b" {
		t.Errorf("got %v, want the caller's list as it was", given)
	}

	for _, none := range [][]raftstate.DelayRule{nil, {}} {
		if err := n.RegisterDelayRules(t.Context(), none); err != nil {
			t.Fatal(err)
		}
		if _, revision := n.UnusedDelayedTopics(); revision != 2 {
			t.Errorf("got revision %d after naming nothing, want 2", revision)
		}
	}
}

// A node may restart with its rules of two versions ago. Their delay rules can equal those in
// the snapshot, while the log holds newer ones that are not applied yet.
func TestRegisterDelayRules_WritesOnlyIfStoredRulesDiffer(t *testing.T) {
	dir := t.TempDir()
	before := []raftstate.DelayRule{{Topics: "a", Delay: time.Second}}
	between := []raftstate.DelayRule{{Topics: "b", Delay: time.Second}}

	for i, delayRules := range [][]raftstate.DelayRule{nil, before, between, nil, before} {
		n, stop := runNode(t, raftstate.Config{ID: "a", Dir: dir})
		eventually(t, "the node to name its pairs", func() bool {
			return n.RegisterDelayRules(t.Context(), delayRules) == nil
		})
		if _, revision := n.UnusedDelayedTopics(); revision != uint64(i) {
			t.Errorf("got revision %d at start %d, want %d", revision, i, i)
		}
		stop()
	}
}

func TestRegisterDelayRules_SucceedsOnFollowersToo(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := startCluster(t)
		leader := receive(t, c.compete("shop"))
		if err := leader.lease.RegisterDelayedTopic(t.Context(), products); err != nil {
			t.Fatal(err)
		}

		for id, n := range c.nodes {
			awaitPairs(t, n, []kafkasync.Pair{products})
			unused, revision := n.UnusedDelayedTopics()
			if id != leader.node {
				if len(unused) != 1 {
					t.Errorf("got %v, want the unused pair", unused)
				}
				err := n.UnregisterDelayedTopic(t.Context(), products.Topic, products.Delay, revision)
				if !errors.Is(err, raftstate.ErrLeadershipLost) {
					t.Errorf("got %v from UnregisterDelayedTopic on a follower, want ErrLeadershipLost", err)
				}
			}
		}

		for id, n := range c.nodes {
			err := n.RegisterDelayRules(t.Context(), []raftstate.DelayRule{{Topics: "of-" + id, Delay: time.Second}})
			if err != nil {
				t.Errorf("registering the rules of node %s: %v", id, err)
			}
		}
		for id, n := range c.nodes {
			eventually(t, "node "+id+" to know what all name", func() bool {
				_, revision := n.UnusedDelayedTopics()
				return revision == 4
			})
		}

		follower := c.nodes[c.follower()]
		err := follower.RegisterDelayRules(t.Context(), []raftstate.DelayRule{{
			Topics: products.Topic, Delay: products.Delay,
		}})
		if err != nil {
			t.Fatal(err)
		}
		eventually(t, "the pair to be named", func() bool {
			unused, _ := c.nodes[leader.node].UnusedDelayedTopics()
			return len(unused) == 0
		})
	})
}

// awaitPairs waits as a delayer does: it reads the pairs, and reads them again when the channel is
// closed.
func awaitPairs(t *testing.T, n *raftstate.Node, want []kafkasync.Pair) {
	t.Helper()
	deadline := time.After(patience)
	for {
		got, changed := n.DelayedTopics()
		if reflect.DeepEqual(got, want) {
			return
		}
		select {
		case <-changed:
		case <-deadline:
			t.Errorf("got %v for %s, want %v", got, patience, want)
			return
		}
	}
}
