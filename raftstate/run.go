package raftstate

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/hashicorp/raft"

	"github.com/kafkasync/kafkasync"
)

// Run opens the node's folder, forms or joins a cluster if the folder is empty, and takes part in the cluster until
// ctx ends. It then ends the contexts of all holders, waits for them (they may still commit), hands leadership over
// if there is another node, and closes. It returns nil after ctx ended, and may be called once. It returns earlier,
// with a Fault, if this node may not or cannot take part any more: it was removed, its disk fails, or a majority of
// the nodes has lost its data folders.
func (n *Node) Run(ctx context.Context) (err error) {
	if !n.advance(idle, opening) {
		return errors.New("the node cannot be run a second time")
	}
	defer n.advance(opening, closed) // has an effect only if opening fails
	s, err := openStore(n.cfg)
	if err != nil {
		return fmt.Errorf("opening node %q: %w", n.cfg.ID, err)
	}
	defer func() { err = errors.Join(err, s.close()) }()
	// The connections between nodes outlive ctx: leadership is handed over after ctx has ended.
	alive, end := context.WithCancel(context.WithoutCancel(ctx))
	defer end()
	w, err := n.connect(alive, s)
	if err != nil {
		return fmt.Errorf("opening node %q: %w", n.cfg.ID, err)
	}
	defer func() {
		end() // cancels the requests that are being answered
		err = errors.Join(err, w.close())
	}()
	go n.watchDisk(alive, s.log, w)
	seek := newSeeker(n, s)
	r, transport, err := n.start(ctx, s, w, seek)
	switch {
	case err != nil:
		return fmt.Errorf("opening node %q: %w", n.cfg.ID, err)
	case r == nil:
		return nil // ctx ended before there was a cluster
	}
	n.mu.Lock()
	n.raft = r
	n.mu.Unlock()
	defer func() { err = errors.Join(err, n.shutdown(alive, r)) }()
	defer n.attend(alive, r, w, seek)()
	n.advance(opening, open)
	n.electLone(r, transport)
	return n.trackLeadership(ctx, r.LeaderCh())
}

// connect opens the wire of a node that has an address; other nodes have none.
func (n *Node) connect(ctx context.Context, s *store) (*wire, error) {
	n.mu.Lock()
	n.store = s
	n.mu.Unlock()
	if n.cfg.Address == "" {
		return nil, nil
	}
	w, err := n.listen(ctx, s)
	if err != nil {
		return nil, err
	}
	n.mu.Lock()
	n.wire = w
	n.mu.Unlock()
	w.group.Go(w.run)
	return w, nil
}

// start opens Raft, after forming or joining a cluster if the folder is empty. It returns nil if ctx ends before that.
func (n *Node) start(ctx context.Context, s *store, w *wire, seek *seeker) (*raft.Raft, raft.Transport, error) {
	empty, err := s.empty()
	if err != nil {
		return nil, nil, err
	}
	var first raft.Configuration
	if empty {
		first, err = seek.enroll(ctx)
		select {
		case <-ctx.Done():
			return nil, nil, nil
		default:
		}
		if err != nil {
			return nil, nil, err
		}
	}
	rc, transport := n.cfg.raftConfig(s.incarnation), n.transport(s, w)
	r, err := n.open(s, rc, transport, first)
	if err != nil {
		return nil, nil, errors.Join(err, closeTransport(transport))
	}
	s.log.takePart(func() bool { return n.isExpendable(context.WithoutCancel(ctx), r) }) // a node that is ending waits for its disk, too
	if members := r.GetConfiguration().Configuration().Servers; w == nil && len(members) > 1 {
		return nil, nil, errors.Join(&kafkasync.Fault{
			Class: kafkasync.Stop,
			What:  fmt.Sprintf("the data directory belongs to a cluster of %d nodes, but this node is configured as a single node", len(members)),
			Fix:   "list the nodes under cluster.nodes, or give this node its own data directory",
		}, r.Shutdown().Error())
	}
	return r, transport, nil
}

