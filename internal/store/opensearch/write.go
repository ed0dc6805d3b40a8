package opensearch

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"strconv"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/engine"
	"github.com/kafkasync/kafkasync/internal/store/target"
)

// Write implements target.Writer.
func (ix *Index) Write(ctx context.Context, generation string, docs []target.Document) (map[string]error, error) {
	if err := ix.requireWriteAliasRestored(ctx, generation); err != nil {
		return nil, err
	}

	rejections := map[string]error{}
	return rejections, ix.writeBulk(ctx, generation, docs, rejections)
}

// writeBulk sends one bulk request, and splits it if the engine rejects it as too large.
func (ix *Index) writeBulk(ctx context.Context, generation string, docs []target.Document, rejections map[string]error) error {
	const overhead = 160 // bytes per document, besides its ID and its body
	size := 0
	for i := range docs {
		size += overhead + len(docs[i].ID) + len(docs[i].Body)
		for _, v := range docs[i].Vectors {
			size += v.Size()
		}
	}

	body := make([]byte, 0, size)
	for i := range docs {
		switch doc := &docs[i]; {
		case engine.IsValidID(doc.ID):
			body = appendDocument(body, doc)
		case doc.Body != nil:
			rejections[doc.ID] = engine.InvalidIDError(doc.ID)
		}
	}
	if len(body) == 0 {
		return nil
	}

	err := ix.sendBulk(ctx, generation, body, rejections)
	if err == nil && len(docs) > 1 {
		return ix.retryModelRejectionsOneByOne(ctx, generation, docs, rejections)
	}
	if engine.StatusOf(err) != http.StatusRequestEntityTooLarge {
		return err
	}

	if len(docs) == 1 {
		rejections[docs[0].ID] = target.ContentError{Err: tooLargeError(&docs[0], len(body))}
		return nil
	}

	if err := ix.writeBulk(ctx, generation, docs[:len(docs)/2], rejections); err != nil {
		return err
	}
	return ix.writeBulk(ctx, generation, docs[len(docs)/2:], rejections)
}

func tooLargeError(doc *target.Document, requestBytes int) error {
	advice := ""
	if len(doc.Vectors) > 0 && requestBytes > 2*len(doc.Body) {
		advice = "; most of it is vectors, so lower chunk.max or dimensions"
	}
	return fmt.Errorf("the document needs a request of %d bytes, which is too large for the search engine%s", requestBytes, advice)
}

// modelError is a rejection by a remote machine learning model, which may only be overloaded.
type modelError struct{ error }

// retryModelRejectionsOneByOne resends, one per request, the documents that a remote model has
// rejected in a bulk request.
func (ix *Index) retryModelRejectionsOneByOne(
	ctx context.Context, generation string, docs []target.Document, rejections map[string]error,
) error {
	for i := range docs {
		if _, ok := errors.AsType[modelError](rejections[docs[i].ID]); !ok {
			continue
		}

		delete(rejections, docs[i].ID)
		if err := ix.writeBulk(ctx, generation, docs[i:i+1], rejections); err != nil {
			return err
		}
	}
	return nil
}

// appendDocument appends a document to a bulk request: an action line and, unless the action is a
// delete, a source line.
func appendDocument(body []byte, doc *target.Document) []byte {
	if doc.Body == nil {
		return engine.AppendAction(body, engine.ActionDelete, doc.ID, doc.Version)
	}

	body = engine.AppendAction(body, engine.ActionIndex, doc.ID, doc.Version)
	body = append(body, doc.Body[:len(doc.Body)-1]...)
	if len(doc.Body) > len("{}") {
		body = append(body, ',')
	}

	body = strconv.AppendInt(append(doc.AppendVectors(body), `"kafkasync":{"v":`...), doc.Version, 10)
	body = append(strconv.AppendUint(append(body, `,"h":"`...), doc.ContentHashForTarget(), hashBase), '"')
	return append(appendEmbeddingMetadata(body, doc), "}}\n"...)
}

const hashBase = 36

