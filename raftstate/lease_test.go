package raftstate_test

import (
	"context"
	"errors"
	"reflect"
	"testing"

	"github.com/kafkasync/kafkasync/raftstate"
	"github.com/kafkasync/kafkasync/source"
)

func TestLease_CapturedTablesAndMissedRangesSurviveRestart(t *testing.T) {
	dir := t.TempDir()
	covered := []source.Coverage{{Table: "public.a", ID: "1"}, {Table: "public.b", ID: "2", Since: "p1"}}
	late := source.Gap{Table: "public.b", To: "p1", Cause: "covered late"}

	n, stop := runNode(t, raftstate.Config{ID: "a", Dir: dir})
	holdLease(t, n, "shop", func(ctx context.Context, l *raftstate.Lease) error {
		if got := l.CapturedTables(); len(got) != 0 {
			t.Errorf("got %v, want a fresh pipeline to cover nothing", got)
		}
		if err := errors.Join(l.Commit(ctx, "p1"), l.SaveCapturedTables(ctx, covered, []source.Gap{late})); err != nil {
			return err
		}

		got := l.CapturedTables()
		if !reflect.DeepEqual(got, covered) {
			t.Errorf("got %v, want %v", got, covered)
		}

		got[0].Table = "changed" // the caller owns the slice
		if l.CapturedTables()[0].Table != "public.a" {
			t.Error("got a list that the lease shares, want a copy")
		}
		if l.ClusterID() != n.Status().ClusterID || l.ClusterID() == "" {
			t.Errorf("got cluster %q, want %q", l.ClusterID(), n.Status().ClusterID)
		}
		return nil
	})

	holdLease(t, n, "shop", func(ctx context.Context, l *raftstate.Lease) error {
		return l.SkipChangesUpTo(ctx, "", "a lost slot")
	})
	stop()

	n, _ = runNode(t, raftstate.Config{ID: "a", Dir: dir})
	holdLease(t, n, "shop", func(ctx context.Context, l *raftstate.Lease) error {
		if l.Position() != "" || !l.ServerSetupStarted() || !reflect.DeepEqual(l.CapturedTables(), covered) {
			t.Errorf("got %q, declared %t, %v, want no position, declared and %v",
				l.Position(), l.ServerSetupStarted(), l.CapturedTables(), covered)
		}
		return l.Commit(ctx, "p9")
	})

	want := []source.Gap{
		late,
		{Table: "public.a", From: "p1", To: "p9", Cause: "a lost slot"},
		{Table: "public.b", From: "p1", To: "p9", Cause: "a lost slot"},
	}
	if got := n.Status().Pipelines[0]; !reflect.DeepEqual(got.Gaps, want) || !reflect.DeepEqual(got.Covered, covered) {
		t.Errorf("got %v covered with gaps %v, want %v", got.Covered, got.Gaps, want)
	}
}

// SetSourceSpecificState adds no entry to the log: the next commit carries the position.
func TestLease_SourceMetadataIsPersistedWithNextCheckpoint(t *testing.T) {
	dir := t.TempDir()
	expectSourceState := func(t *testing.T, want source.Position) func(context.Context, *raftstate.Lease) error {
		return func(_ context.Context, l *raftstate.Lease) error {
			t.Helper()
			if got := l.SourceSpecificState(); got != want {
				t.Errorf("got %q, want %q", got, want)
			}
			return nil
		}
	}

	n, stop := runNode(t, raftstate.Config{ID: "a", Dir: dir})
	holdLease(t, n, "shop", func(ctx context.Context, l *raftstate.Lease) error {
		if got := l.SourceSpecificState(); got != "" {
			t.Errorf("got %q of a fresh pipeline, want nothing", got)
		}

		l.SetSourceSpecificState("i1")
		if got := l.SourceSpecificState(); got != "i1" {
			t.Errorf("got %q, want i1 at once", got)
		}

		err := l.Commit(ctx, "p1")
		l.SetSourceSpecificState("i2")
		// The position has not changed, so nothing is stored.
		return errors.Join(err, l.Commit(ctx, "p1"))
	})

	holdLease(t, n, "shop", expectSourceState(t, "i1"))
	holdLease(t, n, "shop", func(ctx context.Context, l *raftstate.Lease) error { return l.Commit(ctx, "p2") })
	stop()

	n, _ = runNode(t, raftstate.Config{ID: "a", Dir: dir})
	holdLease(t, n, "shop", expectSourceState(t, "i1"))
	holdLease(t, n, "shop", func(ctx context.Context, l *raftstate.Lease) error {
		return errors.Join(l.SkipChangesUpTo(ctx, "p9", "x"), l.Commit(ctx, "p10"))
	})

	holdLease(t, n, "shop", expectSourceState(t, ""))
	holdLease(t, n, "shop", func(ctx context.Context, l *raftstate.Lease) error {
		l.SetSourceSpecificState("i3")
		return errors.Join(l.Commit(ctx, "p11"), l.DeletePipelineState(ctx))
	})
	holdLease(t, n, "shop", expectSourceState(t, ""))
}

