package roster

import (
	"slices"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/datapath/backfill"
	"github.com/kafkasync/kafkasync/sink/kafka"
)

const noCommit = -1

// offsets is a partition of the topic b.
type offsets struct{ start, committed, end int64 }

// indexerGroup returns the group indexer. It keeps up with the topic a, and has offsets for the topic b
// if there are partitions.
func indexerGroup(running bool, partitions ...offsets) kafka.Group {
	g := groupOf("indexer", fromEarliest, running)
	if len(partitions) == 0 {
		g.Topics = g.Topics[:1]
		return g
	}

	t := &g.Topics[1]
	t.Starts = map[int32]int64{}
	t.Committed = map[int32]int64{}
	t.Next = map[int32]int64{}
	t.Ends = map[int32]int64{}
	for i, p := range partitions {
		t.Starts[int32(i)] = p.start
		t.Next[int32(i)] = max(p.start, p.committed)
		t.Ends[int32(i)] = p.end
		t.Behind += max(0, p.end-t.Next[int32(i)])
		if p.committed != noCommit {
			t.Committed[int32(i)] = p.committed
			t.Done += p.committed
		}
	}
	return g
}

// resend finishes a rebuild of the topics that begins now.
func (f *fixture) resend(group string, topics ...string) {
	f.t.Helper()
	for _, topic := range topics {
		f.backfills = append(f.backfills, backfill.Backfill{
			Kind: backfill.Rebuild, Table: topic, For: group, State: backfill.Done, Began: time.Now(),
		})
	}
	f.poll(time.Minute, f.listed...)
}

func TestRoster_ReportsEachWayToLoseUnreadMessage(t *testing.T) {
	type polls = []kafka.Group
	well := offsets{0, 5, 5}
	leaderless := indexerGroup(false, offsets{0, 5, 0})
	leaderless.Topics[1].Outdated = true

	for _, c := range []struct {
		name  string
		polls polls
		want  api.LossCause
	}{
		{
			"one topic's offsets expire",
			polls{indexerGroup(true, offsets{0, 5, 9}), indexerGroup(true)},
			api.OffsetsGone,
		},
		{
			"one partition's offset expires",
			polls{indexerGroup(false, well, offsets{0, 5, 9}), indexerGroup(false, well, offsets{0, noCommit, 9})},
			api.OffsetsGone,
		},
		{
			"retention passes a stopped group",
			polls{indexerGroup(false, offsets{0, 5, 9}), indexerGroup(false, offsets{6, 5, 9})},
			api.MessagesDeleted,
		},
		{
			"retention has passed it before the first poll",
			polls{indexerGroup(false, offsets{6, 5, 9})},
			api.MessagesDeleted,
		},
		{
			"the client skips ahead between two polls",
			polls{indexerGroup(true, offsets{0, 5, 9}), indexerGroup(true, offsets{6, 9, 9})},
			api.MessagesDeleted,
		},
		{
			"retention passes a partition without a commit",
			polls{
				indexerGroup(false, well, offsets{0, noCommit, 3}),
				indexerGroup(false, well, offsets{4, noCommit, 9}),
			},
			api.MessagesDeleted,
		},
		{
			"retention passes a new partition",
			polls{
				indexerGroup(false, well), indexerGroup(false, well, offsets{0, noCommit, 3}),
				indexerGroup(false, well, offsets{1, noCommit, 3}),
			},
			api.MessagesDeleted,
		},
		{
			"a stopped group's partition is truncated",
			polls{indexerGroup(false, well), indexerGroup(false, offsets{0, 5, 3})},
			api.PartitionTruncated,
		},

		{
			"a running group's partition is truncated",
			polls{indexerGroup(true, well), indexerGroup(true, offsets{0, 5, 3})},
			"",
		},
		{
			"retention deletes what was read",
			polls{indexerGroup(false, offsets{0, 5, 9}), indexerGroup(false, offsets{5, 5, 9})},
			"",
		},
		{
			"retention deletes what preceded the group",
			polls{indexerGroup(true, well, offsets{0, noCommit, 3}), indexerGroup(true, well, offsets{3, noCommit, 3})},
			"",
		},
		{
			"an idle partition's offset expires",
			polls{indexerGroup(false, well, well), indexerGroup(false, well, offsets{0, noCommit, 5})},
			"",
		},
		{"the group is reset", polls{indexerGroup(false, offsets{2, 5, 9}), indexerGroup(false, offsets{2, 2, 9})}, ""},
		{"a partition has no leader", polls{indexerGroup(false, well), leaderless, indexerGroup(false, well)}, ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			withRoster(t, func(f *fixture) {
				for _, g := range c.polls {
					f.poll(time.Minute, g)
				}

				got := f.roster.Expired()
				switch {
				case c.want == "" && len(got) > 0:
					t.Errorf("got %+v, want no report", got)
				case c.want != "" &&
					(len(got) != 1 || got[0].Cause != c.want || !slices.Equal(got[0].Topics, []string{"b"})):
					t.Errorf("got %+v, want %s for the topic b", got, c.want)
				}
			})
		})
	}
}