// sendBulk sends one request, and adds the documents that the engine rejects to rejections.
func (ix *Index) sendBulk(ctx context.Context, generation string, body []byte, rejections map[string]error) error {
	const query = "?require_alias=true&filter_path=errors,items.*._id,items.*.status,items.*.result,items.*.error,items.*._index"
	alias := ix.writeAliasName(generation)
	index := ix.indexName(generation)

	answer, err := ix.client.Bulk(ctx, alias, query+"&timeout="+ix.outage.bulkTimeout(), body)
	if err != nil {
		return err
	}

	added := bytes.Count(answer, []byte(`"result":"created"`)) - bytes.Count(answer, []byte(`"result":"deleted"`))
	ix.addedTo(generation).Add(int64(added))

	allInIndex := bytes.Count(answer, []byte(`"_index":"`)) == bytes.Count(answer, []byte(`"_index":"`+index+`"`))
	if engine.HasNoErrors(answer) && allInIndex {
		return nil
	}

	items, err := engine.BulkItems(answer)
	if err != nil {
		return err
	}

	var failed error
	var unavailable target.UnavailableError
	for _, item := range items {
		// Detect that someone has deleted the index, and with it the alias. A delete action
		// ignores require_alias, so it makes the search engine create a new index under the
		// alias's name. Remove that stray index, and report the data loss.
		//
		// Check only successful deletes. The engine also names the alias as the index of a
		// document that an ingest pipeline has dropped, and Elasticsearch of every failed item.
		if item.Action == engine.ActionDelete && item.Index == alias && item.Error.Type == "" {
			return cmp.Or(ix.client.Send(ctx, http.MethodDelete, engine.Path(alias, ""), nil, nil), target.ErrDataLost)
		}
		if item.Index != "" && item.Index != alias && item.Index != index {
			return ix.misdirectedError(ctx, generation, item.Index)
		}

		switch {
		case item.IsRejectedByModel():
			rejections[item.ID] = modelError{errors.New(item.Error.Text())}
		case item.HasForeignVersion(): // no ContentError, because a delete would be ignored too
			rejections[item.ID] = errors.New(engine.ForeignVersionReason + "; stop that program, and rebuild the store")
		case item.IsRejected():
			rejections[item.ID] = target.ContentError{Err: &rejectionError{item.Error}}
		case item.Error.IsShardUnavailable():
			unavailable.Add(item.ID, ix.itemError(generation, &item))
			ix.outage.note()
		case failed == nil:
			failed = target.WithHTTPStatus(ix.itemError(generation, &item), item.Status, nil)
		}
	}
	return cmp.Or(failed, unavailable.OrNil())
}

// itemError returns nil if the document is written, or the index has a newer version.
func (ix *Index) itemError(generation string, item *engine.BulkItem) error {
	switch {
	case item.IsDone():
		return nil
	case item.Error.Type == engine.IndexNotFound:
		return target.ErrDataLost
	}

	f := item.Err()
	if item.Error.LacksWriteIndex() {
		return ix.writeAliasError(generation, "has no write index", f)
	}

	fault := &kafkasync.Fault{
		Class: kafkasync.Wait, What: "the search engine cannot write to the index " + ix.indexName(generation), Err: f,
		Fix: ix.client.suggestFix(f),
	}
	switch {
	case item.Error.ConcernsIndex():
		return target.OutageError{Err: fault}
	case fault.Fix == "":
		fault.What = "the search engine cannot write a document to " + ix.indexName(generation)
		fault.Err = fmt.Errorf("document %q, status %d: %w", item.ID, item.Status, f)
		fault.Fix = "see the engine's log; if the error is from an ingest pipeline or its model, " +
			"fix the ingest pipeline, or add on_failure to the ingest pipeline"
	}

	return fault
}

// DeleteBelowVersion implements target.Writer. It deletes all documents whose version is lower than
// the given version. The deletes use that version as their external version, so that a delayed
// older write cannot bring a document back.
func (ix *Index) DeleteBelowVersion(ctx context.Context, generation string, version int64) error {
	return target.NewView(ix, generation).ListBelow(ctx, version, func(ids []string) error {
		_, err := ix.Write(ctx, generation, target.NewDocuments(ids, version))
		return err
	})
}
