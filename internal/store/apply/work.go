package apply

import (
	"slices"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/target"
	"github.com/kafkasync/kafkasync/internal/store/write"
	"github.com/kafkasync/kafkasync/source"
)

// work is what remains to be done for a run of one partition's messages. It outlasts retries.
type work struct {
	*Handler
	cursor    *group.Cursor
	partition int32
	offset    int64 // of the first message

	// These describe the current attempt.
	retry bool
	began time.Time
	lag   int64 // in messages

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
}

// pendingDoc is a document that is yet to be loaded and written.
type pendingDoc struct {
	id         string
	version    int64       // the highest of its messages
	from       *unfinished // at or before its first message
	backfilled int32       // how many of its messages are from a backfill
	repeat     bool        // see markRepeats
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

// add merges messages into w. It keeps no reference to their keys and values.
func (w *work) add(messages []kafkasync.Message) {
	var from *unfinished
	for i := range messages {
		m := &messages[i]
		id, owner, ok := w.documentOf(m)
		switch {
		case !ok:
			continue
		case owner != "":
			w.addTenantMessage(m, owner)
		case w.cfg.Definition.Tenants == nil:
			w.addDeletes(m)
		}
		if m.Op == kafkasync.Truncated {
			continue
		}

		if last := len(w.commits) - 1; m.Pos != "" && (last < 0 || w.commits[last].Pos != m.Pos || w.commits[last].Xid != m.Xid) {
			w.commits = append(w.commits, source.Commit{Pos: m.Pos, Xid: m.Xid, At: w.committedAt(m)})
		}

		d := w.byID[string(id)]
		if d == nil {
			if from == nil {
				from = new(w.newUnfinished(m))
			}
			d = &pendingDoc{id: string(id), from: from}
			w.insert(d)
		}
		d.version = max(d.version, consumer.Version(m))
		if m.Op == kafkasync.Refreshed {
			d.backfilled++
		}
	}
}

// addDeletes notes a message's truncate or sweep, if it has one.
func (w *work) addDeletes(m *kafkasync.Message) {
	if m.Op == kafkasync.Truncated {
		w.truncate = max(w.truncate, consumer.Version(m))
		if w.cfg.state().QueryReadsChildTables() {
			w.passReason = m.Table + " was truncated, and its inheriting tables may still have rows"
		}
		return
	}

	// A backfill's last message requests a sweep of the documents that were not resent.
	// Reconcile instead if that sweep would delete too much: a backfill for all consumers does
	// not resend the rows of child tables (INHERITS), and a write-only target sweeps without
	// checking the database.
	if m.Sweep > 0 && m.For == "" && w.cfg.WriteOnly && w.cfg.state().QueryReadsChildTables() {
		w.passReason = m.Table + " was backfilled without its inheriting tables"
	} else {
		w.sweep = max(w.sweep, m.Sweep)
	}
}

func (w *work) insert(d *pendingDoc) {
	if w.byID == nil {
		w.byID = map[string]*pendingDoc{}
	}
	w.byID[d.id] = d
	w.docs = append(w.docs, d)
	w.size += pendingDocBytes + len(d.id)
}

// commitsToAwait returns the transactions that must be visible before a load. A transaction can
// reach Kafka before queries see it.
//
// They include the transaction that has triggered the reconciliation of a write-only target. Such a
// reconciliation is a backfill, and its messages do not name that transaction.
func (w *work) commitsToAwait() []source.Commit {
	if pass := w.cfg.state().Passes.Current; pass != nil && w.cfg.WriteOnly {
		return slices.Concat(w.commits, pass.CommitsToAwait())
	}
	return w.commits
}

// nextDocs returns the documents to write next. w must not be empty.
func (w *work) nextDocs() []*pendingDoc {
	if len(w.docs) == 0 {
		return w.failed[0]
	}
	return w.docs[:min(len(w.docs), write.MaxKeys)]
}

// finish removes the written documents, and reports the progress. The suspects of a failed request
// go last, in two halves, so that a document that always fails ends up alone.
func (w *work) finish(written, suspects []*pendingDoc) {
	suspects = slices.Clone(suspects)
	gone := make(map[*pendingDoc]bool, len(written)+len(suspects))
	for _, d := range written {
		delete(w.byID, d.id)
		gone[d] = true
		w.size -= pendingDocBytes + len(d.id)
		w.backfilled.Add(int64(d.backfilled))
	}
	for _, d := range suspects {
		gone[d] = true
	}

	isGone := func(d *pendingDoc) bool { return gone[d] }
	w.docs = slices.DeleteFunc(w.docs, isGone)
	if len(w.failed) > 0 {
		w.failed[0] = slices.DeleteFunc(w.failed[0], isGone)
		if len(w.failed[0]) == 0 {
			w.failed = w.failed[1:]
		}
	}
	if len(suspects) > 0 {
		w.failed = slices.AppendSeq(w.failed, slices.Chunk(suspects, (len(suspects)+1)/2))
	}

	if len(written) == 0 || len(w.byID) == 0 || w.endsWithDeletes() {
		return
	}
	oldest := w.nextDocs()[0].from
	for _, docs := range w.failed {
		if docs[0].from.offset < oldest.offset {
			oldest = docs[0].from
		}
	}
	w.cursor.MarkDone(oldest.offset)
	w.inFlight.Store(w.partition, *oldest)
}

// unavailableAmong returns those of docs whose part of the target is down, according to err.
func unavailableAmong(docs []*pendingDoc, err error) []*pendingDoc {
	down := target.UnavailableIDs(err)
	if down == nil {
		return nil
	}
	return slicesx.Filter(docs, func(d *pendingDoc) bool { return down[d.id] })
}

// endsWithDeletes reports whether a truncate or sweep follows the documents. No message is done
// before that.
func (w *work) endsWithDeletes() bool {
	return w.truncate > 0 || w.sweep > 0 || w.passReason != "" || w.tenants != nil
}

func (w *work) isStopping() bool { return wait.IsClosed(w.cursor.Stop) }

// Release implements group.Cursor.State.
func (w *work) Release() { w.cfg.Memory.Release(w.reserved) }
