package write

import (
	"context"
	"fmt"

	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/target"
)

// removeOldCopies deletes the documents whose new content was refused. A row that was made private
// would otherwise stay public. The rejections must have been reported.
//
// No delete guard applies here, so only the listed rejections are removed. The others are left to
// a pass, or a broken mapping would empty the target.
func (w *Writer) removeOldCopies(ctx context.Context, docs []target.Document, rejected map[string]error, requestsPass bool) error {
	removable, left := w.deletesFor(docs, rejected)
	if err := w.Remove(ctx, removable); err != nil {
		return err
	}

	// The pass of a write-only target would only resend the documents, and request itself again.
	if len(left) == 0 || !requestsPass || w.cfg.Target.Reader == nil {
		return nil
	}
	return w.cfg.Leader.Send(ctx, record.Event{Generation: w.cfg.Generation, RequestPassFor: record.PassForOldCopies})
}

// UnremovedCopies returns the deletes that a write of docs has left to a pass.
func (w *Writer) UnremovedCopies(docs []target.Document, rejected map[string]error) []target.Document {
	_, left := w.deletesFor(docs, rejected)
	return left
}

// deletesFor returns a delete for each document whose content was refused. It has the version of
// the refused write, so it spares a newer document, and stops an older write that arrives late.
func (w *Writer) deletesFor(docs []target.Document, rejected map[string]error) (removable, left []target.Document) {
	if len(rejected) == 0 {
		return nil, nil
	}

	listed := w.cfg.state().Rejections()
	isHidden := w.cfg.isLoading() && w.cfg.Target.Switch != nil // the switch has its own guard

	for i := range docs {
		d := target.Document{ID: docs[i].ID, Version: docs[i].Version}

		switch _, isListed := listed[d.ID]; {
		case !target.IsContentError(rejected[d.ID]):
		case isListed, isHidden:
			removable = append(removable, d)
		default:
			left = append(left, d)
		}
	}
	return removable, left
}

// Remove applies deletes without loading their documents, and leaves their rejections listed.
func (w *Writer) Remove(ctx context.Context, deletes []target.Document) error {
	for len(deletes) > 0 {
		n, _, err := w.limiter.writeNext(ctx, deletes, w.writeToTarget, true)
		if err != nil {
			return fmt.Errorf("removing the old copies of documents: %w", err)
		}
		w.cfg.Written.Add(uint64(n))
		deletes = deletes[n:]
	}
	return nil
}
