package delayer

import (
	"math"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/kafka/group"
)

func TestCommitMeta_RoundTrips(t *testing.T) {
	tests := []struct {
		commitMeta commitMeta
		text       string
	}{
		{
			commitMeta{id: "cY8Uxk", end: 7, resumeTimestamp: 1_700_000_000_000, next: 1_700_000_300_000},
			"1 cY8Uxk 7 1700000000000 1700000300000",
		},
		{commitMeta{end: 7}, "1 - 7 0 0"},
		{commitMeta{id: "cY8Uxk", end: 7, truncated: true}, "1 cY8Uxk -8 0 0"},
		{commitMeta{id: "cY8Uxk", truncated: true}, "1 cY8Uxk -1 0 0"},
		{commitMeta{id: "-Y8Uxk", end: 7}, "1 -Y8Uxk 7 0 0"},
		{commitMeta{id: "cY8Uxk", end: 7, delayRemoved: true}, "1 cY8Uxk 7 0 0 1"},
		{commitMeta{}, "1 - 0 0 0"},
		{
			commitMeta{id: "x", end: math.MaxInt64, resumeTimestamp: math.MinInt64, next: math.MaxInt64},
			"1 x 9223372036854775807 -9223372036854775808 9223372036854775807",
		},
	}

	for _, tt := range tests {
		if got := tt.commitMeta.String(); got != tt.text {
			t.Errorf("got the text %q, want %q", got, tt.text)
		}
		if got, ok := parseCommitMeta(tt.text); got != tt.commitMeta || !ok {
			t.Errorf("got %+v, %t from %q, want %+v", got, ok, tt.text, tt.commitMeta)
		}
	}
}

func TestParseCommitMetadata_RejectsMalformedText(t *testing.T) {
	for _, text := range []string{
		"", "x", "1", "2 id 1 2 3", "1 id 1 2", "1 id one 2 3", "1 id 99999999999999999999 2 3",
		"1 id 1 2 3 4 5", "\x00",
	} {
		if got, ok := parseCommitMeta(text); ok || got != (commitMeta{}) {
			t.Errorf("got %+v from %q, want nothing", got, text)
		}
	}
}

func FuzzParseCommitMeta(f *testing.F) {
	f.Add("1 id 1 2 3")
	f.Fuzz(func(t *testing.T, text string) {
		n, ok := parseCommitMeta(text)
		if again, ok2 := parseCommitMeta(n.String()); ok && (again != n || !ok2) {
			t.Errorf("got %+v, %t again from %q, want %+v", again, ok2, n, n)
		}
	})
}

