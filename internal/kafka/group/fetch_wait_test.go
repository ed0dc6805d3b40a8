package group

import (
	"slices"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
)

func TestFetchWaitTuner_CombinesModeAndReadVolume(t *testing.T) {
	const short = 20 * time.Millisecond
	backlog := rdkafka.FetchSettings{Wait: short, Backoff: short, MinBytes: 1, Queue: 50}

	tests := []struct {
		name   string
		mode   FetchMode
		read   int64
		tiered bool
		want   rdkafka.FetchSettings
	}{
		{"busy", FetchAdaptive, MinFetchBytes, false, backlog},
		{
			"idle", FetchAdaptive, 0, false,
			rdkafka.FetchSettings{Wait: idleWait, Backoff: idleBackoff, MinBytes: 1, Queue: 50},
		},
		{
			"busy and collected", FetchCollected, MinFetchBytes, false,
			rdkafka.FetchSettings{Wait: collectWait, Backoff: short, MinBytes: collectBytes, Queue: 1},
		},
		{
			"idle and collected", FetchCollected, 0, false,
			rdkafka.FetchSettings{Wait: idleWait, Backoff: idleBackoff, MinBytes: collectBytes, Queue: 1},
		},
		{"idle but urgent", FetchUrgent, 0, false, backlog},
		{
			"idle but prompt", FetchPrompt, 0, false,
			rdkafka.FetchSettings{Wait: short, Backoff: short, MinBytes: 1, Queue: 1},
		},
		{
			"tiered storage", FetchCollected, 0, true,
			rdkafka.FetchSettings{Wait: tieredStorageFetchWait, Backoff: short, MinBytes: 1, Queue: 50},
		},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			tuner := newFetchWaitTuner(backlog, false)
			now := tuner.periodStart.Add(quietAfter)
			tuner.mode = tt.mode
			tuner.bytesRead.Store(tt.read)
			if tt.tiered {
				tuner.tieredStorageUntil.Store(now.Add(time.Minute).UnixNano())
			}

			tuner.observe(now)
			if got := tuner.settings(now); got != tt.want {
				t.Errorf("got %+v, want %+v", got, tt.want)
			}
		})
	}
}

func TestFetchWaitTuner_DormantClientFetchesSeldomUntilItReads(t *testing.T) {
	for mayBeDormant, want := range map[bool]int{false: 120, true: 30} {
		tuner := newFetchWaitTuner(rdkafka.FetchSettings{Wait: 50 * time.Millisecond}, false)
		tuner.mayBeDormant = mayBeDormant
		now := tuner.periodStart

		countFetches := func(d time.Duration) (n int) {
			for end := now.Add(d); now.Before(end); n++ {
				tuner.observe(now)
				now = now.Add(tuner.settings(now).Wait)
			}
			return n
		}

		countFetches(dormantAfter)
		if got := countFetches(time.Minute); got != want {
			t.Errorf("may be dormant = %t: got %d fetches in a minute, want %d", mayBeDormant, got, want)
		}

		wakes := tuner.recordRead(10, 1)
		if got := countFetches(10 * time.Second); got != 20 || wakes != mayBeDormant {
			t.Errorf("may be dormant = %t: got %d fetches after a record and wake = %t, want 20", mayBeDormant, got, wakes)
		}
	}
}

func TestLendQueueRoom_SharesWhatIsUnused(t *testing.T) {
	const limit, partitions = 50, 360

	tests := []struct {
		name    string
		lengths []int
		want    int
	}{
		{"one backlog", []int{200, 3, 0}, limit + maxLentRecords},
		{"sixty backlogs", slices.Repeat([]int{100}, 60), limit + 200},
		{"no room left", slices.Repeat([]int{200}, 120), limit},
	}
	for _, tt := range tests {
		if got := lendQueueRoom(limit, partitions, tt.lengths); got != tt.want {
			t.Errorf("%s: got the limit %d, want %d", tt.name, got, tt.want)
		}
	}
}