func TestLease_EpochKeepsIncreasingAfterPipelineIsDropped(t *testing.T) {
	n, _ := runNode(t, raftstate.Config{ID: "a", Dir: t.TempDir()})
	var floor int64
	holdLease(t, n, "shop", func(ctx context.Context, l *raftstate.Lease) error {
		floor = l.SequenceNumberLimit() + 1_000_000_000
		return errors.Join(l.MarkServerSetupStarted(ctx), l.ReserveSequenceNumbersUpTo(ctx, floor), l.Commit(ctx, "p1"),
			l.SaveCapturedTables(ctx, []source.Coverage{{Table: "t"}}, []source.Gap{{Table: "t", To: "p1"}}),
			l.SaveSlotClaim(ctx, source.SlotClaim{Name: "kafkasync_shop"}), l.DeletePipelineState(ctx))
	})

	got := n.Status().Pipelines[0]
	if got.Position != "" || got.Declared || got.Slot != "" || len(got.Covered)+len(got.Gaps) != 0 {
		t.Errorf("got %+v, want nothing known of it", got)
	}
	holdLease(t, n, "shop", func(_ context.Context, l *raftstate.Lease) error {
		if l.LeaseEpoch() != 2 || l.SequenceNumberLimit() < floor || l.Position() != "" ||
			l.ServerSetupStarted() {
			t.Errorf("got epoch %d, floor %d, %q, declared %t, "+
				"want a fresh pipeline with epoch 2 and a floor of at least %d",
				l.LeaseEpoch(), l.SequenceNumberLimit(), l.Position(), l.ServerSetupStarted(), floor)
		}
		return nil
	})
}

func TestLease_SupersededLeaseCannotWrite(t *testing.T) {
	n, _ := runNode(t, raftstate.Config{ID: "a", Dir: t.TempDir()})
	var old *raftstate.Lease
	holdLease(t, n, "shop", func(ctx context.Context, l *raftstate.Lease) error {
		old = l
		return errors.Join(l.VerifyLease(ctx), l.Commit(ctx, "p1"))
	})

	// A lease of another pipeline does not fence this one.
	holdLease(t, n, "web", func(ctx context.Context, _ *raftstate.Lease) error { return old.VerifyLease(ctx) })
	holdLease(t, n, "shop", func(ctx context.Context, l *raftstate.Lease) error {
		for name, err := range map[string]error{
			"Verify": old.VerifyLease(ctx),
			"Cover":  old.SaveCapturedTables(ctx, []source.Coverage{{Table: "t"}}, nil),
			"Skip":   old.SkipChangesUpTo(ctx, "", "x"),
			"Drop":   old.DeletePipelineState(ctx),
		} {
			if !errors.Is(err, raftstate.ErrFenced) {
				t.Errorf("%s: got %v, want ErrFenced", name, err)
			}
		}
		return l.VerifyLease(ctx)
	})

	if got := n.Status().Pipelines[0]; got.Position != "p1" || len(got.Covered) != 0 {
		t.Errorf("got %+v, want no effect of the old lease", got)
	}
}

func TestVerifyLease_FailsWithoutQuorum(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := startCluster(t)
		granted := c.compete("web")
		first := receive(t, granted)
		if err := first.lease.VerifyLease(t.Context()); err != nil {
			t.Fatal(err)
		}

		c.net.isolate(first.node, true)
		if err := first.lease.VerifyLease(t.Context()); !errors.Is(err, raftstate.ErrLeadershipLost) {
			t.Errorf("got %v without a quorum, want ErrLeadershipLost", err)
		}

		second := receive(t, granted)
		c.net.isolate(first.node, false)
		if err := second.lease.VerifyLease(t.Context()); err != nil {
			t.Errorf("got %v for the new lease, want nil", err)
		}
		if err := first.lease.VerifyLease(t.Context()); err == nil {
			t.Error("got no error for the old lease, want one")
		}
	})
}

func TestLease_KeepsSlotClaimUntilItIsWithdrawn(t *testing.T) {
	n, _ := runNode(t, raftstate.Config{ID: "a", Dir: t.TempDir()})

	for _, want := range []source.SlotClaim{{Name: "kafkasync_shop", Server: "7380012345678901234"}, {}} {
		holdLease(t, n, "shop", func(ctx context.Context, l *raftstate.Lease) error {
			return errors.Join(l.SaveSlotClaim(ctx, want), l.SkipChangesUpTo(ctx, "", "a new slot"))
		})

		holdLease(t, n, "shop", func(_ context.Context, l *raftstate.Lease) error {
			if got, shown := l.SlotClaim(), n.Status().Pipelines[0].Slot; got != want || shown != want.Name {
				t.Errorf("got the claim %+v, shown as %q, want %+v", got, shown, want)
			}
			return nil
		})
	}
}
