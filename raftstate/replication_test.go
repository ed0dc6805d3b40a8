package raftstate_test

import (
	"context"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/raftstate"
)

// A follower rejects entries if it lacks their predecessors, for example after losing its data
// directory. The leader must keep replicating to it, and must be able to shut down.
func TestTransport_SurvivesRejectedAppendEntries(t *testing.T) {
	tier.Set(t, tier.Integration)
	t.Parallel()
	v := &rejectingFollower{transport: raftstate.TransportOver(listenPlain(t))}
	transport := raftstate.TransportOver(listenPlain(t))
	go v.answer(t.Context())

	rc := raft.DefaultConfig()
	rc.LocalID = "leader"
	rc.Logger = hclog.NewNullLogger()
	store, snaps := raft.NewInmemStore(), raft.NewInmemSnapshotStore()

	if err := raft.BootstrapCluster(rc, store, store, snaps, transport, raft.Configuration{Servers: []raft.Server{
		{ID: rc.LocalID, Address: transport.LocalAddr()}, {ID: "other", Address: v.transport.LocalAddr()},
	}}); err != nil {
		t.Fatal(err)
	}
	r, err := raft.NewRaft(rc, &raft.MockFSM{}, store, store, snaps, transport)
	if err != nil {
		t.Fatal(err)
	}
	eventually(t, "a leader", func() bool { return r.State() == raft.Leader })

	// Write concurrently, so that there is always something to send. On a busy machine the node may
	// lose leadership intermittently.
	written := make(chan struct{})
	go func() {
		defer close(written)
		var writers sync.WaitGroup
		for range 8 {
			writers.Go(func() {
				for left := 150; left > 0 && t.Context().Err() == nil; {
					if r.Apply([]byte("entry"), 0).Error() == nil {
						left--
					} else {
						<-time.After(10 * time.Millisecond)
					}
				}
			})
		}
		writers.Wait()
	}()
	receive(t, written)

	ended := make(chan error)
	go func() { ended <- r.Shutdown().Error() }()
	if err := receive(t, ended); err != nil {
		t.Error(err)
	}
	if v.refused.Load() == 0 {
		t.Error("got no rejected entries, want some: without them the test proves nothing")
	}
}

// rejectingFollower grants every vote, and occasionally rejects entries as if it lacked their
// predecessors.
type rejectingFollower struct {
	transport *raft.NetworkTransport
	last      uint64
	refused   atomic.Int64
}

func (f *rejectingFollower) answer(ctx context.Context) {
	for batches := 0; ; {
		var rpc raft.RPC
		select {
		case rpc = <-f.transport.Consumer():
		case <-ctx.Done():
			return
		}

		switch req := rpc.Command.(type) {
		case *raft.RequestPreVoteRequest:
			rpc.Respond(&raft.RequestPreVoteResponse{RPCHeader: req.RPCHeader, Term: req.Term, Granted: true}, nil)
		case *raft.RequestVoteRequest:
			rpc.Respond(&raft.RequestVoteResponse{RPCHeader: req.RPCHeader, Term: req.Term, Granted: true}, nil)
		case *raft.AppendEntriesRequest:
			resp := &raft.AppendEntriesResponse{
				RPCHeader: req.RPCHeader, Term: req.Term, LastLog: f.last, Success: req.PrevLogEntry <= f.last,
			}
			if len(req.Entries) > 0 {
				batches++
				if batches%5 == 0 {
					resp.Success = false
				}
				if !resp.Success {
					f.refused.Add(1)
				} else {
					f.last = req.Entries[len(req.Entries)-1].Index
				}
			}
			rpc.Respond(resp, nil)
		}
	}
}

// plainStream is a StreamLayer over plain TCP.
type plainStream struct{ net.Listener }

func listenPlain(t *testing.T) plainStream {
	t.Helper()
	var config net.ListenConfig
	l, err := config.Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() }) // the library may have closed it
	return plainStream{l}
}

func (plainStream) Dial(to raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	return net.DialTimeout("tcp", string(to), timeout) //nolint:noctx // the library has no context
}
