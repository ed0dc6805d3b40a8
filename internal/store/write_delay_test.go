package store

import (
	"maps"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/dev/patch"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/target"
)

func (r *passFixture) handle(batch ...kafkasync.Message) {
	r.t.Helper()
	if err := r.generation.handler.Handle(r.t.Context(), batch); err != nil {
		r.t.Fatal(err)
	}
}

func asDelayMessage(m kafkasync.Message) kafkasync.Message {
	m.Delayed = time.Minute
	return m
}

func TestDelayMessage_SkipsWriteIfDocumentIsUpToDate(t *testing.T) {
	r := newPassFixture(t, 3)
	r.setRows(0, 3, "new")
	batch := []kafkasync.Message{message(key(0), 'u', 10), message(key(1), 'u', 11), message(key(2), 'u', 12)}
	r.handle(batch...)
	r.setRows(1, 2, "visible only later")
	r.record.Served.Refused = []record.Rejection{{ID: key(2), Why: "a timeout"}}
	r.generation.store.answer.Store(&record.Answer{Record: r.record})
	r.handle(asDelayMessage(batch[0]), asDelayMessage(batch[1]), asDelayMessage(batch[2]))
	if refused := r.record.Served.Refused; r.writes != 4 || r.countDifferences() != 0 || len(refused) > 0 {
		t.Errorf("got %d writes, %d differences and the refused %v, want one write for three delay messages", r.writes, r.countDifferences(), refused)
	}
	if r.handle(batch[0]); r.writes != 5 {
		t.Errorf("got %d writes, want that an instant message is always written", r.writes)
	}
}

func TestDelayMessage_FetchesDocumentByIDIfSearchMissesIt(t *testing.T) {
	r := newPassFixture(t, 0)
	dest := newLister(r, 4)
	batch := []kafkasync.Message{message(key(0), 'u', 10), message(key(1), 'u', 11), message(key(2), 'u', 12), message(key(3), 'u', 13)}
	r.handle(batch[:2]...)
	dest.refreshed = maps.Clone(r.docs)
	r.handle(batch[2]) // the consumer merges the last message into its delay message
	r.handle(asDelayMessage(batch[0]), asDelayMessage(batch[1]), asDelayMessage(batch[2]), asDelayMessage(batch[3]))
	if version := r.docs[key(3)].Version; r.writes != 4 || dest.detailed != 2 || version != 27 {
		t.Errorf("got %d writes, %d reads by ID and the version %d, want 4, 2 and 27", r.writes, dest.detailed, version)
	}
}

// The consumer merges a message into its delay message if both are in one batch, so the store may
// see only the delay message.
func TestDelayMessage_BlocksLateStaleWrite(t *testing.T) {
	for name, row := range map[string]string{"changed and changed back": "old", "inserted and deleted": ""} {
		r := newPassFixture(t, 1)
		if r.setRows(0, 1, row); row == "" {
			clear(r.docs)
		}
		r.handle(asDelayMessage(message(key(0), 'u', 15)))
		if _, err := r.Write(t.Context(), "", []target.Document{{ID: key(0), Version: 20, Body: body("in between")}}); err != nil || r.countDifferences() != 0 {
			t.Errorf("%s: got %v and %s, want that the late write is refused", name, err, r.docs[key(0)].Body)
		}
	}
}

func TestPlantedBug_TestsFailIfDuplicateCheckIgnoresDocumentVersion(t *testing.T) {
	patch.AssertTestsFail(t, "testdata/skip_by_hash_alone.patch", []string{"."}, "TestDelayMessage_BlocksLateStaleWrite")
}
