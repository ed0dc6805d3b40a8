// Package leadertest has the fixture that the tests of the leader's packages share.
package leadertest

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/migrate"
	"github.com/kafkasync/kafkasync/internal/control/raftstore"
	"github.com/kafkasync/kafkasync/internal/control/supervisor"
	"github.com/kafkasync/kafkasync/internal/datapath/backfill"
	"github.com/kafkasync/kafkasync/internal/datapath/dependency"
	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/raftstate"
)

// Node is a single Raft node with the pipeline shop, which does not run.
type Node struct {
	Raft      *raftstate.Node
	Pipelines supervisor.Pipelines
	Stop      func() // also runs at the end of the test
}

// Start starts a node on a data directory, and waits until it leads.
func Start(t *testing.T, dir string) *Node {
	t.Helper()

	raft, err := raftstate.New(raftstate.Config{ID: "a", Dir: dir, Migration: migrate.Plan, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}

	ctx, cancel := context.WithCancel(context.WithoutCancel(t.Context()))
	ended := make(chan error, 1)
	go func() { ended <- raft.Run(ctx) }()

	stop := sync.OnceFunc(func() {
		cancel()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
	t.Cleanup(stop)

	declare := func(ctx context.Context, l *raftstate.Lease) error { return l.MarkServerSetupStarted(ctx) }
	if err := raft.HoldLease(ctx, "shop", declare); err != nil {
		t.Fatal(err)
	}
	devtest.Until(t, 20*time.Second, "the node to be ready", func() bool { return raft.Ready() == nil })

	shop := supervisor.Pipeline{
		Name:         "shop",
		Status:       pipeline.NewStatus("shop"),
		Dependencies: dependency.New(dependency.Config{}),
		Outlet:       &atomic.Pointer[pipeline.BackfillPublisher]{},
		Backfills:    &raftstore.Repository{Pipeline: "shop", Mode: backfill.All, Raft: raft},
	}
	return &Node{Raft: raft, Pipelines: supervisor.Pipelines{shop}, Stop: stop}
}
