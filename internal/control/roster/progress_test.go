package roster

import (
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/sink/kafka"
)

// A partition that is ahead must not make up for another one that is behind.
func TestProgress_FollowsSlowestGroupInEveryPartition(t *testing.T) {
	start := time.Date(2026, 11, 21, 10, 0, 0, 0, time.UTC)
	at := func(minute int) time.Time { return start.Add(time.Duration(minute) * time.Minute) }

	var known Progress
	for minute, tt := range []struct {
		end, fast, slow int64 // offsets in partition 0; in partition 1, all are at the end
		read            time.Time
	}{
		{100, 100, 50, time.Time{}},
		{200, 200, 99, time.Time{}},
		{300, 250, 100, at(0)},
		{400, 400, 299, at(0)},
		{400, 400, 300, at(2)},
	} {
		var groups []kafka.Group
		for _, next := range []int64{tt.fast, tt.slow} {
			groups = append(groups, kafka.Group{
				Topics: []kafka.GroupTopic{{
					Topic: "a", Next: map[int32]int64{0: next, 1: 9000}, Ends: map[int32]int64{0: tt.end, 1: 9000},
				}},
			})
		}

		known = known.Update(groups, at(minute))
		if !known["a"].Read.Equal(tt.read) {
			t.Errorf("minute %d: got everything read up to %s, want %s", minute, known["a"].Read, tt.read)
		}
	}
}
