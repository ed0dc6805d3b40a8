package slot

import (
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/source/faults"
)

func TestRetention_WarnsOfSizeAndGrowthWhileItIsMeasured(t *testing.T) {
	var r retention
	began := time.Now()
	limit := new(faults.SQLFix("ALTER SYSTEM SET max_slot_wal_keep_size = 51200;", ""))

	for _, step := range []struct {
		at        time.Duration
		megabytes int64
		want      string
	}{
		{0, 2000, "retains 2000 MB of WAL for the pipeline, and"},
		{10 * time.Second, 2090, "retains 2090 MB of WAL for the pipeline, and"},
		{time.Hour / 32, 2100, "retains 2100 MB of WAL for the pipeline, which grows by 3200 MB an hour"},
		{time.Hour / 16, 1500, "retains 1500 MB of WAL for the pipeline, and"},
	} {
		now := began.Add(step.at)
		r.record(sample{now, step.megabytes << 20}, limit)
		if got := r.warning(now); got == nil || !strings.Contains(got.What, step.want) {
			t.Errorf("after %v: got %v, want %q", step.at, got, step.want)
		}
	}

	if got := r.warning(began.Add(time.Hour)); got != nil {
		t.Errorf("long after the last look: got %v, want no warning", got)
	}
}
