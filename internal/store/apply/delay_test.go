package apply

import (
	"maps"
	"testing"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/dev/memtest"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/target"
)

func TestDelayMessage_SkipsWriteIfDocumentIsUpToDate(t *testing.T) {
	r := newFixture(t, 3)
	r.SetRows(0, 3, "new")
	batch := []kafkasync.Message{
		message(memtest.Key(0), 'u', 10),
		message(memtest.Key(1), 'u', 11),
		message(memtest.Key(2), 'u', 12),
	}
	r.handle(batch...)

	r.SetRows(1, 2, "visible only later")
	r.Record.Live.Rejected = []record.Rejection{{ID: memtest.Key(2), Why: "a timeout"}}
	r.handle(asDelayMessage(batch[0]), asDelayMessage(batch[1]), asDelayMessage(batch[2]))
	if rejected := r.Record.Live.Rejected; r.Writes != 4 || r.CountDifferences() != 0 || len(rejected) > 0 {
		t.Errorf("got %d writes, %d differences and the rejections %v, want one write for three delay messages",
			r.Writes, r.CountDifferences(), rejected)
	}

	r.handle(batch[0])
	if r.Writes != 5 {
		t.Errorf("after an instant message: got %d writes, want 5", r.Writes)
	}
}

func TestDelayMessage_FetchesDocumentByIDIfSearchMissesIt(t *testing.T) {
	r := newFixture(t, 0)
	dest := memtest.NewLister(r.World, 4)
	r.writing.Target.Reader = dest
	batch := []kafkasync.Message{
		message(memtest.Key(0), 'u', 10),
		message(memtest.Key(1), 'u', 11),
		message(memtest.Key(2), 'u', 12),
		message(memtest.Key(3), 'u', 13),
	}

	r.handle(batch[:2]...)
	dest.Refreshed = maps.Clone(r.Docs)
	r.handle(batch[2]) // the consumer merges the last message into its delay message

	r.handle(asDelayMessage(batch[0]), asDelayMessage(batch[1]), asDelayMessage(batch[2]), asDelayMessage(batch[3]))
	if version := r.Docs[memtest.Key(3)].Version; r.Writes != 4 || dest.Detailed != 2 || version != 27 {
		t.Errorf("got %d writes, %d reads by ID and the version %d, want 4, 2 and 27", r.Writes, dest.Detailed, version)
	}
}

// The consumer merges a message into its delay message if both are in one batch, so the store may
// see only the delay message.
func TestDelayMessage_BlocksLateStaleWrite(t *testing.T) {
	for name, row := range map[string]string{"changed and changed back": "old", "inserted and deleted": ""} {
		r := newFixture(t, 1)
		r.SetRows(0, 1, row)
		if row == "" {
			clear(r.Docs)
		}

		r.handle(asDelayMessage(message(memtest.Key(0), 'u', 15)))
		_, err := r.Write(t.Context(), "", []target.Document{{
			ID: memtest.Key(0), Version: 20, Body: memtest.Body("in between"),
		}})
		if err != nil || r.CountDifferences() != 0 {
			t.Errorf("%s: got %v and %s, want the late write ignored", name, err, r.Docs[memtest.Key(0)].Body)
		}
	}
}
