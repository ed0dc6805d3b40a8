package roster

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/datapath/backfill"
	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/sink/kafka"
)

func (f *fixture) tablesOf(topic string) []table {
	tables := []table{{name: topic, plainTopic: !f.compacted}}
	if topic == "b" {
		tables = append(tables, f.moreTables...)
	}

	for i := range tables {
		tables[i].automatic = f.rebuildsAll
	}
	return tables
}

func (f *fixture) backfillsWhere(matches func(*backfill.Backfill) bool) (found []*backfill.Backfill) {
	for i := range f.backfills {
		if b := &f.backfills[i]; b.Kind.Sweeps() && matches(b) {
			found = append(found, b)
		}
	}
	return found
}

func (f *fixture) rebuildsOf(name string, of table) []*backfill.Backfill {
	return f.backfillsWhere(func(b *backfill.Backfill) bool { return b.For == name && b.Table == of.name })
}

func (f *fixture) compactedSweeps(topic string) []*backfill.Backfill {
	return f.backfillsWhere(func(b *backfill.Backfill) bool { return f.compacted && b.Table == topic && b.State == backfill.Done })
}

func (f *fixture) rebuild(_ context.Context, name string, tables []table) error {
	if f.rebuildErr != nil {
		return f.rebuildErr
	}

	for _, of := range tables {
		f.rebuilt = append(f.rebuilt, of.name)
		f.backfills = append(f.backfills, backfill.Backfill{Kind: backfill.AutoRebuild, Table: of.name, For: name, State: backfill.Running, Began: time.Now()})
	}
	return nil
}

func withRebuilds(t *testing.T, test func(f *fixture)) {
	t.Helper()
	withRoster(t, func(f *fixture) {
		f.rebuildsAll = true
		test(f)
	})
}

func (f *fixture) endBackfills(state backfill.State) {
	for i := range f.backfills {
		f.backfills[i].State = state
		f.backfills[i].Ended = time.Now()
	}
}

// expectRebuilds checks how often the topic b was rebuilt, and what is reported now.
func (f *fixture) expectRebuilds(times int, want string) {
	f.t.Helper()

	got := "nothing"
	for _, c := range f.roster.Expired() {
		switch {
		case c.Rebuilding:
			got = "rebuilding"
		case c.RebuildFailed:
			got = "failed"
		default:
			got = "a problem"
		}
	}

	if got != want || !slices.Equal(f.rebuilt, slices.Repeat([]string{"b"}, times)) {
		f.t.Fatalf("got rebuilds of %q and %s, want %d of b and %s", f.rebuilt, got, times, want)
	}
}

// reporting returns the group with reports for the partitions of the topic b.
func reporting(g kafka.Group, reports ...group.Report) kafka.Group {
	g.Topics[1].Reports = map[int32]group.Report{}
	for i, report := range reports {
		g.Topics[1].Reports[int32(i)] = report
	}
	return g
}

func TestRoster_RebuildsNewGroupOnce(t *testing.T) {
	withRebuilds(t, func(f *fixture) {
		started := offsets{50, 50, 50}
		f.poll(PollEvery, reporting(indexerGroup(true, started, offsets{50, noCommit, 50}), group.Report{NewAt: 50}))
		f.expectRebuilds(1, "rebuilding")

		// A second process reports its partition late.
		both := reporting(indexerGroup(true, started, started), group.Report{NewAt: 50}, group.Report{NewAt: 50})
		f.changeLeader()
		f.poll(10*time.Minute, both)
		f.expectRebuilds(1, "rebuilding")

		f.endBackfills(backfill.Done)
		f.poll(time.Minute, both)
		f.changeLeader()
		f.poll(10*time.Minute, both)
		f.expectRebuilds(1, "nothing")
	})
}

func TestRoster_LeavesNewGroupAloneWithoutInitialSnapshots(t *testing.T) {
	withRoster(t, func(f *fixture) {
		f.poll(time.Minute, reporting(indexerGroup(true, offsets{50, 50, 50}), group.Report{NewAt: 50}))
		f.expectRebuilds(0, "nothing")

		f.poll(time.Minute, indexerGroup(true, offsets{60, 60, 60}))
		f.expectRebuilds(0, "a problem")
	})
}

func TestRoster_RebuildsAnyClientOnceItRuns(t *testing.T) {
	for name, returned := range map[string]offsets{"it has moved on": {6, 9, 9}, "it commits nothing": {6, 5, 9}} {
		t.Run(name, func(t *testing.T) {
			withRebuilds(t, func(f *fixture) {
				f.poll(10*time.Minute, indexerGroup(false, offsets{6, 5, 9}))
				f.expectRebuilds(0, "a problem")

				f.poll(2*PollEvery, indexerGroup(true, returned))
				f.expectRebuilds(1, "rebuilding")

				f.endBackfills(backfill.Done)
				f.poll(time.Minute, indexerGroup(true, offsets{6, 20, 20}))
				f.expectRebuilds(1, "nothing")
			})
		})
	}
}

func TestRoster_RebuildsAfterLossThatOnlyTheGroupHasSeen(t *testing.T) {
	withRebuilds(t, func(f *fixture) {
		f.poll(time.Minute, indexerGroup(true, offsets{0, 5, 9}))
		f.changeLeader()
		f.poll(time.Minute, reporting(indexerGroup(true, offsets{6, 9, 9}), group.Report{LostTo: 6}))
		f.expectRebuilds(1, "rebuilding")
	})
}

