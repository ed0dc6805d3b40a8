package binlog

import (
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/gtid"
)

func pollAt(second int64, sequence uint64) (at time.Time, end gtid.MariaPosition) {
	end.Add(gtid.MariaID{Server: 1, Sequence: sequence})
	return time.Unix(second, 0), end
}

func TestCommitTimes_DateTransactionByLastPollWithoutIt(t *testing.T) {
	var c CommitTimes
	c.Record(pollAt(100, 5))
	c.Record(pollAt(101, 5))
	c.Record(pollAt(102, 7))
	c.Record(pollAt(103, 8))

	for _, tt := range []struct {
		sequence     uint64
		logged, want int64
	}{
		{5, 10, 10}, // older than the first poll
		{6, 10, 101},
		{7, 102, 102},
		{8, 10, 102},
		{9, 10, 103},
	} {
		if got := c.Estimate(gtid.MariaID{Server: 1, Sequence: tt.sequence}, time.Unix(tt.logged, 0)).Unix(); got != tt.want {
			t.Errorf("transaction %d: got %d, want %d", tt.sequence, got, tt.want)
		}
	}
}

func TestCommitTimes_StayBoundedAndNeverLate(t *testing.T) {
	const polls = 10 * maxSightings

	var c CommitTimes
	for i := range int64(polls) {
		c.Record(pollAt(i, uint64(i))) // transaction i commits just before second i
	}
	if len(c.ahead) > maxSightings {
		t.Errorf("got %d sightings, want at most %d", len(c.ahead), maxSightings)
	}

	for i := int64(1); i <= polls; i++ {
		if got := c.Estimate(gtid.MariaID{Server: 1, Sequence: uint64(i)}, time.Time{}).Unix(); got >= i || got < 0 {
			t.Fatalf("transaction %d: got the second %d, want an earlier poll", i, got)
		}
	}
}
