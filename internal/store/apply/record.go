package apply

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/target"
	"github.com/kafkasync/kafkasync/internal/store/write"
)

// record is the last stage. It removes a lot's written documents from w, and sets aside those that
// may have caused an error. It returns nil if the attempt can go on.
func (w *work) record(ctx context.Context, l *lot) error {
	switch {
	case l.err != nil:
		return l.err
	case l.sharing == alone:
		return w.recordAlone(l.pieces[0].in)
	}
	return w.recordShared(ctx, l)
}

func (w *work) recordAlone(t *turn) error {
	written, rest := t.docs[:t.written], t.docs[t.written:]
	unwritten, _ := errors.AsType[write.UnwrittenError](t.err)

	untried := len(w.docs)
	w.finish(written, slices.Concat(rest[:unwritten.Suspects], unavailableAmong(rest, t.err)))

	// Once unavailable documents are set aside, the others need not wait for the next attempt.
	isSetAside := target.UnavailableIDs(t.err) != nil && len(w.docs) != untried

	switch {
	case t.err != nil && !isSetAside:
		return t.err
	case len(w.byID) > 0 && w.isStopping():
		return group.ErrStopped
	}
	return nil
}

// recordShared cannot tell how far a failed turn has come with this lot, so it counts each piece as
// a whole. The documents that were given up, or that no turn has taken, are then written alone.
func (w *work) recordShared(ctx context.Context, l *lot) (failure error) {
	left := len(l.docs)
	for _, p := range l.pieces {
		switch err := p.in.err; {
		case err == nil:
			left -= len(p.docs)
			w.commits = nil
			w.finish(p.docs, nil)
		case errors.Is(err, errWriteAlone):
		case target.UnavailableIDs(err) != nil:
			w.finish(nil, unavailableAmong(p.docs, err))
		case errors.As(err, new(write.UnwrittenError)):
			w.finish(nil, p.docs)
			failure = cmp.Or(failure, err)
		default:
			failure = cmp.Or(failure, err)
		}
	}

	switch {
	case left == 0, failure != nil:
		return failure
	case w.isStopping():
		return group.ErrStopped
	}

	w.alone = true
	return context.Cause(ctx)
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

// recordTruncatesAndSweeps follows the last lot. It applies a truncate, and stores in Raft what the
// messages leave to other tasks, before their offsets are committed.
func (w *work) recordTruncatesAndSweeps(ctx context.Context) error {
	if w.truncate > 0 { // the documents of later messages have higher versions, and survive
		w.truncating.Lock()
		err := w.cfg.Writer.Truncate(ctx, w.truncate)
		w.truncating.Unlock()
		if err != nil {
			return fmt.Errorf("deleting the documents of the truncated table %s: %w", w.cfg.Definition.Table, err)
		}
	}

	if w.sweep <= w.cfg.state().Sweep && w.passReason == "" && w.tenants == nil {
		return nil
	}
	return w.cfg.Leader.Send(ctx, record.Event{
		Generation:  w.cfg.Generation,
		Sweep:       w.sweep,
		RequestPass: w.passReason,
		Tenants:     w.tenants,
	})
}
