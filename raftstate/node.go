package raftstate

import (
	"context"
	"crypto/rand"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

// Node is one member of the cluster. Its methods may be called from any goroutine, and at any time.
// Methods that need Raft return ErrStopped before Run has opened the node, and after Run has ended.
// The exception is HoldLease, which waits for the node to open.
type Node struct {
	cfg              Config
	machine          *stateMachine
	gate             *gate
	caller           *peerClient
	membership       *membership
	addressOverrides addressOverrides
	grants           grants
	// processID is a random ID that distinguishes this process from one that runs on a copy of the
	// same data directory.
	processID string
	// appliedTerm is the last Raft term in which this node, as the leader, has passed a Barrier.
	appliedTerm atomic.Uint64
	// migrating holds a token while the state is being migrated.
	migrating chan struct{}

	mu      sync.Mutex
	phase   phase
	storage *storage            // set while Run has it open
	mux     *mux                // like storage, but nil for a node without an address
	raft    *raft.Raft          // set once Raft has started
	term    *leadershipTerm     // set while this node leads
	changed wait.Signal         // of phase or term; used under mu
	held    map[string]struct{} // pipelines with a HoldLease call in progress
	waiting error               // why the node cannot participate yet, or nil

	admit         sync.Once
	admitted      chan struct{} // closed when a leader connects before this node has joined
	staleCallers  chan string   // IDs of dialers that expect a different data directory here
	fatal         chan error    // receives the error that ends Run
	handovers     chan handover // requests for trackLeadership
	trackingEnded chan struct{} // closed when trackLeadership has ended

	holds    sync.WaitGroup // HoldLease calls in progress
	inflight sync.WaitGroup // Raft operations in progress
	tasks    sync.WaitGroup // background goroutines other than trackLeadership
}

// phase is the stage that Run has reached.
type phase int

const (
	idle    phase = iota // Run has not been called
	opening              // HoldLease calls wait
	open                 // Raft runs
	closing              // HoldLease accepts no new calls; running ones may still commit
	closed               // nothing is accepted
)

// leadershipTerm is an uninterrupted period in which this node is the leader.
type leadershipTerm struct {
	began   time.Time
	ended   chan struct{}
	cause   error          // set before ended is closed
	holders sync.WaitGroup // running HoldLease callbacks
}

// New checks the configuration; it touches neither disk nor network.
func New(cfg Config) (*Node, error) {
	if err := cfg.validate(); err != nil {
		return nil, fmt.Errorf("configuring node %q: %w", cfg.ID, err)
	}
	n := &Node{
		cfg:       cfg.withDefaults(),
		machine:   newStateMachine(),
		processID: rand.Text(),
		held:      map[string]struct{}{},
		migrating: make(chan struct{}, 1),

		admitted:      make(chan struct{}),
		staleCallers:  make(chan string, 1),
		fatal:         make(chan error, 1),
		handovers:     make(chan handover),
		trackingEnded: make(chan struct{}),
	}
	n.gate = &gate{cfg: n.cfg, identifyMember: n.identifyMember}
	n.caller = &peerClient{cfg: n.cfg, gate: n.gate, cluster: n.localClusterID}
	n.membership = &membership{node: n, joined: make(chan struct{}, 1)}
	return n, nil
}

// trackLeadership starts a leadershipTerm when this node becomes the leader, and ends the term when
// the node loses leadership. It returns when ctx is canceled or the node must stop.
//
// Even receiving true from the channel ends the previous term. The channel keeps only its latest
// value (see raft.Raft.LeaderCh), so a false in between may have been dropped.
func (n *Node) trackLeadership(ctx context.Context, leads <-chan bool) error {
	defer close(n.trackingEnded)
	for {
		select {
		case <-ctx.Done():
			n.replaceLeadershipTerm(nil, ErrStopped)
			return nil
		case <-n.machine.broken:
			err := n.machine.failure()
			n.replaceLeadershipTerm(nil, err)
			return fmt.Errorf("running node %q: %w", n.cfg.ID, err)
		case err := <-n.fatal:
			n.replaceLeadershipTerm(nil, err)
			return fmt.Errorf("running node %q: %w", n.cfg.ID, err)
		case h := <-n.handovers:
			h.done <- n.endLeasesAndTransferLeadership(ctx, h)
		case leading := <-leads:
			if leading {
				n.beginTerm(ctx)
			} else {
				n.replaceLeadershipTerm(nil, ErrLeadershipLost)
			}
		}
	}
}

// beginTerm records that this node has become the leader, so that pipeline leases can be acquired.
// If the node listens for peers, it also starts maintaining the cluster's membership.
func (n *Node) beginTerm(ctx context.Context) {
	t := &leadershipTerm{began: time.Now(), ended: make(chan struct{})}
	n.replaceLeadershipTerm(t, ErrLeadershipLost)

	n.mu.Lock()
	r := n.raft
	w := n.mux
	n.mu.Unlock()

	if w != nil {
		n.cfg.Logger.InfoContext(ctx, "this node is now the leader")
		self := raft.Server{ID: n.memberID(), Address: n.raftAddress()}
		n.tasks.Go(func() { n.membership.maintainWhileLeader(context.WithoutCancel(ctx), r, self, t.ended) })
	}
}

// replaceLeadershipTerm ends the current term, if any, with the given cause and replaces it with t.
// t is nil if this node is not the leader.
func (n *Node) replaceLeadershipTerm(t *leadershipTerm, cause error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.term != nil {
		n.term.cause = cause
		close(n.term.ended)
	}
	n.term = t
	n.changed.Broadcast()
}

// advanceLifecyclePhase is a compare-and-swap of the node's phase. It reports whether the node was
// in the expected phase and has moved to the next one.
func (n *Node) advanceLifecyclePhase(expected, next phase) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.phase != expected {
		return false
	}
	n.phase = next
	n.changed.Broadcast()
	return true
}

// memberID returns this node's ID in the Raft configuration: the node ID plus the ID of its data
// directory.
func (n *Node) memberID() raft.ServerID {
	n.mu.Lock()
	defer n.mu.Unlock()
	return serverID(n.cfg.ID, n.storage.incarnation)
}

// raftAddress returns this node's address in the Raft configuration: host:port plus the ID of its
// data directory.
func (n *Node) raftAddress() raft.ServerAddress {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.mux == nil {
		return serverAddress(n.cfg.ID, n.storage.incarnation)
	}
	return n.mux.self
}

// address returns the address at which the other nodes reach this one.
func (n *Node) address() string {
	address, _ := splitAddress(n.raftAddress())
	return address
}

// setNotParticipatingReason records why this node cannot participate yet, and logs the reason if it
// is new. nil clears the reason.
func (n *Node) setNotParticipatingReason(why error) {
	n.mu.Lock()
	changed := why != nil && (n.waiting == nil || n.waiting.Error() != why.Error())
	n.waiting = why
	n.mu.Unlock()
	if changed {
		n.cfg.Logger.Info("this node is not participating in the cluster yet", "reason", why.Error())
	}
}