func (n *Node) open(s *store, rc *raft.Config, transport raft.Transport, first raft.Configuration) (*raft.Raft, error) {
	if len(first.Servers) > 0 {
		if err := s.form(rc, transport, first); err != nil {
			return nil, cmp.Or(s.log.failure(), err) // the library rephrases the disk's Fault, so return that one itself
		}
	}
	s.log.markRunning()
	var r *raft.Raft
	err := s.guard(func() (err error) {
		r, err = raft.NewRaft(rc, n.machine, s.log, s.log, s.snaps, transport)
		if err != nil {
			err = cmp.Or(n.machine.failure(), s.damaged(err)) // a snapshot of a newer release is no damage
		}
		return err
	})
	return r, err
}

// isExpendable reports whether those of the other voters that answer are a majority without this node.
func (n *Node) isExpendable(ctx context.Context, r *raft.Raft) bool {
	voters, others := 0, []Peer(nil)
	for _, m := range r.GetConfiguration().Configuration().Servers {
		if m.Suffrage != raft.Voter {
			continue
		}
		voters++
		if address, _ := splitAddress(m.Address); m.ID != n.memberID() {
			others = append(others, Peer{ID: nodeOf(m.ID), Address: address})
		}
	}
	return len(others) > voters/2 && len(n.caller.poll(ctx, others).replies) > voters/2
}

// watchDisk cuts this node off from the others once its disk has failed, and only then unblocks the library: see disk.
func (n *Node) watchDisk(ctx context.Context, d *disk, w *wire) {
	select {
	case <-d.failed:
		n.fail(d.failure())
		w.cut()
	case <-ctx.Done(): // Raft has ended
	}
	d.release()
}

// attend starts to watch for a leader if the node has a wire, and returns the function that stops it.
func (n *Node) attend(ctx context.Context, r *raft.Raft, w *wire, seek *seeker) (end func()) {
	watching, stop := context.WithCancel(ctx)
	if w != nil {
		n.tasks.Go(func() {
			if err := seek.watch(watching, r); err != nil {
				n.fail(err)
			}
		})
	}
	return stop
}

// fail ends Run with the error. Only the first call has an effect.
func (n *Node) fail(err error) {
	select {
	case n.fatal <- err:
	default:
	}
}

// electLone makes the only voter of a cluster leader at once. It would
// otherwise wait out an election timeout for a leader that cannot exist.
func (n *Node) electLone(r *raft.Raft, transport raft.Transport) {
	for _, m := range r.GetConfiguration().Configuration().Servers {
		if (m.Suffrage == raft.Voter) != (m.ID == n.memberID()) {
			return
		}
	}
	if r.LastIndex() == 0 {
		return // it has joined, and the leader has not sent it the configuration yet
	}
	// A leader that hands over sends TimeoutNow to ask its successor to start an election.
	id, self := n.memberID(), transport.LocalAddr()
	ask := &raft.TimeoutNowRequest{RPCHeader: raft.RPCHeader{
		ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(id), Addr: transport.EncodePeer(id, self),
	}}
	if err := transport.TimeoutNow(id, self, ask, &raft.TimeoutNowResponse{}); err != nil {
		n.cfg.Logger.Debug("an immediate leader election could not be started; waiting for the election timeout", "err", err)
	}
}

// shutdown ends holders, tasks, leadership, operations and Raft, in this order: each depends on those after it.
func (n *Node) shutdown(ctx context.Context, r *raft.Raft) error {
	n.advance(open, closing)
	n.holds.Wait()
	n.tasks.Wait()
	if r.State() == raft.Leader && len(r.GetConfiguration().Configuration().Servers) > 1 {
		if err := n.yield(ctx, r, ""); err != nil {
			n.cfg.Logger.Info("stopping without a leadership transfer", "err", err)
		}
	}
	n.advance(closing, closed)
	// After its shutdown the library does not answer operations that are under way, and a goroutine that waits for
	// one would stay for ever. So they are awaited while the library still runs.
	n.inflight.Wait()
	n.mu.Lock()
	w := n.wire
	n.mu.Unlock()
	w.cut() // else the library would wait for the answer of a node that does not respond
	if err := r.Shutdown().Error(); err != nil {
		return fmt.Errorf("closing node %q: %w", n.cfg.ID, err)
	}
	return nil
}
