package raftstate_test

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/raftstate"
	"github.com/kafkasync/kafkasync/source"
)

func saveDefinitions(t *testing.T, n *raftstate.Node, encoded string) {
	t.Helper()
	holdLease(t, n, "shop", func(ctx context.Context, l *raftstate.Lease) error {
		return l.SaveDefinitions(ctx, encoded)
	})
}

// checkDefinitions checks what a new lease finds.
func checkDefinitions(t *testing.T, n *raftstate.Node, want string) {
	t.Helper()
	holdLease(t, n, "shop", func(_ context.Context, l *raftstate.Lease) error {
		if got := l.Definitions(); got != want {
			t.Errorf("got the definitions %q, want %q", got, want)
		}
		return nil
	})
}

func TestDefinitions_OutlastLeasesThatDoNotSaveThem(t *testing.T) {
	dir := t.TempDir()
	n, stop := runNode(t, raftstate.Config{ID: "a", Dir: dir})
	saveDefinitions(t, n, "tables")

	checkDefinitions(t, n, "tables")
	stop()

	n, _ = runNode(t, raftstate.Config{ID: "a", Dir: dir})
	checkDefinitions(t, n, "tables")
}

func TestDefinitions_AreDiscardedAfterSkippedLog(t *testing.T) {
	n, _ := runNode(t, raftstate.Config{ID: "a", Dir: t.TempDir()})
	saveDefinitions(t, n, "tables")

	holdLease(t, n, "shop", func(ctx context.Context, l *raftstate.Lease) error {
		return l.SkipChangesUpTo(ctx, "p9", "a lost slot")
	})

	checkDefinitions(t, n, "")
}

func TestMoveToServer_ForgetsThePreviousServerButKeepsGaps(t *testing.T) {
	n, _ := runNode(t, raftstate.Config{ID: "a", Dir: t.TempDir()})
	open := []source.Gap{{Table: "t", To: "old:1", Cause: "late"}}

	holdLease(t, n, "shop", func(ctx context.Context, l *raftstate.Lease) error {
		return errors.Join(
			l.SaveCapturedTables(ctx, []source.Coverage{{Table: "t"}}, open),
			l.SaveDefinitions(ctx, "tables"),
			l.SaveDefinitionsHorizon(ctx, "7"),
			n.SaveHorizons(ctx, "shop", l.LeaseEpoch(), []source.Horizon{"7@old:1"}),
			l.Commit(ctx, "old:2"),
			l.MoveToServer(ctx, "new:1"),
		)
	})

	holdLease(t, n, "shop", func(_ context.Context, l *raftstate.Lease) error {
		if l.Position() != "new:1" || l.PositionMinutesAgo() != "new:1" {
			t.Errorf("got the positions %s and %s, want both on the new server", l.Position(), l.PositionMinutesAgo())
		}
		if l.Definitions() != "" || l.DefinitionsHorizon() != "" || n.Horizons() != nil {
			t.Errorf("got %q, %q and %q, want no definitions or horizons", l.Definitions(), l.DefinitionsHorizon(), n.Horizons())
		}
		return nil
	})
	if got := n.Status().Pipelines[0].Gaps; !slices.Equal(got, open) {
		t.Errorf("got the gaps %+v, want %+v", got, open)
	}
}

func TestNotices_TableKeepsItsNewestForAWeek(t *testing.T) {
	n, _ := runNode(t, raftstate.Config{ID: "a", Dir: t.TempDir()})
	now := time.Now()
	first := []source.Notice{
		{Table: "public.old", Cause: "expired", Since: now.Add(-source.NoticeLifetime - time.Hour)},
		{Table: "public.sales", Cause: "replaced", Since: now.Add(-time.Hour)},
		{Table: "public.visits", Cause: "kept", Since: now.Add(-source.NoticeLifetime + time.Hour)},
	}
	second := []source.Notice{{Table: "public.sales", Cause: "newest", Since: now}}

	holdLease(t, n, "shop", func(ctx context.Context, l *raftstate.Lease) error {
		return errors.Join(l.AddNotices(ctx, first), l.AddNotices(ctx, second))
	})

	got := slicesx.Map(n.Notices("shop"), func(notice source.Notice) string { return notice.Cause })
	if want := []string{"kept", "newest"}; !slices.Equal(got, want) {
		t.Errorf("got the notices %q, want %q", got, want)
	}
}

func TestSaveCapturedTables_MigrationDoesNotReplaceGapOfRecreatedTable(t *testing.T) {
	n, _ := runNode(t, raftstate.Config{ID: "a", Dir: t.TempDir()})
	covered := []source.Coverage{{Table: "t"}}

	holdLease(t, n, "shop", func(ctx context.Context, l *raftstate.Lease) error {
		return errors.Join(
			l.SaveCapturedTables(ctx, covered, []source.Gap{{Table: "t", To: "1", Kind: source.GapRecreated}}),
			l.SaveCapturedTables(ctx, covered, []source.Gap{{Table: "t", To: "2", Kind: source.GapMigration}}),
		)
	})

	if got := n.Status().Pipelines[0].Gaps; len(got) != 2 || got[0].Kind != source.GapRecreated {
		t.Errorf("got the gaps %+v, want both", got)
	}
}