func TestChooseStartOffset_FallsBackIfCommittedOffsetIsMissingOrInvalid(t *testing.T) {
	at := time.UnixMilli(1_700_000_000_000)
	noted := commitMeta{id: "a", end: 90, resumeTimestamp: at.UnixMilli()}.String()
	anonymous := commitMeta{end: 90, resumeTimestamp: at.UnixMilli()}.String() // by brokers without topic ids
	released := commitMeta{id: "a", end: 50, delayRemoved: true}.String()
	pair := &kafkasync.Pair{ID: "a", Ends: []int64{20, 30}}
	again := &kafkasync.Pair{ID: "a", Ends: []int64{80}}
	old := &kafkasync.Pair{Ends: []int64{20}}

	tests := []struct {
		name      string
		partition group.Partition
		pair      *kafkasync.Pair
		want      startPoint
	}{
		{
			"the group has committed",
			group.Partition{ID: "a", End: 100, Committed: 50, Note: noted},
			pair,
			startPoint{offset: 50},
		},
		{"everything", group.Partition{ID: "a", End: 100, Committed: 100, Note: noted}, pair, startPoint{offset: 100}},
		{"without a note", group.Partition{ID: "a", End: 100, Committed: 50}, pair, startPoint{offset: 50}},
		{
			"and the pair has left",
			group.Partition{ID: "a", End: 100, Committed: 50, Note: noted},
			nil,
			startPoint{offset: 50},
		},
		{
			"the pair is known again after its release",
			group.Partition{ID: "a", Begin: 70, End: 100, Committed: 50, Note: released},
			again,
			startPoint{offset: 80},
		},
		{
			"a node that has not heard of the release",
			group.Partition{ID: "a", End: 100, Committed: 50, Note: released},
			pair,
			startPoint{offset: 50},
		},
		{
			"the pair is new in a recreated cluster",
			group.Partition{ID: "a", End: 100, Committed: 50, Note: noted},
			again,
			startPoint{offset: 50},
		},
		{
			"records were deleted",
			group.Partition{ID: "a", Begin: 70, End: 100, Committed: 50, Note: noted},
			pair,
			startPoint{offset: 70, lost: 20, cause: deleted},
		},
		{
			"all records were deleted",
			group.Partition{ID: "a", Begin: 100, End: 100, Committed: 50, Note: noted},
			pair,
			startPoint{offset: 100, lost: 50, cause: deleted},
		},
		{
			"another topic of the name",
			group.Partition{ID: "b", End: 100, Committed: 50, Note: noted},
			pair,
			startPoint{lost: 40, cause: recreated},
		},
		{
			"another topic of the name, and all was done",
			group.Partition{ID: "b", End: 100, Committed: 95, Note: noted},
			pair,
			startPoint{cause: recreated},
		},
		{
			"another topic, whose first records are gone",
			group.Partition{ID: "b", Begin: 7, End: 8, Committed: 50, Note: noted},
			pair,
			startPoint{offset: 7, lost: 40, cause: recreated},
		},
		{"old brokers", group.Partition{End: 100, Committed: 50, Note: anonymous}, old, startPoint{offset: 50}},
		{
			"brokers that were old at the last commit",
			group.Partition{ID: "a", End: 100, Committed: 50, Note: anonymous},
			old,
			startPoint{offset: 50},
		},
		{
			"brokers that are old again",
			group.Partition{End: 100, Committed: 50, Note: noted},
			pair,
			startPoint{offset: 50},
		},
		{
			"the log is truncated",
			group.Partition{ID: "a", Begin: 10, End: 40, Committed: 50, Note: noted},
			pair,
			startPoint{offset: 10, since: at, cause: logTruncated},
		},
		{
			"the log is truncated, without a note",
			group.Partition{ID: "a", Begin: 10, End: 40, Committed: 50},
			pair,
			startPoint{offset: 10, cause: logTruncated},
		},

		{"the pair is new", group.Partition{ID: "a", End: 20, Committed: -1}, pair, startPoint{offset: 20}},
		{
			"the pair is new, and messages came",
			group.Partition{ID: "a", End: 25, Committed: -1},
			pair,
			startPoint{offset: 20, cause: expired},
		},
		{
			"each partition has its own end",
			group.Partition{ID: "a", Number: 1, End: 30, Committed: -1},
			pair,
			startPoint{offset: 30},
		},
		{
			"a partition that came later",
			group.Partition{ID: "a", Number: 2, End: 25, Committed: -1},
			pair,
			startPoint{cause: expired},
		},
		{
			"and has lost records",
			group.Partition{ID: "a", Number: 2, Begin: 3, End: 25, Committed: -1},
			pair,
			startPoint{offset: 3, lost: 3, cause: deleted},
		},
		{"a pair of old brokers", group.Partition{End: 25, Committed: -1}, old, startPoint{offset: 20, cause: expired}},
		{
			"a pair that old brokers gave",
			group.Partition{ID: "a", Begin: 2, End: 25, Committed: -1},
			old,
			startPoint{offset: 2},
		},
		{
			"a pair that is not known any more",
			group.Partition{ID: "a", Begin: 5, End: 25, Committed: -1},
			nil,
			startPoint{offset: 5},
		},
		{
			"another topic than the pair's",
			group.Partition{ID: "b", Begin: 5, End: 25, Committed: -1},
			pair,
			startPoint{offset: 5, cause: recreated},
		},
		{
			"records were deleted since the pair became known",
			group.Partition{ID: "a", Begin: 24, End: 25, Committed: -1},
			pair,
			startPoint{offset: 24, lost: 4, cause: deleted},
		},
		{
			"a log that ends before the pair began",
			group.Partition{ID: "a", Begin: 1, End: 10, Committed: -1},
			pair,
			startPoint{offset: 1},
		},
	}

	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			if got := chooseStartOffset(tt.partition, tt.pair, false); got != tt.want {
				t.Errorf("got %+v, want %+v", got, tt.want)
			}
		})
	}
}

func TestStartPoint_SeeksByTimeIfOffsetIsInvalid(t *testing.T) {
	tests := []struct {
		name   string
		start  startPoint
		at     int64
		offset int64
		cause  resetCause
	}{
		{"a truncated log resumes at the timestamp", startPoint{offset: 10, cause: logTruncated}, 30, 30, logTruncated},
		{"but not before its beginning", startPoint{offset: 10, cause: logTruncated}, 5, 10, logTruncated},
		{"nothing has waited for long", startPoint{offset: 10, cause: expired}, 10, 10, resumed},
		{"something has waited for long", startPoint{offset: 10, cause: expired}, 11, 10, expired},
	}

	for _, tt := range tests {
		tt.start.setOffsetFromTime(tt.at)
		if tt.start.offset != tt.offset || tt.start.cause != tt.cause {
			t.Errorf("%s: got %d and %d, want %d and %d", tt.name, tt.start.offset, tt.start.cause, tt.offset, tt.cause)
		}
	}
}

// One round trip for each partition would take 12 s.
func TestRun_FirstStartWithManyPartitionsIsOnTime(t *testing.T) {
	const delay = 2 * time.Second
	simulate(t, func(t *testing.T, w *simulation) {
		w.Trip = 10 * time.Millisecond
		w.topic("products", 1200, delay)
		w.send("products", 1, 5000, delay)

		r := w.node(nil).run(delay)
		w.sleep(delay + time.Second)
		r.stop()

		w.audit().assertFlawless(t)
	})
}
