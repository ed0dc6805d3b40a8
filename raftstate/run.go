package raftstate

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/hashicorp/raft"

	"github.com/kafkasync/kafkasync"
)

// Run opens the data directory, bootstraps or joins a cluster if the directory is empty, and
// participates in the cluster until ctx is canceled. It then cancels all lease holders, waits for
// them (they may still commit), transfers leadership if there is another node, and returns nil. It
// returns early with a Fault if the node cannot continue: it was removed, its disk failed, or a
// majority of the data directories is lost. Run may be called only once.
func (n *Node) Run(ctx context.Context) (err error) {
	if !n.advanceLifecyclePhase(idle, opening) {
		return errors.New("the node cannot be run a second time")
	}
	defer n.advanceLifecyclePhase(opening, closed) // has an effect only if opening fails

	s, err := openStorage(n.cfg)
	if err != nil {
		return fmt.Errorf("opening node %q: %w", n.cfg.ID, err)
	}
	defer func() { err = errors.Join(err, s.close()) }()

	// The connections between nodes outlive ctx: leadership is handed over after ctx has ended.
	alive, end := context.WithCancel(context.WithoutCancel(ctx))
	defer end()

	w, err := n.startMux(alive, s)
	if err != nil {
		return fmt.Errorf("opening node %q: %w", n.cfg.ID, err)
	}
	defer func() {
		end() // cancels the requests that are being answered
		n.caller.kept.Clear()
		err = errors.Join(err, w.close())
	}()
	go n.watchDisk(alive, s.log, w)

	disc := newDiscovery(n, s)
	r, transport, err := n.startRaft(ctx, s, w, disc)
	switch {
	case err != nil:
		return fmt.Errorf("opening node %q: %w", n.cfg.ID, err)
	case r == nil:
		return nil // ctx was canceled before the node had a cluster
	}

	n.mu.Lock()
	n.raft = r
	n.mu.Unlock()
	defer func() { err = errors.Join(err, n.shutdown(alive, r)) }()
	defer n.startWatchers(alive, r, w, disc)()

	n.advanceLifecyclePhase(opening, open)
	n.startElectionIfSoleVoter(r, transport)
	return n.trackLeadership(ctx, r.LeaderCh())
}

// startMux starts accepting connections from other nodes. It returns nil for a single node, which
// has no address and does not listen.
func (n *Node) startMux(ctx context.Context, s *storage) (*mux, error) {
	n.mu.Lock()
	n.storage = s
	n.mu.Unlock()

	if n.cfg.Address == "" {
		return nil, nil
	}
	if err := n.gate.open(s); err != nil {
		return nil, err
	}
	w, err := n.openMux(ctx, s)
	if err != nil {
		return nil, err
	}

	n.mu.Lock()
	n.mux = w
	n.mu.Unlock()
	w.group.Go(func() { w.acceptLoop(ctx) })
	return w, nil
}

// startRaft starts Raft, after bootstrapping or joining a cluster if the data directory is empty.
// It returns a nil Raft if ctx is canceled first.
func (n *Node) startRaft(ctx context.Context, s *storage, w *mux, disc *discovery) (*raft.Raft, raft.Transport, error) {
	empty, err := s.isEmpty()
	if err != nil {
		return nil, nil, err
	}

	var first raft.Configuration
	if empty {
		first, err = disc.joinOrBootstrap(ctx)
		if ctx.Err() != nil {
			return nil, nil, nil //nolint:nilerr // the node is stopping
		}
		if err != nil {
			return nil, nil, err
		}
	}

	rc := n.cfg.raftConfig(s.incarnation)
	transport := n.newTransport(s, w)
	r, err := n.openRaft(s, rc, transport, first)
	if err != nil {
		return nil, nil, errors.Join(err, transport.Close())
	}

	// Ignore ctx's cancellation, because disk writes must also time out during shutdown.
	s.log.enableWriteTimeoutWhen(func() bool { return n.hasQuorumWithoutSelf(context.WithoutCancel(ctx), r) })

	if members := r.GetConfiguration().Configuration().Servers; w == nil && len(members) > 1 {
		return nil, nil, errors.Join(&kafkasync.Fault{
			Class: kafkasync.Stop,
			What: fmt.Sprintf("the data directory belongs to a cluster of %d nodes, "+
				"but this node is configured as a single node", len(members)),
			Fix: "list the nodes under cluster.nodes, or give this node its own data directory",
		}, r.Shutdown().Error())
	}
	return r, transport, nil
}

