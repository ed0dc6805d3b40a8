package apply

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/dev/memtest"
	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/internal/store/write"
	"github.com/kafkasync/kafkasync/source"
)

// fixture is a handler in a memtest.World.
type fixture struct {
	*memtest.World

	t       *testing.T
	writing *write.Config
	handler *Handler
}

func newFixture(t *testing.T, rows int) *fixture {
	w := memtest.New(rows)
	c := w.WriteConfig()
	loader := write.NewLoader(c, w)
	return &fixture{World: w, t: t, writing: c, handler: New(Config{
		Generation: c.Generation, Definition: c.Definition, Loader: loader,
		Writer: write.NewWriter(c, loader), Leader: w,
		Slots: c.Slots, SmallSlot: make(write.Slots, 1), Memory: &write.Pool{}, Meter: c.Meter, Clock: &source.Clock{},
		OnLag: func() {}, Logger: c.Logger,
	})}
}

func withFixture(t *testing.T, rows int, test func(*testing.T, *fixture)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) { test(t, newFixture(t, rows)) })
}

// Handle applies a batch that has no backlog behind it.
func (f *fixture) Handle(ctx context.Context, batch []kafkasync.Message) error {
	return f.handler.Apply(ctx, &group.Cursor{Backlog: memtest.NoBacklog{}}, batch)
}

func (f *fixture) handle(batch ...kafkasync.Message) {
	f.t.Helper()
	if err := f.Handle(f.t.Context(), batch); err != nil {
		f.t.Fatal(err)
	}
}

func asDelayMessage(m kafkasync.Message) kafkasync.Message {
	m.Delayed = time.Minute
	return m
}

func message(key string, op kafkasync.Op, seq int64) kafkasync.Message {
	return kafkasync.Message{Pipeline: "shop", Table: "public.t", Key: []byte(key), Op: op, Seq: seq}
}
