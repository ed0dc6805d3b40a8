package apply

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/dev/memtest"
	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/internal/store/target"
	"github.com/kafkasync/kafkasync/internal/store/write"
)

// recordingQueue is a Queue that records its calls.
type recordingQueue struct {
	target.Writer
	target.Queue

	got       []string
	maxLength int // 0: unlimited
}

func (q *recordingQueue) Write(_ context.Context, _ string, docs []target.Document) (map[string]error, error) {
	if q.maxLength > 0 && len(q.got)+len(docs) > q.maxLength {
		return nil, errors.New("the stream is full")
	}
	for _, d := range docs {
		q.got = append(q.got, d.ID+"="+string(d.Body))
	}
	return nil, nil
}

func (q *recordingQueue) DeleteBelowVersion(_ context.Context, _ string, version int64) error {
	q.got = append(q.got, fmt.Sprint("truncate@", version))
	return nil
}

func TestHandleMessages_ForwardsToQueueTargetWithoutQueryingDatabase(t *testing.T) {
	s := newFixture(t, 0)
	q := &recordingQueue{}
	s.writing.Target = target.Target{Writer: q, Queue: q}
	s.handler.cfg.Queue = true
	s.handler.cfg.Loader = nil
	with := func(key string, op kafkasync.Op, value string) kafkasync.Message {
		m := message(key, op, 5)
		m.Value = []byte(value)
		return m
	}

	other := with("9", kafkasync.Updated, `{"id":9}`)
	other.Table = "public.other"
	delayed := with("1", kafkasync.Updated, `{"id":1,"shop":8}`)
	delayed.Delayed = time.Minute
	sweep := with("3", kafkasync.Updated, `{"id":3}`)
	sweep.Sweep = 4
	tombstone := message("2", kafkasync.Deleted, 5)

	s.handle(
		with("", kafkasync.Truncated, `{"id":null}`),
		with("1", kafkasync.Updated, `{"id":1,"shop":7}`),
		other,
		with("2", kafkasync.Deleted, `{"id":2}`),
		tombstone, delayed, sweep,
	)

	want := []string{"truncate@10", `1={"id":1,"shop":7}`, `2={"id":2}`, `1={"id":1,"shop":8}`, `3={"id":3}`}
	if !slices.Equal(q.got, want) {
		t.Errorf("got %q, want %q", q.got, want)
	}
	if got := s.Record.Live.Sweep; got != 0 {
		t.Errorf("got the sweep %d, want none: it would pass for a truncate", got)
	}
}

func TestHandleMessages_RetryAppendsNoQueueEntryTwice(t *testing.T) {
	s := newFixture(t, 0)
	q := &recordingQueue{maxLength: write.MaxKeys}
	s.writing.Target = target.Target{Writer: q, Queue: q}
	s.handler.cfg.Queue = true
	batch := make([]kafkasync.Message, write.MaxKeys+10)
	want := make([]string, write.MaxKeys+10)
	for i := range batch {
		batch[i] = message(memtest.Key(i), kafkasync.Updated, 5)
		want[i] = memtest.Key(i) + "={}"
		batch[i].Value = []byte("{}")
	}

	cursor := &group.Cursor{}
	if err := s.handler.Apply(t.Context(), cursor, batch); err == nil {
		t.Fatal("got no error from a full stream, want one")
	}

	q.maxLength = 0
	if err := s.handler.Apply(t.Context(), cursor, batch); err != nil || !slices.Equal(q.got, want) {
		t.Errorf("got %v and %d entries, want each of %d once, in order", err, len(q.got), len(want))
	}
}
