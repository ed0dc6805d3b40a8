package consumer

import (
	"context"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/kafka/group"
)

// WithDelivery is for kafkasync's internal use: its stores merge messages themselves.
func (c Config) WithDelivery(d group.Delivery) Config {
	c.delivery = d
	return c
}

// handlerFor returns the handler for all attempts at b. release follows the last attempt.
func (w *worker) handlerFor(p *partition, b *batch) (_ Handler, release func()) {
	if w.cfg.delivery.Handle == nil {
		return w.handler, func() {}
	}

	c := &group.Cursor{Backlog: &backlog{p: p, b: b, client: w.client}, Stop: p.stop}
	handle := func(ctx context.Context, batch []kafkasync.Message) error {
		return w.cfg.delivery.Handle(ctx, c, batch)
	}

	return HandlerFunc(handle), func() {
		if c.State != nil {
			c.State.Release()
		}
	}
}

// backlog implements group.Backlog for the records after b.
type backlog struct {
	p      *partition
	b      *batch
	client group.Client
	buffer []kafkasync.Message
}

func (l *backlog) Lag() int64 {
	l.p.mu.Lock() // the client is closed only after its partitions
	defer l.p.mu.Unlock()

	if !l.p.isReadableLocked() || len(l.b.undecodable) > 0 {
		return 0
	}
	return max(0, l.client.FetchedEndOffset(l.p.Topic, l.p.Number)-l.b.next)
}

func (l *backlog) Next() []kafkasync.Message {
	l.p.mu.Lock()
	defer l.p.mu.Unlock()

	if !l.p.isReadableLocked() || len(l.b.undecodable) > 0 {
		return nil
	}

	more := batch{pending: l.buffer[:0]}
	end := l.p.readLocked(&more)
	l.b.next = max(l.b.next, more.next, end)
	l.b.undecodable = more.undecodable
	l.buffer = more.pending
	return more.pending
}

func (l *backlog) MarkDone(offset int64) {
	if len(l.b.undecodable) > 0 {
		offset = min(offset, l.b.undecodable[0].message.Offset)
	}
	l.p.markDone(offset)
	l.p.handlerStartedAt.Store(new(time.Now())) // a handler that advances is not stuck
}
