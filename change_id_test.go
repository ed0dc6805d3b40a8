package kafkasync_test

import (
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
)

func TestChangeID_IsSameOnlyForCopiesOfOneChange(t *testing.T) {
	type message = kafkasync.Message
	paid := message{Pipeline: "shop", Table: "public.orders", Key: []byte("7"), Pos: "0/16B3748", Xid: 731, Seq: 1, Changes: []byte(`{"state":["open","paid"]}`)}

	// Applications have stored such ids.
	const stored = "40a54a7c77db46bcb1e94033dbe2d4e1"
	if got := paid.ChangeID(); got != stored {
		t.Errorf("got %s, want %s", got, stored)
	}

	for name, c := range map[string]struct {
		edit   func(*message)
		isSame bool
	}{
		"a replay":            {func(m *message) { m.Seq, m.Offset, m.Committed = 9, 9, time.Now() }, true},
		"a delay message":     {func(m *message) { m.Delayed = time.Minute }, true},
		"a redrive":           {func(m *message) { m.For = "notifier" }, true},
		"an equal change":     {func(m *message) { m.Ordinal = 1 }, false},
		"another change":      {func(m *message) { m.Changes = []byte(`{"state":["paid","open"]}`) }, false},
		"another row":         {func(m *message) { m.Key = []byte("8") }, false},
		"another table":       {func(m *message) { m.Table = "public.carts" }, false},
		"another shard":       {func(m *message) { m.Pipeline = "shop2" }, false},
		"another transaction": {func(m *message) { m.Pos = "0/16B3800" }, false},
		"a reused position":   {func(m *message) { m.Xid++ }, false},
	} {
		other := paid
		c.edit(&other)
		if got := other.ChangeID() == paid.ChangeID(); got != c.isSame {
			t.Errorf("%s: got the same id: %t, want %t", name, got, c.isSame)
		}
	}
}
