package status

import (
	"maps"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
)

func TestTableRates_CountRecentChangesButNoBackfills(t *testing.T) {
	history, now := tableHistory{}, time.Date(2026, 11, 21, 10, 0, 0, 0, time.UTC)
	shop := pipeline.Snapshot{Name: "shop", Changes: map[pipeline.TableOp]uint64{}}

	sample := func() map[string]float64 {
		now = now.Add(tableSampleEvery)
		return history.record([]pipeline.Snapshot{shop}, now)["shop"]
	}

	if got := sample(); got != nil {
		t.Errorf("got %v from one sample, want unknown rates", got)
	}

	shop.Changes[pipeline.TableOp{Table: "orders", Op: kafkasync.Created}] = 30
	shop.Changes[pipeline.TableOp{Table: "orders", Op: kafkasync.Updated}] = 20
	shop.Changes[pipeline.TableOp{Table: "brands", Op: kafkasync.Refreshed}] = 9000
	if got, want := sample(), map[string]float64{"orders": 5}; !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}

	sample()
	sample()
	if got := sample(); got == nil || len(got) > 0 {
		t.Errorf("got %v after 30 s without changes, want known rates, and no busy table", got)
	}

	shop.LagSeconds = -1
	if got := sample(); got != nil {
		t.Errorf("got %v on a follower, want unknown rates", got)
	}
}