func TestRoster_ReportsTopicUntilItIsReadAndResent(t *testing.T) {
	withRoster(t, func(f *fixture) {
		f.poll(time.Minute, indexerGroup(true, offsets{0, 5, 9}))
		f.changeLeader()
		f.poll(time.Minute, indexerGroup(true))
		f.resend("indexer", "a", "b")
		f.poll(time.Hour, indexerGroup(true))
		f.expectReport("indexer")

		f.poll(time.Minute, indexerGroup(true, offsets{9, 9, 9}))
		f.expectReport("indexer returned")

		f.resend("indexer", "b")
		f.expectReport("")
	})
}

func TestRoster_ReportsGroupThatIsLeftWithForeignTopics(t *testing.T) {
	withRoster(t, func(f *fixture) {
		f.poll(time.Minute, groupOf("indexer", fromEarliest, true))

		f.others.Missing = map[string]bool{"indexer": true}
		f.poll(time.Minute)
		f.expectReport("indexer")
	})
}

func TestRoster_IgnoresTopicThatIsNoLongerPublished(t *testing.T) {
	withRoster(t, func(f *fixture) {
		f.poll(time.Minute, groupOf("indexer", fromEarliest, true))

		delete(f.published, "b")
		f.poll(time.Minute, indexerGroup(true))
		f.expectReport("")
	})
}

func TestRoster_KeepsLossOfUnpublishedTopicUntilItsTableIsGone(t *testing.T) {
	withRoster(t, func(f *fixture) {
		f.poll(time.Minute, groupOf("indexer", fromEarliest, true))
		f.poll(time.Minute, indexerGroup(true))

		f.gone = map[string]bool{"b": true} // one of the topic's tables
		f.poll(time.Minute, indexerGroup(true))
		f.expectReport("indexer")

		f.gone = nil // the leader's config file lacks the rule
		delete(f.published, "b")
		f.poll(time.Minute, indexerGroup(true))
		f.expectReport("indexer")

		f.gone = map[string]bool{"b": true}
		f.poll(time.Minute, indexerGroup(true))
		f.expectReport("")
	})
}

func TestRoster_ForgetsDroppedTopicOfRunningGroup(t *testing.T) {
	withRoster(t, func(f *fixture) {
		f.poll(time.Minute, groupOf("indexer", fromEarliest, true))
		f.poll(time.Minute, indexerGroup(true))

		f.forgetIndexer()
		f.poll(time.Hour, indexerGroup(true))
		f.expectReport("")
	})
}

// librdkafka commits an offset only once the partition has delivered another message.
func TestRoster_ReportsDeletedMessagesOnce(t *testing.T) {
	withRoster(t, func(f *fixture) {
		stale := offsets{7, 5, 7}

		f.poll(time.Minute, indexerGroup(true, stale, stale)) // its members read only the topic a
		f.resend("indexer", "b")
		f.poll(time.Hour, indexerGroup(true, stale, stale))
		f.expectReport("indexer")

		f.poll(time.Minute, indexerGroup(true, stale, offsets{7, 8, 8}))
		f.resend("indexer", "b")
		f.changeLeader()
		f.poll(time.Hour, indexerGroup(true, stale, offsets{7, 8, 8}))
		f.expectReport("")

		f.changeLeader()
		f.poll(time.Minute, indexerGroup(true, offsets{8, 5, 8}, offsets{7, 8, 8}))
		f.expectReport("indexer")
	})
}

