package raftstate_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"sync"

	"github.com/kafkasync/kafkasync/internal/dev/simnet"
)

// network simulates the network between a test's nodes. Blocking a link closes its connections and
// refuses new ones.
type network struct {
	simnet.Network

	mu      sync.Mutex
	hosts   int
	nodes   map[string]string // by address
	blocked map[link]bool
	open    map[net.Conn]link
	leadsTo map[string]string // addresses that lead to another one, as after a stale DNS record
}

// link is one direction between two nodes, from the dialer to the listener.
type link struct{ from, to string }

func newNetwork() *network {
	return &network{nodes: map[string]string{}, blocked: map[link]bool{}, open: map[net.Conn]link{}}
}

// join gives a node a new address.
func (n *network) join(id string) (address string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.hosts++
	address = fmt.Sprintf("127.0.0.%d:7400", n.hosts)
	n.nodes[address] = id
	return address
}

// move gives a node another address, which may have been that of another node.
func (n *network) move(id, address string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	maps.DeleteFunc(n.nodes, func(_, node string) bool { return node == id })
	n.nodes[address] = id
}

// misdirect makes new connections to some addresses arrive at others, until its next call.
func (n *network) misdirect(leadsTo map[string]string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.leadsTo = leadsTo
}

// dialer returns the Config.Dial of one node.
func (n *network) dialer(from string) func(context.Context, string) (net.Conn, error) {
	return func(ctx context.Context, address string) (net.Conn, error) {
		n.mu.Lock()
		address = cmp.Or(n.leadsTo[address], address)
		w := link{from, n.nodes[address]}
		cut := n.blocked[w]
		n.mu.Unlock()

		if cut {
			return nil, errors.New("the network is cut")
		}
		conn, err := n.Dialer("")(ctx, address)
		if err != nil {
			return nil, err
		}

		n.mu.Lock()
		defer n.mu.Unlock()
		if n.blocked[w] { // it was blocked while the connection was made
			return nil, errors.Join(errors.New("the network is cut"), conn.Close())
		}
		n.open[conn] = w
		return conn, nil
	}
}

// block cuts, or heals, calls from one node to another.
func (n *network) block(from, to string, cut bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.blocked[link{from, to}] = cut
	for conn, w := range n.open {
		if cut && w == (link{from, to}) {
			conn.Close()
			delete(n.open, conn)
		}
	}
}

// isolate cuts a node off from all others, or heals it.
func (n *network) isolate(id string, cut bool) {
	n.mu.Lock()
	var others []string
	for _, other := range n.nodes {
		if other != id {
			others = append(others, other)
		}
	}
	n.mu.Unlock()

	for _, other := range others {
		n.block(id, other, cut)
		n.block(other, id, cut)
	}
}
