package overtake

import (
	"fmt"
	"testing"
	"testing/synctest"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/pace"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

// singleRowMessage returns the message of a single-row transaction that changed row i.
func singleRowMessage(i int, offset int64) kafkasync.Message {
	return kafkasync.Message{Key: fmt.Append(nil, i), Offset: offset, Pos: fmt.Sprint("edit ", offset)}
}

func TestQueues_DefersChangeWhileItsDocumentIsBeingWritten(t *testing.T) {
	var e Queues
	e.Add(&kafkasync.Message{Offset: 10, Key: []byte("busy")})
	e.Add(&kafkasync.Message{Offset: 11, Key: []byte("other")})

	first := e.take(0, func(m *kafkasync.Message) bool { return string(m.Key) != "busy" })
	second := e.take(0, anyMessage)

	if len(first) != 1 || string(first[0].Key) != "other" || len(second) != 1 || string(second[0].Key) != "busy" {
		t.Errorf("got %+v and then %+v, want the other document first, and the busy one with the next batch",
			first, second)
	}
}

func anyMessage(*kafkasync.Message) bool { return true }

func TestQueues_HotRowsDoNotDisplaceEdit(t *testing.T) {
	var e Queues
	e.Add(new(singleRowMessage(7, 0)))
	for i := range 10 * pace.Combined {
		e.Add(new(singleRowMessage(i%3, int64(1+i))))
	}

	if queued := len(e.queues[0].byRank[rankRepeat]); queued != pace.Combined {
		t.Errorf("got %d queued repeats, want %d", queued, pace.Combined)
	}
	if got := e.take(0, anyMessage); len(got) != 10 || string(got[3].Key) != "7" {
		t.Errorf("got %+v, want the first changes and a few repeats", got)
	}
}

func TestQueues_LookupResultsDoNotDisplaceEdit(t *testing.T) {
	var e Queues
	e.Add(new(singleRowMessage(0, 0)))
	for i := range 10 * pace.Combined {
		m := singleRowMessage(1+i, int64(1+i))
		m.Pos = fmt.Sprint("lookup ", i/25)
		e.Add(&m)
	}

	if got := e.take(0, anyMessage); len(got) != pace.Small || string(got[0].Key) != "0" {
		t.Errorf("got %d messages, starting with %s; want the edit first, and then lookup results",
			len(got), got[0].Key)
	}
}

func TestQueues_TakesNoFragmentOfBulkChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var e Queues
		e.startTail()
		for i := range 100 {
			m := singleRowMessage(i, int64(1000+i))
			m.Pos = fmt.Sprint(i / 50)
			e.Add(&m)
		}

		early := e.take(0, anyMessage)
		wait.For(t.Context(), txnGap)
		if got := e.take(0, anyMessage); len(early) > 0 || len(got) != 50 || got[0].Pos != "1" {
			t.Errorf("got %d and then %d messages, want none, and then the second transaction", len(early), len(got))
		}
	})
}
