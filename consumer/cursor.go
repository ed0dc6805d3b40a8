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
	if w.traits.isOnChange() {
		return &inRowOrder{worker: w, p: p, first: b}, func() {}
	}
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

func (b *backlog) Lag() int64 {
	b.p.mu.Lock() // the client is closed only after its partitions
	defer b.p.mu.Unlock()

	if !b.p.isReadableLocked() || len(b.b.undecodable) > 0 {
		return 0
	}
	return max(0, b.client.FetchedEndOffset(b.p.Topic, b.p.Number)-b.b.next)
}

func (b *backlog) Next() []kafkasync.Message {
	b.p.mu.Lock()
	defer b.p.mu.Unlock()

	if !b.p.isReadableLocked() || len(b.b.undecodable) > 0 {
		return nil
	}

	more := batch{pending: b.buffer[:0]}
	end := b.p.readLocked(&more)
	b.b.next = max(b.b.next, more.next, end)
	b.b.undecodable = more.undecodable
	b.buffer = more.pending
	return more.pending
}

func (b *backlog) MarkDone(offset int64) {
	if len(b.b.undecodable) > 0 {
		offset = min(offset, b.b.undecodable[0].message.Offset)
	}
	b.p.markDone(offset)
	b.p.handlerStartedAt.Store(new(time.Now())) // a handler that advances is not stuck
}
