package roster

import (
	"maps"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/datapath/backfill"
	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/sink/kafka"
	"github.com/kafkasync/kafkasync/source"
)

func (*fixture) RowCount(_, table string) source.RowCount {
	return source.RowCount{Rows: 7, Measured: table != "uncounted"}
}

func TestRoster_RebuildsAfterSkipOnceTheGroupRuns(t *testing.T) {
	withRebuilds(t, func(f *fixture) {
		f.poll(time.Minute, indexerGroup(true, offsets{0, 5, 900}))

		// The next leader has seen no earlier offsets.
		skipped := func(running bool) kafka.Group {
			return reporting(indexerGroup(running, offsets{0, 900, 900}), group.Report{SkippedTo: 900})
		}
		f.changeLeader()
		f.poll(time.Hour, skipped(false))
		f.expectRebuilds(0, "a problem")

		f.poll(time.Minute, skipped(true))
		f.expectRebuilds(1, "rebuilding")

		f.endBackfills(backfill.Done)
		f.poll(time.Minute, skipped(true))
		f.changeLeader()
		f.poll(time.Minute, skipped(true))
		f.expectRebuilds(1, "nothing")
	})
}

func TestRoster_RebuildsAgainAfterSkipOverRebuild(t *testing.T) {
	for _, earlier := range []backfill.State{backfill.Running, backfill.Done} {
		withRebuilds(t, func(f *fixture) {
			late := reporting(indexerGroup(true, offsets{50, 50, 900}), group.Report{NewAt: 50})
			f.poll(time.Minute, late)
			if earlier == backfill.Done {
				f.endBackfills(earlier)
			}
			f.poll(time.Minute, late)

			f.poll(time.Minute, reporting(indexerGroup(true, offsets{50, 900, 900}), group.Report{NewAt: 50, SkippedTo: 900}))
			f.expectRebuilds(2, "rebuilding")
		})
	}
}

func TestRoster_RebuildsAfterEachPartOfInterruptedSkip(t *testing.T) {
	withRebuilds(t, func(f *fixture) {
		done, waiting := offsets{0, 900, 900}, offsets{0, 5, 900}
		skipped := group.Report{SkippedTo: 900}

		f.poll(time.Minute, reporting(indexerGroup(true, done, waiting), skipped, group.Report{}))
		f.expectRebuilds(1, "rebuilding")

		f.poll(time.Minute, reporting(indexerGroup(true, done, done), skipped, skipped))
		f.expectRebuilds(2, "rebuilding")
	})
}

func TestSkippableBacklogs_OnlyWhereRebuildLosesNothing(t *testing.T) {
	sync := group.Report{Sync: true}
	other := func(name string) func(*fixture) {
		return func(f *fixture) { f.moreTables = []table{{name: name, plainTopic: true}} }
	}

	for name, tt := range map[string]struct {
		reports []group.Report
		prepare func(*fixture)
		want    int64 // 0: not skippable
	}{
		"a Sync":                 {reports: []group.Report{sync, sync}, want: 7},
		"two tables":             {reports: []group.Report{sync, sync}, prepare: other("c"), want: 14},
		"an OnChange":            {reports: []group.Report{{OnChange: true}, {OnChange: true}}},
		"a handler of its own":   {reports: []group.Report{{}, {}}},
		"half a deployment":      {reports: []group.Report{sync, {}}},
		"another client as well": {reports: []group.Report{sync}},
		"another client":         {},
		"KeepStale":              {reports: []group.Report{sync, {Sync: true, IgnoresSweeps: true}}},
		"backfill: gaps":         {reports: []group.Report{sync, sync}, prepare: func(f *fixture) { f.rebuildsAll = false }},
		"a compacted topic":      {reports: []group.Report{sync, sync}, prepare: func(f *fixture) { f.compacted = true }},
		"an unknown size":        {reports: []group.Report{sync, sync}, prepare: other("uncounted")},
		"a forgotten group":      {reports: []group.Report{sync, sync}, prepare: (*fixture).forgetIndexer},
		"an unremembered group":  {reports: []group.Report{sync, sync}, prepare: func(f *fixture) { f.stored = "" }},
	} {
		withRebuilds(t, func(f *fixture) {
			g := reporting(indexerGroup(true, offsets{0, 5, 900}, offsets{0, 5, 900}), tt.reports...)
			f.poll(PollEvery, g)
			if tt.prepare != nil {
				tt.prepare(f)
			}

			want := map[GroupTopic]int64{}
			if tt.want > 0 {
				want[GroupTopic{"indexer", "b"}] = tt.want
			}
			if got := f.roster.SkippableBacklogs([]kafka.Group{g}); !maps.Equal(got, want) {
				t.Errorf("%s: got %v, want %v", name, got, want)
			}
		})
	}
}
