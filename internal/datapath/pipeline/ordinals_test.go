package pipeline

import (
	"slices"
	"strconv"
	"testing"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

func trackedChange(pos, key, changes string) kafkasync.Message {
	return kafkasync.Message{Table: "public.orders", Pos: pos, Key: []byte(key), Changes: []byte(changes)}
}

func TestOrdinals_CountEqualChangesOfOneTransaction(t *testing.T) {
	const paid, reopened = `{"state":["open","paid"]}`, `{"state":["paid","open"]}`
	msgs := []kafkasync.Message{
		trackedChange("0/1", "1", paid),
		trackedChange("0/1", "2", paid),
		trackedChange("0/1", "1", reopened),
		{Table: "public.customers", Key: []byte("1")}, // a touch
		trackedChange("0/1", "1", paid),
		trackedChange("0/2", "1", paid),
	}

	var o ordinals
	o.assign(msgs[:3]) // a transaction can span batches
	o.assign(msgs[3:])

	got := slicesx.Map(msgs, func(m kafkasync.Message) uint32 { return m.Ordinal })
	if want := []uint32{0, 0, 0, 0, 1, 0}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestOrdinals_KeepChangesApartBeyondTheirMemory(t *testing.T) {
	const rows = maxCountedChanges + 10
	var o ordinals

	type identity struct {
		row     int
		ordinal uint32
	}
	distinct := map[identity]bool{}
	for i := range 2 * rows {
		m := trackedChange("0/1", strconv.Itoa(i%rows), `{"n":[1,2]}`)
		distinct[identity{i % rows, o.next(&m)}] = true
	}

	if len(distinct) != 2*rows || len(o.seen) != maxCountedChanges {
		t.Errorf("got %d distinct changes and %d counters, want %d and %d", len(distinct), len(o.seen), 2*rows, maxCountedChanges)
	}
}