func TestRoster_NextLeaderFindsSkipOfGroupThatWasStopped(t *testing.T) {
	for start, want := range map[int64]string{5: "", 6: "indexer returned"} {
		withRoster(t, func(f *fixture) {
			f.poll(time.Minute, indexerGroup(false, offsets{0, 5, 9}))
			f.changeLeader()

			f.poll(time.Minute, indexerGroup(true, offsets{start, 20, 20}))
			f.expectReport(want)
		})
	}
}

func TestRoster_IgnoresResendThatPrecedesSkip(t *testing.T) {
	withRoster(t, func(f *fixture) {
		f.poll(time.Minute, indexerGroup(true, offsets{0, 5, 9}))
		f.resend("indexer", "b")

		f.poll(time.Minute, indexerGroup(true, offsets{6, 20, 20}))
		f.expectReport("indexer returned")
	})
}

func TestRoster_ReportsGroupThatStandsStillBeforeSweepInCompactedTopic(t *testing.T) {
	for name, tt := range map[string]struct {
		compacted, running bool
		sweptFor           string
		polled             time.Duration
		want               string
	}{
		"stopped":             {true, false, "", time.Minute, "indexer"},
		"blocked for long":    {true, true, "indexer", maxSweepWait + time.Minute, "indexer"},
		"blocked for a while": {true, true, "", maxSweepWait - time.Minute, ""},
		"another's sweep":     {true, false, "other", time.Hour, ""},
		"no compaction":       {false, false, "", time.Hour, ""},
	} {
		t.Run(name, func(t *testing.T) {
			withRoster(t, func(f *fixture) {
				f.compacted = tt.compacted
				f.poll(time.Minute, indexerGroup(true, offsets{0, 5, 5}))

				f.backfills = []backfill.Backfill{{Table: "b", For: tt.sweptFor, Kind: backfill.Rebuild, State: backfill.Done, Ended: time.Now()}}
				f.poll(tt.polled, indexerGroup(tt.running, offsets{0, 5, 9}))
				f.expectReport(tt.want)
			})
		})
	}
}

func TestRoster_IgnoresSweepThatWasRead(t *testing.T) {
	withRoster(t, func(f *fixture) {
		f.compacted = true
		f.backfills = []backfill.Backfill{{Table: "b", Kind: backfill.Summary, State: backfill.Done, Ended: time.Now()}}
		f.poll(time.Minute, indexerGroup(true, offsets{0, 5, 5}))

		f.poll(time.Hour, indexerGroup(false, offsets{0, 5, 9}))
		f.expectReport("")
	})
}

func TestRoster_KeepsPositionsOfUnansweredGroup(t *testing.T) {
	withRoster(t, func(f *fixture) {
		f.poll(time.Minute, indexerGroup(true, offsets{0, 5, 9}))

		f.others.Unanswered = []string{"indexer"}
		f.poll(time.Minute)

		f.others.Unanswered = nil
		f.poll(time.Minute, indexerGroup(true, offsets{6, 9, 9}))
		f.expectReport("indexer returned")
	})
}

func TestRoster_IgnoresLossesOfThrowawayGroup(t *testing.T) {
	withRoster(t, func(f *fixture) {
		g := indexerGroup(false, offsets{6, 5, 9})
		g.Name = "console-consumer-4711"

		f.poll(2*LastingAfter, g)
		f.expectReport("")
	})
}

func TestRoster_IsNotWrittenWhileGroupReads(t *testing.T) {
	withRoster(t, func(f *fixture) {
		for at := range int64(100) {
			f.poll(PollEvery, indexerGroup(true, offsets{at, at + 5, at + 9}))
		}

		if f.writes != 1 {
			t.Errorf("got %d writes, want 1", f.writes)
		}
	})
}