func TestRoster_RebuildsAgainOnlyIfLastRebuildWasRead(t *testing.T) {
	for name, tt := range map[string]struct {
		state    backfill.State
		position offsets
		rebuilds int
		want     string
	}{
		"a loss while it is sent":  {backfill.Running, offsets{6, 9, 100}, 1, "failed"},
		"a loss before it is read": {backfill.Done, offsets{6, 9, 100}, 1, "failed"},
		"a loss after it was read": {backfill.Done, offsets{6, 100, 100}, 2, "rebuilding"},
	} {
		t.Run(name, func(t *testing.T) {
			withRebuilds(t, func(f *fixture) {
				f.poll(time.Minute, indexerGroup(true, offsets{0, 5, 9}))
				f.poll(time.Minute, indexerGroup(true, offsets{6, 9, 9}))

				f.endBackfills(tt.state)
				f.poll(10*time.Minute, indexerGroup(true, tt.position))
				f.poll(10*time.Minute, indexerGroup(true, offsets{150, 200, 200}))
				f.expectRebuilds(tt.rebuilds, tt.want)

				f.endBackfills(backfill.Done)
				f.resend("indexer", "b")
				f.expectRebuilds(tt.rebuilds, "nothing")
			})
		})
	}
}

func TestRoster_ReportsCanceledRebuild(t *testing.T) {
	withRebuilds(t, func(f *fixture) {
		started := reporting(indexerGroup(true, offsets{50, 50, 50}), group.Report{NewAt: 50})
		f.poll(time.Minute, started)

		f.endBackfills(backfill.Canceled)
		f.poll(10*time.Minute, started)
		f.expectRebuilds(1, "failed")
	})
}

func TestRoster_NextLeaderStartsRebuildThatIsDue(t *testing.T) {
	withRebuilds(t, func(f *fixture) {
		f.listed = []kafka.Group{reporting(indexerGroup(true, offsets{50, 50, 50}), group.Report{NewAt: 50})}
		f.rebuildErr = errors.New("not the leader")

		_, err := f.roster.Update(f.t.Context(), &Poll{GroupListing: f.list(), Published: f.published})
		if !errors.Is(err, f.rebuildErr) {
			f.t.Fatalf("got %v, want %v", err, f.rebuildErr)
		}

		f.rebuildErr = nil
		f.changeLeader()
		f.poll(time.Minute, f.listed...)
		f.expectRebuilds(1, "rebuilding")
	})
}

func TestRoster_ForgetDeclinesRebuild(t *testing.T) {
	withRebuilds(t, func(f *fixture) {
		f.poll(time.Minute, indexerGroup(false, offsets{6, 5, 9}))
		f.forgetIndexer()
		f.poll(10*time.Minute, f.listed...)

		f.poll(PollEvery, indexerGroup(true, offsets{6, 5, 9}))
		f.poll(10*time.Minute, reporting(indexerGroup(true, offsets{6, 9, 9}), group.Report{LostTo: 6}))
		f.expectRebuilds(0, "nothing")
	})
}

func TestRoster_NeedsNoRebuildWithOffsetsInDatabase(t *testing.T) {
	withRebuilds(t, func(f *fixture) {
		f.poll(time.Minute, indexerGroup(true, offsets{0, 5, 9}))
		f.poll(PollEvery, indexerGroup(true))
		f.expectRebuilds(0, "a problem")

		f.poll(10*time.Minute, reporting(indexerGroup(true, offsets{0, 9, 9}), group.Report{OwnOffsets: true}))
		f.expectRebuilds(0, "nothing")
	})
}

func TestRoster_CompletesRebuildWhoseRecordsAreGone(t *testing.T) {
	withRebuilds(t, func(f *fixture) {
		f.poll(time.Minute, reporting(indexerGroup(true, offsets{50, 50, 50}), group.Report{NewAt: 50}))

		f.changeLeader()
		f.backfills = nil
		f.poll(10*time.Minute, f.listed...)
		f.expectRebuilds(1, "nothing")
	})
}

func TestRoster_CompletesOperatorsRebuildWithDroppedTables(t *testing.T) {
	withRoster(t, func(f *fixture) {
		f.moreTables = []table{{name: "c"}, {name: "d", dropped: true}}
		f.poll(time.Minute, indexerGroup(true, offsets{0, 5, 9}))
		f.poll(time.Minute, indexerGroup(true, offsets{6, 9, 9}))

		f.resend("indexer", "b")
		f.expectRebuilds(0, "a problem")

		f.resend("indexer", "c")
		f.expectReport("indexer returned")
		if want := []string{"d"}; !slices.Equal(f.rebuilt, want) {
			t.Errorf("got backfills of %q, want %q", f.rebuilt, want)
		}

		f.endBackfills(backfill.Done)
		f.poll(time.Minute, f.listed...)
		f.expectReport("")
	})
}

func TestRoster_RebuildsOnChangeOnlyForLossThatItCannotSee(t *testing.T) {
	onChange := func(running bool, at offsets) kafka.Group {
		return reporting(indexerGroup(running, at), group.Report{OnChange: true})
	}

	withRebuilds(t, func(f *fixture) {
		f.poll(PollEvery, onChange(false, offsets{0, 5, 9}))
		f.poll(PollEvery, onChange(false, offsets{6, 5, 9}))
		f.expectRebuilds(0, "a problem")

		for range 3 {
			f.poll(PollEvery, onChange(true, offsets{6, 9, 9}))
		}
		f.expectRebuilds(0, "nothing")

		f.poll(PollEvery, onChange(false, offsets{6, 9, 7}))
		f.poll(PollEvery, onChange(true, offsets{6, 9, 12}))
		f.expectRebuilds(1, "rebuilding")
	})
}