func (n *Node) openRaft(s *storage, rc *raft.Config, transport raft.Transport, first raft.Configuration) (*raft.Raft, error) {
	if len(first.Servers) > 0 {
		if err := s.bootstrap(rc, transport, first); err != nil {
			// The Raft library's error does not wrap the Fault of a failed disk write, so prefer
			// that Fault.
			return nil, cmp.Or(s.log.firstWriteError(), err)
		}
	}

	s.log.running.Store(true)
	var r *raft.Raft
	err := s.convertPanicToError(func() (err error) {
		r, err = raft.NewRaft(rc, n.machine, s.log, s.log, s.snaps, transport)
		if err != nil {
			// A snapshot from a newer release does not mean that the directory is damaged.
			err = cmp.Or(n.machine.failure(), s.damagedDataDirFault(err))
		}
		return err
	})
	return r, err
}

// hasQuorumWithoutSelf reports whether the other reachable voters form a quorum without this node.
func (n *Node) hasQuorumWithoutSelf(ctx context.Context, r *raft.Raft) bool {
	var voters int
	var others []Peer
	for _, m := range r.GetConfiguration().Configuration().Servers {
		if m.Suffrage != raft.Voter {
			continue
		}
		voters++
		if m.ID != n.memberID() {
			others = append(others, peerOf(m))
		}
	}

	return len(others) > voters/2 && len(n.caller.pollNodes(ctx, others).replies) > voters/2
}

// watchDisk stops the node when a disk write fails. It disconnects the node from its peers before
// it unblocks disk.SetUint64, so that no peer sees a Raft term that was never stored.
func (n *Node) watchDisk(ctx context.Context, d *disk, w *mux) {
	select {
	case <-d.failed:
		n.stopWithError(d.firstWriteError())
		w.closeRaftConns()
	case <-ctx.Done(): // Raft has ended
	}
	d.unblockFailedTermWrite()
}

// startWatchers runs discovery.watchForLeaderLoss and retireEarlierKeys in the background, and
// returns a function that stops them. It starts nothing if w is nil, which means that the node runs
// alone and has no network listener.
func (n *Node) startWatchers(ctx context.Context, r *raft.Raft, w *mux, disc *discovery) (end func()) {
	watching, stop := context.WithCancel(ctx)
	if w == nil {
		return stop
	}

	n.tasks.Go(func() {
		if err := disc.watchForLeaderLoss(watching, r); err != nil {
			n.stopWithError(err)
		}
	})
	n.tasks.Go(func() {
		if err := n.retireEarlierKeys(watching, r, disc.storage); err != nil {
			n.stopWithError(err)
		}
	})
	return stop
}

// stopWithError ends Run with the error. Only the first call has an effect.
func (n *Node) stopWithError(err error) {
	select {
	case n.fatal <- err:
	default:
	}
}

// startElectionIfSoleVoter starts an election at once if this node is the only voter, instead of
// waiting an election timeout for a leader that cannot exist.
func (n *Node) startElectionIfSoleVoter(r *raft.Raft, transport raft.Transport) {
	for _, m := range r.GetConfiguration().Configuration().Servers {
		if (m.Suffrage == raft.Voter) != (m.ID == n.memberID()) {
			return
		}
	}
	if r.LastIndex() == 0 {
		return // the node has joined but has not received the configuration yet
	}

	// TimeoutNow is the RPC with which a leadership transfer makes its target start an election.
	id := n.memberID()
	self := transport.LocalAddr()
	ask := &raft.TimeoutNowRequest{RPCHeader: raft.RPCHeader{
		ProtocolVersion: raft.ProtocolVersionMax,
		ID:              []byte(id),
		Addr:            transport.EncodePeer(id, self),
	}}
	if err := transport.TimeoutNow(id, self, ask, &raft.TimeoutNowResponse{}); err != nil {
		n.cfg.Logger.Debug("an immediate leader election could not be started; waiting for the election timeout", "err", err)
	}
}

// shutdown waits for the lease holders and background tasks, transfers leadership, waits for
// in-flight operations, and stops Raft. The order matters, because each step relies on the things
// that the later steps stop.
func (n *Node) shutdown(ctx context.Context, r *raft.Raft) error {
	n.advanceLifecyclePhase(open, closing)
	n.holds.Wait()
	n.tasks.Wait()

	if r.State() == raft.Leader && len(r.GetConfiguration().Configuration().Servers) > 1 {
		if err := n.transferToBestVoter(ctx, r, ""); err != nil {
			n.cfg.Logger.Info("stopping without a leadership transfer", "err", err)
		}
	}

	n.advanceLifecyclePhase(closing, closed)
	// Wait for pending Raft operations before Shutdown. The Raft library never completes them
	// afterwards, which would leak the goroutines that wait on them.
	n.inflight.Wait()

	n.mu.Lock()
	w := n.mux
	n.mu.Unlock()
	w.closeRaftConns() // or Shutdown would wait for RPCs to unresponsive nodes
	if err := r.Shutdown().Error(); err != nil {
		return fmt.Errorf("closing node %q: %w", n.cfg.ID, err)
	}
	return nil
}
