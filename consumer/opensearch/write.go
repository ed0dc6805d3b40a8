package opensearch

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strconv"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/kafka/deadletter"
	"github.com/kafkasync/kafkasync/internal/lib/engine"
	"github.com/kafkasync/kafkasync/internal/lib/rowid"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

// maxRequestBytes is the size at which a bulk request is split. Small instances of Amazon
// OpenSearch Service accept 10 MiB.
const maxRequestBytes = 5 << 20

// write is one action of a bulk request.
type write struct {
	lines      []byte
	message    *kafkasync.Message // nil in a truncate
	isRejected bool
}

// reject notes that a write can never succeed, and returns its error.
func (w *write) reject(err error) error {
	w.isRejected = true
	if w.message == nil {
		return err
	}
	return consumer.Rejected(*w.message, err)
}

// Upsert is for consumer.Sync. It writes the rows, except those of which the index has a newer
// version. A document that the engine rejects fails only its own message, and its old copy is
// deleted.
func (ix *Index[K, Row]) Upsert(ctx context.Context, found []consumer.Item[K, Row]) error {
	var errs []error
	var rejected []*consumer.Item[K, Row]

	writes := make([]write, 0, len(found))
	encoded := make([]*consumer.Item[K, Row], 0, len(found)) // of each write
	for i := range found {
		item := &found[i]
		lines, err := encodeUpsert(item)
		if err != nil {
			errs = append(errs, consumer.Rejected(item.Message, err))
			rejected = append(rejected, item)
			continue
		}

		writes = append(writes, write{lines: lines, message: &item.Message})
		encoded = append(encoded, item)
	}

	errs = append(errs, ix.write(ctx, writes))
	for i := range writes {
		if writes[i].isRejected {
			rejected = append(rejected, encoded[i])
		}
	}

	if err := errors.Join(errs...); err != nil {
		return errors.Join(err, ix.deleteOldCopies(ctx, rejected))
	}
	ix.rejectionsInARow.Store(0)
	return nil
}

// maxDeletedCopies keeps a mapping that rejects every document from emptying the index.
const maxDeletedCopies = 100

// deleteOldCopies keeps searches from finding what the rows no longer say, such as that they are
// public.
func (ix *Index[K, Row]) deleteOldCopies(ctx context.Context, rejected []*consumer.Item[K, Row]) error {
	var copies []consumer.Ref[K]
	for _, item := range rejected {
		if ix.rejectionsInARow.Add(1) <= maxDeletedCopies {
			copies = append(copies, consumer.Ref[K]{ID: item.ID, Version: item.Version, Message: item.Message})
		}
	}
	return ix.Delete(ctx, copies)
}

func encodeUpsert[K comparable, Row any](item *consumer.Item[K, Row]) ([]byte, error) {
	id, err := rowid.Key(item.ID)
	if err != nil {
		return nil, err
	}
	if !engine.IsValidID(id) {
		return nil, engine.InvalidIDError(id)
	}

	row, err := encodeRow(&item.Row)
	if err != nil {
		doing := "encoding the document " + id
		return nil, &deadletter.RowDataError{Summary: doing + " has failed", Err: fmt.Errorf("%s: %w", doing, err)}
	}

	const overhead = 128
	lines := engine.AppendAction(make([]byte, 0, overhead+len(id)+len(row)), engine.ActionIndex, id, item.Version)
	lines = strconv.AppendInt(append(lines, documentStart...), item.Version, 10)
	if len(row) > len("{}") {
		lines = append(lines, ',')
	}
	return append(append(lines, row[1:]...), '\n'), nil
}

// documentStart is how every document begins. The version and the row's fields follow.
const documentStart = `{"` + versionField + `":`

func encodeRow[Row any](row *Row) ([]byte, error) {
	text, err := json.Marshal(row)
	if err == nil && text[0] != '{' {
		err = fmt.Errorf("the JSON of the %T is not an object", *row)
	}
	return text, err
}

