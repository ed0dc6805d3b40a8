package status

import (
	"maps"
	"testing"
	"time"
)

func TestTableRates_CountRecentChanges(t *testing.T) {
	history := tableHistory{}
	now := time.Date(2026, 11, 21, 10, 0, 0, 0, time.UTC)
	changes := map[string]map[string]uint64{"shop": {"brands": 7}}

	sample := func() map[string]float64 {
		now = now.Add(tableSampleEvery)
		return history.record(changes, now)["shop"]
	}

	if got := sample(); got != nil {
		t.Errorf("got %v from one sample, want unknown rates", got)
	}

	changes["shop"] = map[string]uint64{"brands": 7, "orders": 50}
	if got, want := sample(), map[string]float64{"orders": 5}; !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}

	sample()
	sample()
	if got := sample(); got == nil || len(got) > 0 {
		t.Errorf("got %v after 30 s without changes, want known rates, and no busy table", got)
	}

	clear(changes)
	if got := sample(); got != nil {
		t.Errorf("got %v on a follower, want unknown rates", got)
	}
}
