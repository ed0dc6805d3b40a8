package api_test

import (
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
)

func TestBackfill_EstimatesOnlyWhatItKnows(t *testing.T) {
	for name, tt := range map[string]struct {
		edit     func(*api.Backfill)
		progress string
		left     time.Duration
	}{
		"working":             {func(*api.Backfill) {}, "100 of about 1,000 rows", 18 * time.Second},
		"not measured":        {func(b *api.Backfill) { b.RowsPerSecond = 0 }, "100 of about 1,000 rows", 0},
		"paused":              {func(b *api.Backfill) { b.State = "paused" }, "100 of about 1,000 rows", 0},
		"its pipeline paused": {func(b *api.Backfill) { b.AwaitsPipeline = true }, "100 of about 1,000 rows", 0},
		"with a condition":    {func(b *api.Backfill) { b.Where = "id <= 100" }, "100 rows", 0},
	} {
		b := api.Backfill{State: "running", Rows: 100, Total: 1000, RowsPerSecond: 50}
		tt.edit(&b)

		if b.Progress() != tt.progress || b.TimeLeft() != tt.left {
			t.Errorf("%s: got %q and %v, want %q and %v", name, b.Progress(), b.TimeLeft(), tt.progress, tt.left)
		}
	}
}
