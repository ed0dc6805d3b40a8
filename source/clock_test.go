package source

import (
	"testing"
	"time"
)

func TestClock_FollowsOffsetButNotLatency(t *testing.T) {
	const ms, s = time.Millisecond, time.Second
	var c Clock
	for _, step := range []struct {
		name                      string
		offset, there, back, want time.Duration
	}{
		{"synchronized clocks", 20 * ms, ms, ms, 0},
		{"a slow request", 0, 4 * s, ms, 0},
		{"a slow response", 0, ms, 4 * s, 0},
		{"the clock is set back", -5 * s, ms, ms, -5 * s},
		{"a request slower than the offset", -5 * s, 9 * s, ms, -5 * s},
		{"the clock is set ahead", 90 * s, 20 * ms, 20 * ms, 90 * s},
		{"the clock is corrected", 0, ms, ms, 0},
	} {
		asked := time.Unix(1_700_000_000, 0)
		c.Observe(asked, asked.Add(step.there+step.offset), asked.Add(step.there+step.back))
		if got := c.Offset(); got != step.want {
			t.Errorf("%s: got %v, want %v", step.name, got, step.want)
		}
	}
}
