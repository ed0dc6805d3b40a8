package embedded

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestBatchCount_StaysBoundedWhileNothingIsDeleted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newBatchCount()
		began := time.Now()
		partitions := make([]kmsg.ProduceRequestTopicPartition, 16)
		request := &kmsg.ProduceRequest{Topics: []kmsg.ProduceRequestTopic{{Partitions: partitions}}}

		for _, tt := range []struct {
			after time.Duration
			limit int
		}{{time.Hour, 660_000}, {24 * time.Hour, 1_430_000}} {
			for time.Since(began) < tt.after && c.total <= tt.limit {
				<-time.After(time.Millisecond + c.add(request))
			}
			if c.total > tt.limit || c.total < tt.limit*9/10 {
				t.Fatalf("got %d batches after %s, want nearly %d", c.total, time.Since(began), tt.limit)
			}
		}
	})
}

func TestBroker_CountsBatchesUntilTheyExpire(t *testing.T) {
	b := open(t, t.TempDir())
	r := newRetention(time.Hour)
	now := time.Now()

	for i, want := range []int{1, 2, 2, 2} {
		produce(t, b)
		err := b.deleteExpired(t.Context(), r, now.Add(time.Duration(i)*30*time.Minute))
		if err != nil || b.batches.total != want {
			t.Errorf("step %d: got %d batches and %v, want %d", i, b.batches.total, err, want)
		}
	}
}

func TestRetention_DeletesEarlyOnlyWhatAllGroupsHaveRead(t *testing.T) {
	p, sibling := partition{"products", 0}, partition{"products", 1}
	for name, tt := range map[string]struct {
		committed map[string]offsets
		want      int64
	}{
		"no group":              {map[string]offsets{"other": {partition{"orders", 0}: 9}}, 0},
		"ten minutes stay":      {map[string]offsets{"a": {p: 3000}}, 2000},
		"a paused store":        {map[string]offsets{"a": {p: 3000}, "b": {p: 7}}, 7},
		"a partition not begun": {map[string]offsets{"a": {p: 3000}, "b": {sibling: 7}}, 0},
	} {
		r := newRetention(time.Hour)
		now := time.Unix(0, 0)
		for m := range int64(31) {
			now = now.Add(time.Minute)
			r.computeDeletionCutoffs(now, offsets{p: 100 * m}, tt.committed)
		}

		if got := r.readByAll(now)[p]; got != tt.want {
			t.Errorf("%s: got offset %d, want %d", name, got, tt.want)
		}
	}
}
