package raftstate_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/raftstate"
	"github.com/kafkasync/kafkasync/sink"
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

func TestNotices_EndWithTheirTable(t *testing.T) {
	n, _ := runNode(t, raftstate.Config{ID: "a", Dir: t.TempDir()})
	notices := []source.Notice{{Table: "kept", Since: time.Now()}, {Table: "gone", Since: time.Now()}}

	holdLease(t, n, "shop", func(ctx context.Context, l *raftstate.Lease) error {
		return errors.Join(
			l.SaveCapturedTables(ctx, []source.Coverage{{Table: "kept"}, {Table: "gone"}}, nil),
			l.AddNotices(ctx, notices),
			l.SaveCapturedTables(ctx, []source.Coverage{{Table: "kept"}}, nil),
		)
	})

	if got := n.Notices("shop"); len(got) != 1 || got[0].Table != "kept" {
		t.Errorf("got the notices %+v, want only that of the captured table", got)
	}
}

func TestLease_LogsOnlyWhatANewTableChanges(t *testing.T) {
	const tables, maxBytes = 1000, 1000

	n, _ := runNode(t, raftstate.Config{ID: "a", Dir: t.TempDir()})
	var logged atomic.Int64
	n.ObserveApply(func(a raftstate.Applied) { logged.Add(int64(len(a.Entry))) })

	var names []string
	for i := range tables + 1 {
		names = append(names, fmt.Sprint("public.table_", i))
	}
	save := func(ctx context.Context, l *raftstate.Lease, names []string) error {
		routes := map[string]string{}
		for _, name := range names {
			routes[name] = "all"
		}

		logged.Store(0)
		return errors.Join(
			l.SaveCapturedTables(ctx, slicesx.Map(names, func(name string) source.Coverage { return source.Coverage{Table: name} }), nil),
			l.SaveTopicOffsets(ctx, slicesx.Map(names, func(name string) sink.Topic { return sink.Topic{Name: name} })),
			l.SaveRoutes(ctx, routes),
			l.SaveQueryOnlyTables(ctx, names),
			l.SaveDefinitions(ctx, strings.Join(names, "\n")),
		)
	}

	holdLease(t, n, "shop", func(ctx context.Context, l *raftstate.Lease) error {
		return errors.Join(save(ctx, l, names[:tables]), save(ctx, l, names))
	})

	if got := logged.Load(); got > maxBytes {
		t.Errorf("got %d bytes in the Raft log, want at most %d", got, maxBytes)
	}
	if got := n.QueryOnlyTables("shop"); !slices.Equal(got, names) {
		t.Errorf("got %d entries, want those of all %d tables", len(got), len(names))
	}
}

func TestLease_ConcurrentWritesOfAListAllSucceed(t *testing.T) {
	n, _ := runNode(t, raftstate.Config{ID: "a", Dir: t.TempDir()})

	holdLease(t, n, "shop", func(ctx context.Context, l *raftstate.Lease) error {
		return errors.Join(slicesx.MapConcurrently(strings.Fields("a b c d e f g h"), func(table string) error {
			return l.SaveQueryOnlyTables(ctx, []string{table})
		})...)
	})

	if got := n.QueryOnlyTables("shop"); len(got) != 1 {
		t.Errorf("got %q, want the list of one write", got)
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
