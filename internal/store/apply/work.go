package apply

import (
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/write"
	"github.com/kafkasync/kafkasync/source"
)

// work is what remains to be done for a run of one partition's messages. It outlasts retries.
type work struct {
	*Handler
	cursor    *group.Cursor
	partition int32
	offset    int64 // of the first message

	attempt

	byID   map[string]*pendingDoc // each is in either docs or failed
	docs   []*pendingDoc          // ordered by their first message
	failed [][]*pendingDoc        // the halves of failed requests, the latest last
	// size is the memory of the documents, and reserved that taken from Memory.ids, in bytes.
	size, reserved int

	commits    []source.Commit // of all messages, also the merged ones
	truncate   int64           // the version of the last truncate; 0 if there is none
	sweep      int64           // the highest sweep (Message.Sweep); 0 if none
	passReason string          // why a pass is needed; "" if none is

	tenants *record.TenantEvent // see addTenantMessage; may be nil

	erasureFails bool // see eraseIfQueryIsRefused
}

// attempt describes the current call for a work.
type attempt struct {
	retry  bool
	began  time.Time
	lag    int64         // in messages
	alone  bool          // a write has failed or was given up, so no further one is shared
	atMark *write.Loader // see waitAlone
}

// lot is some documents of a work, which go through the stages together.
type lot struct {
	docs    []*pendingDoc
	sharing sharing

	// The stage wait sets these.
	pieces []piece // the turns that have taken the documents, and have ended
	err    error   // why no turn has taken any
}

// sharing says with whom a lot is written.
type sharing int

const (
	alone       sharing = iota
	combined            // with the small lots of other partitions: see combiner
	interleaved         // with their parts of a backfill of tenants: see interleaver
)

// piece is a lot's part of one turn.
type piece struct {
	in   *turn
	docs []*pendingDoc
}

// turn is one use of a writer slot, to load and write documents.
type turn struct {
	docs     []*pendingDoc
	from     *write.Loader
	suspects bool // the documents have failed before

	written int // so many of the first documents are done
	err     error

	// These are for a shared turn.
	byID    map[string]*pendingDoc
	commits []source.Commit
	abort   func()
	done    chan struct{} // is closed once err is final
}

func newSharedTurn(abort func()) *turn {
	return &turn{byID: map[string]*pendingDoc{}, abort: abort, done: make(chan struct{})}
}

// include adds a copy of a document, because its work belongs to another goroutine.
func (t *turn) include(d *pendingDoc) {
	if same := t.byID[d.id]; same != nil { // the topic has gained partitions
		same.version = max(same.version, d.version)
		return
	}

	d = new(*d)
	t.byID[d.id] = d
	t.docs = append(t.docs, d)
}

// pendingDoc is a document that is yet to be loaded and written.
type pendingDoc struct {
	id         string
	version    int64       // the highest of its messages
	from       *unfinished // at or before its first message
	backfilled int32       // how many of its messages are from a backfill
	repeat     bool        // see markRepeats

	mayBeErased bool // its row was deleted, and eraseDeletedRows has not looked at it since
}

// pendingDocBytes is the memory of a pendingDoc in a work, without its ID.
const pendingDocBytes = 110

// unfinished is a message that is being handled. A delay message counts from when it was due.
type unfinished struct {
	since       time.Time
	seq, offset int64
}

func (h *Handler) newUnfinished(m *kafkasync.Message) unfinished {
	return unfinished{h.dueAt(m), m.Seq + m.Delayed.Microseconds(), m.Offset}
}

// nextDocs returns the documents to write next. w must not be empty.
func (w *work) nextDocs() []*pendingDoc {
	if len(w.docs) == 0 {
		return w.failed[0]
	}
	return w.docs[:min(len(w.docs), write.MaxKeys)]
}

// endsWithDeletes reports whether a truncate or sweep follows the documents. No message is done
// before that.
func (w *work) endsWithDeletes() bool {
	return w.truncate > 0 || w.sweep > 0 || w.passReason != "" || w.tenants != nil
}

func (w *work) isStopping() bool { return wait.IsClosed(w.cursor.Stop) }

// Release implements group.Cursor.State.
func (w *work) Release() { w.cfg.Memory.Release(w.reserved) }