// Delete is for consumer.Sync. It deletes the documents, except those that have a newer version.
func (ix *Index[K, Row]) Delete(ctx context.Context, missing []consumer.Ref[K]) error {
	writes := make([]write, 0, len(missing))
	for i := range missing {
		ref := &missing[i]
		id, err := rowid.Key(ref.ID)
		if err == nil && engine.IsValidID(id) { // otherwise Upsert has rejected the row
			writes = append(writes, write{lines: engine.AppendAction(nil, engine.ActionDelete, id, ref.Version), message: &ref.Message})
		}
	}
	return ix.write(ctx, writes)
}

// Truncate is for consumer.Sync. It deletes the documents whose version is lower than the argument,
// or missing. Unlike _delete_by_query, it records that version, which keeps older writes out.
func (ix *Index[K, Row]) Truncate(ctx context.Context, version int64) error {
	// Each partition has a copy of the message. In turns, only the first finds many documents.
	release, err := wait.Acquire(ctx, ix.truncating, nil)
	if err != nil {
		return err
	}
	defer release()

	if err := ix.prepare(ctx); err != nil {
		return err
	}

	for page, err := range ix.list(ctx, engine.Listing{Below: version}, field{}) {
		if err != nil {
			return err
		}

		writes := make([]write, len(page))
		for i, doc := range page {
			writes[i].lines = engine.AppendAction(nil, engine.ActionDelete, doc.documentID, version)
		}
		if err := ix.write(ctx, writes); err != nil {
			return err
		}
	}
	return nil
}

// write sends the writes in one bulk request, or in halves if that is too large.
func (ix *Index[K, Row]) write(ctx context.Context, writes []write) error {
	if len(writes) == 0 {
		return nil
	}
	if err := ix.prepare(ctx); err != nil {
		return err
	}

	size := 0
	for _, w := range writes {
		size += len(w.lines)
	}

	if size <= maxRequestBytes || len(writes) == 1 {
		reply, err := ix.sendBulk(ctx, writes, size)
		switch {
		case err == nil:
			return ix.bulkError(writes, reply)
		case engine.StatusOf(err) != http.StatusRequestEntityTooLarge:
			return err
		case len(writes) == 1:
			return writes[0].reject(fmt.Errorf("the document needs a request of %d bytes, which is too large for the search engine", size))
		}
	}

	half := len(writes) / 2
	return errors.Join(ix.write(ctx, writes[:half]), ix.write(ctx, writes[half:]))
}

func (ix *Index[K, Row]) sendBulk(ctx context.Context, writes []write, size int) (json.RawMessage, error) {
	body := make([]byte, 0, size)
	for _, w := range writes {
		body = append(body, w.lines...)
	}

	defer ix.refreshSoon(ctx, refreshAttempts) // a request that fails may have written too

	const query = "?timeout=30s&filter_path=errors,items.*._id,items.*.status,items.*.error"
	return ix.client.Bulk(ctx, ix.cfg.Index, query, body)
}

// bulkError fails the messages of rejected documents. Any other error fails the whole batch, so
// that an outage makes no dead letters.
func (ix *Index[K, Row]) bulkError(writes []write, reply []byte) error {
	if engine.HasNoErrors(reply) {
		return nil
	}

	items, err := engine.BulkItems(reply)
	if err != nil {
		return err
	}
	if len(items) != len(writes) {
		return fmt.Errorf("writing to the index %s: got %d results for %d documents", ix.cfg.Index, len(items), len(writes))
	}

	var rejections []error
	for i, item := range items {
		if item.IsDone() {
			continue
		}

		doing := fmt.Sprintf("writing the document %s to the index %s", item.ID, ix.cfg.Index)
		err := &deadletter.RowDataError{Summary: doing + ": " + item.Error.Summary(), Err: fmt.Errorf("%s: %w", doing, item.Err())}

		switch w := &writes[i]; {
		case item.IsRejectedByModel() && w.message != nil: // the model may only be overloaded
			rejections = append(rejections, consumer.Failed(*w.message, err))
		case item.HasForeignVersion():
			rejections = append(rejections, w.reject(fmt.Errorf("%s: %s; to fix: stop that program, "+
				"give the consumer a new index, and rebuild the consumer", doing, engine.ForeignVersionReason)))
		case item.IsRejected():
			rejections = append(rejections, w.reject(err))
		default:
			return ix.cfg.explain(err)
		}
	}
	return errors.Join(rejections...)
}
