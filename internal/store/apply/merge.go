package apply

import (
	"context"
	"iter"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/kafka/overtake"
	"github.com/kafkasync/kafkasync/internal/lib/pace"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/write"
	"github.com/kafkasync/kafkasync/source"
)

const (
	// maxMergeTime is how long a backlog is read before its documents are written.
	maxMergeTime = 10 * time.Second
	// fetchPollInterval is how often a handler that reads on checks for fetched messages.
	fetchPollInterval = 5 * time.Millisecond
)

// merge is the first stage. It adds the messages behind a batch to w, and yields lots until all
// documents are written: first those that have not failed, oldest first. The caller must record each
// lot before it asks for the next.
func (w *work) merge(ctx context.Context, batch []kafkasync.Message) iter.Seq2[*lot, error] {
	return func(yield func(*lot, error) bool) {
		for edits := range w.holdRepeats(ctx, batch) {
			if !yield(edits, nil) {
				return
			}
		}

		if err := w.mergeBacklog(ctx, batch); err != nil {
			yield(nil, err)
			return
		}

		for len(w.byID) > 0 {
			if !yield(w.nextLot(), nil) {
				return
			}
		}
	}
}

// nextLot returns all documents if they can be shared, and otherwise those of one load.
func (w *work) nextLot() *lot {
	if how := w.sharingOf(w.docs); how != alone {
		return &lot{docs: w.docs, sharing: how}
	}

	w.alone = true // the rest can use the wait for the commits and for the replica's mark
	return &lot{docs: w.nextDocs()}
}

// sharingOf returns alone unless the documents are few, or a strand. A failing document must not
// fail the documents of other partitions.
func (w *work) sharingOf(docs []*pendingDoc) sharing {
	isStrand := w.isStrand(docs)
	isFailing := func(d *pendingDoc) bool { return w.cfg.Writer.IsFailing(d.id) }

	switch isLarge := !isStrand && len(docs) > pace.Small; {
	case w.alone, isLarge, slices.ContainsFunc(docs, isFailing):
		return alone
	case isStrand:
		return interleaved
	}
	return combined
}

// mergeBacklog adds the partition's backlog to w, so that all changes of a document cost one write.
// A retry also adds the newer messages, which then do not wait for a failing document.
func (w *work) mergeBacklog(ctx context.Context, batch []kafkasync.Message) error {
	lag := w.cursor.Lag()
	w.lag = lag + int64(len(batch))
	if lag == 0 || lag <= pace.Small && !w.retry {
		return nil
	}

	defer w.startOvertaking(ctx, nil)()

	memory := w.cfg.Memory
	memory.Release(w.reserved)
	limit := memory.Take()
	defer func() {
		w.reserved = w.size
		memory.Release(limit - w.size)
	}()

	backfill := isBackfill(batch)
	fetched := time.Now()
	for ; lag > 0 && w.size < limit && time.Since(w.began) < maxMergeTime; lag = min(lag, w.cursor.Lag()) {
		// A backfill repeats no document, so only the interleaver gains from more than a load.
		extendsStrand := len(w.docs) < strandDocs && w.isStrand(w.docs)
		gainsLittle := backfill && !extendsStrand
		if gainsLittle && len(w.docs) >= write.MaxKeys/2 {
			break
		}

		if len(w.commits) >= write.MaxKeys { // the list would otherwise grow with the backlog
			if err := w.cfg.Loader.AwaitVisible(ctx, w.commits); err != nil {
				return err
			}
			w.commits = nil
		}

		if more := w.cursor.Next(); len(more) > 0 {
			w.add(more)
			lag -= int64(len(more))
			fetched = time.Now()
			backfill = isBackfill(more)
			continue
		}

		isWorthWaiting := !gainsLittle && time.Since(fetched) <= overtake.MaxWait
		if !isWorthWaiting || !wait.For(ctx, fetchPollInterval) {
			break
		}
	}
	return nil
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
		if m.Op == kafkasync.Deleted && m.Delayed == 0 {
			d.mayBeErased = true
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
