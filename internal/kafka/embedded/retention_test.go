package embedded

import (
	"testing"
	"time"
)

func TestRetention_ChoosesWhichMessagesExpire(t *testing.T) {
	p := partition{"products", 0}

	// The topic grows by 100 messages a minute. read returns a group's committed offset at a
	// minute.
	for name, tt := range map[string]struct {
		read   func(minute int64) int64
		minute int64
		want   int64
	}{
		"nothing expires within the period":     {nil, 59, 0},
		"without a group, by time":              {nil, 90, 3000},
		"what a group has read is kept as well": {func(m int64) int64 { return 100 * m }, 90, 3000},
		"a slow group keeps its messages":       {func(m int64) int64 { return m }, 600, 600},
		"a group that has just stalled":         {func(m int64) int64 { return min(m, 100) }, 159, 100},
		"a stalled group loses its messages":    {func(m int64) int64 { return min(m, 100) }, 160, 10_000},
		"a backlog grows to a day of messages":  {func(m int64) int64 { return m }, 25 * 60, 6000},
	} {
		r := newRetention(time.Hour)
		start := time.Unix(0, 0)
		var got offsets
		for m := range tt.minute + 1 {
			committed := map[string]offsets{"other": {partition{"orders", 0}: m}}
			if tt.read != nil {
				committed["store"] = offsets{p: tt.read(m)}
			}
			got = r.computeDeletionCutoffs(start.Add(time.Duration(m)*time.Minute), offsets{p: 100 * m}, committed)
		}

		if got[p] != tt.want {
			t.Errorf("%s: got offset %d, want %d", name, got[p], tt.want)
		}
		if len(r.ends) > backlogLimitPeriods*60+1 {
			t.Errorf("%s: got %d samples, want at most %d", name, len(r.ends), backlogLimitPeriods*60+1)
		}
	}
}

// A backfill outruns a slow target by days. If its rows expired, the store would start another
// backfill, and never be complete.
func TestRetention_KeepsUnreadMessagesWhileSlowGroupAdvances(t *testing.T) {
	const rows, readPerMinute, changesPerMinute = 10_000_000, 3000, 100
	p := partition{"products", 0}
	r := newRetention(time.Hour)
	start := time.Unix(0, 0)

	var expired, end int64
	for m := range int64(72 * 60) {
		end = min(rows, m*60*20_000) + m*changesPerMinute
		read := min(end, m*readPerMinute)
		now := start.Add(time.Duration(m) * time.Minute)
		expired = r.computeDeletionCutoffs(now, offsets{p: end}, map[string]offsets{"store": {p: read}})[p]
		if expired > read {
			t.Fatalf("after %d minutes: got the offset %d, want at most the group's offset %d", m, expired, read)
		}
	}

	if kept := end - expired; kept != 60*changesPerMinute {
		t.Errorf("got %d messages after the group has caught up, want those of one hour", kept)
	}
}
