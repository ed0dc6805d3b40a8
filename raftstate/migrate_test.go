package raftstate_test

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/kafkasync/kafkasync/internal/lib/format"
	"github.com/kafkasync/kafkasync/raftstate"
	"github.com/kafkasync/kafkasync/raftstate/state"
)

// storeUnmigrated runs a node that stores a command, but no format's number.
func storeUnmigrated(t *testing.T, cfg raftstate.Config, c state.Command) *raftstate.Node {
	t.Helper()
	n, _ := runNode(t, cfg)
	eventually(t, "the node leads", func() bool { return n.Status().Role == "leader" })

	if err := n.ProposeUnmigrated(t.Context(), c); err != nil {
		t.Fatal(err)
	}
	return n
}

func TestMigration_PrecedesEveryOtherWriteAndTheEvents(t *testing.T) {
	interrupted := errors.New("interrupted")
	var mayFinish atomic.Bool
	migration := func(s *state.State) ([]state.Command, error) {
		switch {
		case state.EventsBucket().Get(s, state.EventsKey) == "old":
			return []state.Command{state.EventsBucket().Put(state.EventsKey, "new")}, nil
		case !mayFinish.Load():
			return nil, interrupted
		}
		return nil, nil
	}
	n := storeUnmigrated(t, raftstate.Config{ID: "a", Dir: t.TempDir(), Migration: migration},
		state.EventsBucket().Put(state.EventsKey, "old"))

	for name, err := range map[string]error{
		"a write":      n.SaveStaleness(t.Context(), "x"),
		"a lease":      n.HoldLease(t.Context(), "shop", func(context.Context, *raftstate.Lease) error { return nil }),
		"a fresh read": n.ConfirmLeadership(t.Context()),
	} {
		if !errors.Is(err, interrupted) {
			t.Errorf("%s during the migration: got %v, want %v", name, err, interrupted)
		}
	}
	if got := n.Events() + n.Staleness(); got != "" {
		t.Errorf("got %q during the migration, want neither events nor the write", got)
	}

	mayFinish.Store(true)
	if err := n.SaveStaleness(t.Context(), "x"); err != nil {
		t.Fatal(err)
	}
	if got := n.Events(); got != "new" || len(n.Status().Pipelines) > 0 {
		t.Errorf("got the events %q and the pipelines %+v, want the migrated events and no lease", got, n.Status().Pipelines)
	}

	mayFinish.Store(false)
	if err := n.Barrier(t.Context()); err != nil {
		t.Errorf("got %v, want the migration to run only once", err)
	}
}

func TestMigration_FailsIfItDoesNotEnd(t *testing.T) {
	again := state.EventsBucket().Put(state.EventsKey, "again")
	endless := func(*state.State) ([]state.Command, error) { return []state.Command{again}, nil }
	n := storeUnmigrated(t, raftstate.Config{ID: "a", Dir: t.TempDir(), Migration: endless}, again)

	if err := n.Barrier(t.Context()); err == nil || !strings.Contains(err.Error(), "has not ended") {
		t.Errorf("got %v, want an error that names the migration", err)
	}
}

func TestFormat_HigherNumberHaltsTheNode(t *testing.T) {
	cfg := raftstate.Config{ID: "a", Dir: t.TempDir()}
	n, err := raftstate.New(cfg)
	if err != nil {
		t.Fatal(err)
	}

	ended := make(chan error, 1)
	go func() { ended <- n.Run(t.Context()) }()
	eventually(t, "the node leads", func() bool { return n.Status().Role == "leader" })

	if err := n.Propose(t.Context(), state.PutFormat(format.Number+1)); !errors.Is(err, state.ErrNewer) {
		t.Errorf("got %v from the command, want %v", err, state.ErrNewer)
	}
	for _, err := range []error{<-ended, runUntilError(t, cfg)} {
		if !errors.Is(err, state.ErrNewer) || !strings.Contains(err.Error(), "upgrade this node") {
			t.Errorf("got %v, want the node to halt and ask for an upgrade", err)
		}
	}
}
