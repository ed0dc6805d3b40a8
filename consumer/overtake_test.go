package consumer_test

import (
	"context"
	"sync/atomic"
	"testing"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/consumer"
)

func TestOvertake_EditPassesBlockedBacklog(t *testing.T) {
	s, _ := newKfakeFixture(t, 1)
	bulk := make([]kafkasync.Message, 2000)
	for id := range bulk {
		bulk[id] = s.change(id)
		bulk[id].Committed = bulk[0].Committed // one transaction
	}
	s.put(t, 0, bulk...)

	edit := s.change(9000)
	edit.Pos = "0/26B3748"
	s.put(t, 0, edit)

	var edits atomic.Int64
	passed := make(chan struct{})
	cfg := s.config()
	cfg.Overtake, cfg.Concurrency = true, 1
	r := run(t, cfg, consumer.HandlerFunc(func(_ context.Context, batch []kafkasync.Message) error {
		if string(batch[len(batch)-1].Value) == string(edit.Value) && edits.Add(1) == 1 {
			close(passed)
		}
		select {
		case <-passed:
		case <-t.Context().Done():
		}
		return nil
	}))

	eventually(t, "the edit is handled early, and again in order", func() bool {
		return edits.Load() == 2 && r.Status().Handled == 2001
	})
}
