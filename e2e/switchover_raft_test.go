package e2e_test

import (
	"context"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/raftstate"
)

// raftLink is a cluster whose node c is reached through a name.
type raftLink struct {
	*routesLink
	t     *testing.T
	peers []raftstate.Peer
	nodes []*raftstate.Node // a, b and each machine of c
}

func newRaftLink(t *testing.T) link {
	listen := []string{devtest.FreeAddress(t), devtest.FreeAddress(t), devtest.FreeAddress(t)}
	l := &raftLink{routesLink: newRoutesLink(t, listen[2]), t: t}
	l.peers = []raftstate.Peer{
		{ID: "a", Address: listen[0]},
		{ID: "b", Address: listen[1]},
		{ID: "c", Address: l.address},
	}

	for i, address := range listen {
		l.start(i, address)
	}

	writes := 0
	l.use = func() {
		writes++
		l.replicate(strconv.Itoa(writes))
	}
	l.use()
	return l
}

func (l *raftLink) start(i int, listen string) {
	n, err := raftstate.New(raftstate.Config{
		ID:              l.peers[i].ID,
		Dir:             l.t.TempDir(),
		Address:         l.peers[i].Address,
		Listen:          listen,
		Peers:           l.peers,
		ElectionTimeout: 2 * time.Second,
	})
	must(l.t, err)

	l.nodes = append(l.nodes, n)
	var running sync.WaitGroup
	running.Go(func() { l.t.Log("a node has ended:", n.Run(l.t.Context())) })
	l.t.Cleanup(running.Wait)
}

// keepFollowing deposes node c if it leads, because a leader's name carries no Raft connections.
func (l *raftLink) keepFollowing() {
	for _, c := range l.nodes[2:] { // the old machine can win an election until it is replaced
		if c.Status().Role == "leader" {
			l.t.Log("transferring the leadership:", c.TransferLeadership(l.t.Context(), "a"))
		}
	}
}

// replicate commits a value, and waits until node c has it.
func (l *raftLink) replicate(value string) {
	ctx, cancel := context.WithTimeout(l.t.Context(), followLimit)
	defer cancel()

	write := func(n *raftstate.Node) bool {
		return n.UpdateOwnershipValue(ctx, "key", func(string) string { return value }) == nil
	}

	devtest.Until(l.t, followLimit, "the leader commits", func() bool {
		l.keepFollowing()
		return write(l.nodes[0]) || write(l.nodes[1])
	})
	devtest.Until(l.t, followLimit, "node c has the entry", func() bool {
		return l.nodes[len(l.nodes)-1].OwnershipValue("key") == value
	})
}

// The name then moves on to a new machine, and the old one stays up.
func (l *raftLink) move() {
	l.routesLink.move()
	machine := devtest.FreeAddress(l.t)
	l.pointAt(machine)
	l.start(2, machine)
	l.use()
}
