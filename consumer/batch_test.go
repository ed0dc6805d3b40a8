package consumer

import (
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/kafka/group"
)

func TestDecoderCopy_DistinguishesEmptyFromNil(t *testing.T) {
	var d decoder
	if empty, null := d.copy([]byte{}), d.copy(nil); empty == nil || null != nil {
		t.Errorf("got %#v and %#v, want an empty slice and nil", empty, null)
	}
}

func TestBatch_RoutineMessageHidesNoChange(t *testing.T) {
	change := kafkasync.Message{Op: kafkasync.Updated, Pipeline: "shop", Table: "t", Seq: 1}
	routine := kafkasync.Message{Op: kafkasync.Refreshed, Pipeline: "shop", Table: "t", Seq: 2, Routine: true, Sweep: 1}

	for skips, want := range map[bool]kafkasync.Message{true: change, false: routine} {
		var b batch
		d := decoder{topic: "t", skipRoutine: skips}
		for i, m := range []kafkasync.Message{change, routine} {
			m.Committed = time.Now()
			r := group.Record{Offset: int64(i), Key: []byte("7"), Value: []byte("7")}
			headers, _ := m.AppendHeaders(nil, nil)
			for _, h := range headers {
				r.Headers = append(r.Headers, group.Header{Name: []byte(h.Key), Value: h.Value})
			}
			b.add(&d, &r)
		}

		b.deduplicateByRow(new(group.NewMessageIndexByRow()))
		if got := b.pending; len(got) != 1 || got[0].Seq != want.Seq || got[0].Sweep != want.Sweep || got[0].Routine {
			t.Errorf("skips routine messages: %t: got %+v, want only message %d, as an ordinary one", skips, got, want.Seq)
		}
	}
}
