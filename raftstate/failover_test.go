package raftstate_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/raftstate"
	"github.com/kafkasync/kafkasync/source"
)

// A follower stores the last commits before it learns that they are committed. The leader announces
// that in its next message, about 50 ms later, which this test never lets it send.
func TestFailover_ResumesAtLastCommit(t *testing.T) {
	t.Parallel()
	for i := range 3 {
		t.Run(fmt.Sprint(i), func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				c := startCluster(t)
				granted := c.compete("shop")
				first := receive(t, granted)

				var last source.Position
				for i := range 5 {
					last = underEpoch(first.lease.LeaseEpoch(), i+1)
					if err := first.lease.Commit(t.Context(), last); err != nil {
						t.Fatal(err)
					}
				}

				c.net.isolate(first.node, true)
				if second := receive(t, granted); second.lease.Position() != last {
					t.Errorf("got a lease that begins at %q, want %q", second.lease.Position(), last)
				}
			})
		})
	}
}

func TestFailover_FormerLeaderCannotCommitUnderOldLease(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := startCluster(t)
		granted := c.compete("shop")
		first := receive(t, granted)

		c.net.isolate(first.node, true)
		second := receive(t, granted)
		want := underEpoch(second.lease.LeaseEpoch(), 1)
		if err := second.lease.Commit(t.Context(), want); err != nil {
			t.Fatal(err)
		}

		c.net.isolate(first.node, false)
		old := c.nodes[first.node]
		eventually(t, "the deposed node to know its successor", func() bool {
			s := old.Status()
			return s.Leader == second.node && len(s.Pipelines) == 1 && s.Pipelines[0].Position == want
		})

		for n := range 3 {
			err := first.lease.Commit(t.Context(), underEpoch(first.lease.LeaseEpoch(), n+1))
			if !errors.Is(err, raftstate.ErrLeadershipLost) && !errors.Is(err, raftstate.ErrFenced) {
				t.Errorf("got %v from a commit under the old lease, want it refused", err)
			}
		}
		if t.Failed() {
			return // a holder that keeps running blocks every other HoldLease
		}

		// The same holds when the first node leads again.
		if err := c.nodes[second.node].TransferLeadership(t.Context(), first.node); err != nil {
			t.Fatal(err)
		}
		third := receive(t, granted)
		err := first.lease.Commit(t.Context(), underEpoch(first.lease.LeaseEpoch(), 9))
		if !errors.Is(err, raftstate.ErrFenced) {
			t.Errorf("got %v from a commit under the old lease, want ErrFenced", err)
		}
		if third.node != first.node || third.lease.Position() != want {
			t.Errorf("got a lease on %s at %q, want it on %s at %q",
				third.node, third.lease.Position(), first.node, want)
		}
	})
}

// ledger holds the acknowledged commits. A position contains its epoch and number, which order two
// of them.
type ledger struct {
	t *testing.T

	mu            sync.Mutex
	epoch, commit int
	leases        int
}

func (l *ledger) acknowledged() (epoch, commit int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.epoch, l.commit
}

// run commits until its lease ends, and once more. A new lease must start at the last commit
// acknowledged under an earlier lease: after the grant, no earlier lease gets an acknowledgment.
func (l *ledger) run(ctx context.Context, lease *raftstate.Lease) error {
	epoch, commit := l.acknowledged()
	var fromEpoch, fromCommit int
	position := string(lease.Position())
	if _, err := fmt.Sscanf(position, "epoch %d, commit %d", &fromEpoch, &fromCommit); err != nil && position != "" {
		return err
	}
	if epoch < int(lease.LeaseEpoch()) && (fromEpoch < epoch || fromEpoch == epoch && fromCommit < commit) {
		l.t.Errorf("got a lease at %q after epoch %d, commit %d was acknowledged", lease.Position(), epoch, commit)
	}

	l.mu.Lock()
	l.leases++
	l.mu.Unlock()

	for n := 1; ; n++ {
		ended := ctx.Err() != nil
		within, cancel := context.WithTimeout(context.WithoutCancel(ctx), patience)
		err := lease.Commit(within, underEpoch(lease.LeaseEpoch(), n))
		cancel()
		if err != nil {
			return err
		}

		l.mu.Lock()
		if e := int(lease.LeaseEpoch()); e > l.epoch || e == l.epoch && n > l.commit {
			l.epoch, l.commit = e, n
		}
		l.mu.Unlock()

		if ended {
			return context.Cause(ctx)
		}
		select {
		case <-ctx.Done():
		case <-time.After(5 * time.Millisecond):
		}
	}
}

// Nodes are partitioned and killed at random.
func TestFailover_KeepsAcknowledgedCommits(t *testing.T) {
	tier.Set(t, tier.Integration)
	simulate(t, func(t *testing.T) {
		random := tier.Random(t)
		c := startCluster(t)

		l := &ledger{t: t}
		enter := func(id string) { c.keepHolding(id, "shop", l.run) }
		for id := range c.nodes {
			enter(id)
		}

		ids := []string{"a", "b", "c"}
		for range 8 {
			id, other := ids[random.IntN(3)], ids[random.IntN(3)]
			epoch, commit := l.acknowledged()
			switch random.IntN(5) {
			case 0, 1:
				c.net.isolate(id, true)
			case 2: // one direction only
				c.net.block(id, other, true)
			case 3:
				c.kill(id)
				c.start(id)
				enter(id)
			case 4:
				c.kill(id)
				c.wipe(id)
				c.start(id)
				c.awaitVoters(ids...) // or the next wipe could hit a majority
				enter(id)
			}

			eventually(t, "the others to continue", func() bool {
				e, n := l.acknowledged()
				// The same holder continues if its node was left alone.
				return e > epoch || n >= commit+20
			})

			for _, from := range ids {
				c.net.isolate(from, false)
			}
		}

		c.awaitVoters(ids...)
		l.mu.Lock()
		defer l.mu.Unlock()
		t.Logf("%d leases, up to epoch %d, commit %d", l.leases, l.epoch, l.commit)
	})
}

func TestFailover_NewLeaderTakesOverWithDefaultElectionTimeout(t *testing.T) {
	t.Parallel()
	for _, how := range []string{"killed", "stopped"} {
		t.Run("the leader is "+how, func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				c := newCluster(t, "a", "b", "c")
				c.timeout = raftstate.DefaultElectionTimeout
				for _, p := range c.peers {
					c.start(p.ID)
				}
				c.awaitVoters("a", "b", "c")

				granted := c.compete("shop")
				first := receive(t, granted)

				start := time.Now()
				if how == "killed" {
					c.net.isolate(first.node, true)
				} else {
					go c.stops[first.node]() //nolint:errcheck // the cleanup looks at it
				}

				second := receive(t, granted)
				if took := time.Since(start); how == "stopped" && took >= c.timeout {
					t.Errorf("got the next lease after %s, want a leadership transfer before the election timeout",
						took)
				}
				if second.node == first.node {
					t.Errorf("got the lease on %s again, want it on another node", first.node)
				}
			})
		})
	}
}
