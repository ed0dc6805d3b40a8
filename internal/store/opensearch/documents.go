package opensearch

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/store"
)

// mostID is how many bytes the engine takes as an ID. A longer one, or an empty one, would make it refuse the whole request.
const mostID = 512

func isID(id string) bool { return id != "" && len(id) <= mostID }

// Write implements store.Writer.
func (x *Index) Write(ctx context.Context, fill string, docs []store.Document) (map[string]error, error) {
	refused := map[string]error{}
	return refused, x.write(ctx, fill, docs, refused)
}

// write sends one bulk request, or smaller ones if the engine finds it too large.
func (x *Index) write(ctx context.Context, fill string, docs []store.Document, refused map[string]error) error {
	const lines = 160 // the bytes that a document takes beside its ID and its body
	size := 0
	for i := range docs {
		size += lines + len(docs[i].ID) + len(docs[i].Body)
	}
	body := make([]byte, 0, size)
	for i := range docs {
		switch doc := &docs[i]; {
		case isID(doc.ID):
			body = appendDocument(body, doc)
		case doc.Body != nil:
			refused[doc.ID] = fmt.Errorf("its key has %d bytes, and the search engine takes 1 to %d", len(doc.ID), mostID)
		}
	}
	if len(body) == 0 {
		return nil
	}
	err := x.bulk(ctx, fill, body, refused)
	if f := (*failure)(nil); !errors.As(err, &f) || f.status != http.StatusRequestEntityTooLarge {
		return err
	}
	if len(docs) == 1 {
		refused[docs[0].ID] = fmt.Errorf("it has %d bytes, which is too large for the search engine", len(docs[0].Body))
		return nil
	}
	if err := x.write(ctx, fill, docs[:len(docs)/2], refused); err != nil {
		return err
	}
	return x.write(ctx, fill, docs[len(docs)/2:], refused)
}

// appendDocument appends the two lines of a document, or the one line of a document to be deleted.
func appendDocument(body []byte, doc *store.Document) []byte {
	do := `{"index":{"_id":`
	if doc.Body == nil {
		do = `{"delete":{"_id":`
	}
	id, _ := json.Marshal(doc.ID) // never fails for a string
	body = append(append(append(body, do...), id...), `,"version_type":"external_gte","version":`...)
	body = append(strconv.AppendInt(body, doc.Version, 10), "}}\n"...)
	if doc.Body == nil {
		return body
	}
	body = append(body, doc.Body[:len(doc.Body)-1]...)
	if len(doc.Body) > len("{}") {
		body = append(body, ',')
	}
	body = strconv.AppendInt(append(body, `"kafkasync":{"v":`...), doc.Version, 10)
	return append(strconv.AppendUint(append(body, `,"h":"`...), store.Hash(doc.Body), hashBase), "\"}}\n"...)
}

const hashBase = 36

// bulk sends one request, and adds the documents that the engine does not take to refused.
func (x *Index) bulk(ctx context.Context, fill string, body []byte, refused map[string]error) error {
	const bulk = "/_bulk?require_alias=true&filter_path=errors,items.*._id,items.*.status,items.*.error,items.delete._index"
	alias := x.writeAlias(fill)
	var answer json.RawMessage
	if err := x.client.send(ctx, http.MethodPost, pathOf(alias, bulk), body, &answer); err != nil {
		return err
	}
	// require_alias does not hold for deletes. If the alias is gone, the engine makes an index of its name to keep their versions, and reports success.
	if bytes.Contains(answer, []byte(`"_index":"`+alias+`"`)) {
		return cmp.Or(x.client.send(ctx, http.MethodDelete, pathOf(alias, ""), nil, nil), store.ErrLost)
	}
	if bytes.HasPrefix(answer, []byte(`{"errors":false`)) { // to decode the items would take as long as to make the documents
		return nil
	}
	var all struct {
		Items []map[string]struct {
			ID     string `json:"_id"`
			Status int    `json:"status"`
			Error  cause  `json:"error"`
		} `json:"items"`
	}
	if err := json.Unmarshal(answer, &all); err != nil || len(all.Items) == 0 {
		return fmt.Errorf("writing documents: it is no OpenSearch or Elasticsearch that answers %.100q", answer)
	}
	for _, item := range all.Items {
		for _, done := range item {
			switch {
			case done.Error.Type == "", done.Status == http.StatusConflict: // done, or the index has a newer version
			case done.Error.Type == indexNotFound:
				return store.ErrLost
			case done.Status == http.StatusBadRequest && done.Error.Type != "index_closed_exception":
				refused[done.ID] = errors.New(done.Error.text())
			default: // not because of this document
				return &kafkasync.Fault{
					Class: kafkasync.Wait, What: "the search engine takes no documents now", Err: &failure{done.Status, done.Error},
					Fix: "wait if it is only busy; else look at its health, its disks and the rights of the user",
				}
			}
		}
	}
	return nil
}

// DeleteOlder implements store.Writer. Each document is deleted with the version, so that no older write brings it back.
func (x *Index) DeleteOlder(ctx context.Context, fill string, version int64) error {
	for after := ""; ; {
		ids, next, err := x.List(ctx, fill, version, after)
		if err != nil {
			return err
		}
		docs := make([]store.Document, len(ids))
		for i, id := range ids {
			docs[i] = store.Document{ID: id, Version: version}
		}
		if _, err := x.Write(ctx, fill, docs); err != nil || next == "" {
			return err
		}
		after = next
	}
}

// refresh lets searches find all that was written.
func (x *Index) refresh(ctx context.Context, fill string) error {
	return x.client.send(ctx, http.MethodPost, pathOf(x.indexOf(fill), "/_refresh"), nil, nil)
}

const (
	// listed is how many IDs List returns at once.
	listed = 1000
	// scrollFor is how long the engine keeps a listing open between two calls.
	scrollFor = "10m"
)

// List implements store.Reader. It uses a scroll, which is the one way through a whole index that both engines have.
func (x *Index) List(ctx context.Context, fill string, below int64, after string) (ids []string, next string, err error) {
	path, body := "/_search/scroll", any(map[string]string{"scroll": scrollFor, "scroll_id": after})
	if after == "" {
		if err := x.refresh(ctx, fill); err != nil {
			return nil, "", err
		}
		path = pathOf(x.indexOf(fill), "/_search?allow_partial_search_results=false&scroll="+scrollFor)
		body = fmt.Appendf(nil, `{"size":%d,"_source":false,"sort":["_doc"],"query":{"bool":{"must_not":{"range":{"kafkasync.v":{"gte":%d}}}}}}`, listed, below)
	}
	var answer struct {
		Scroll string               `json:"_scroll_id"`
		Shards struct{ Failed int } `json:"_shards"`
		Hits   struct {
			Hits []struct {
				ID string `json:"_id"`
			} `json:"hits"`
		} `json:"hits"`
	}
	if err := x.client.send(ctx, http.MethodPost, path, body, &answer); err != nil {
		return nil, "", err
	}
	if answer.Shards.Failed > 0 {
		return nil, "", fmt.Errorf("listing the documents of %s: %d shards have failed", x.indexOf(fill), answer.Shards.Failed)
	}
	for _, hit := range answer.Hits.Hits {
		ids = append(ids, hit.ID)
	}
	if len(ids) == listed {
		return ids, answer.Scroll, nil
	}
	// If this fails, the scroll ends by itself after scrollFor.
	_ = x.client.send(ctx, http.MethodDelete, "/_search/scroll", map[string]string{"scroll_id": answer.Scroll}, nil)
	return ids, "", nil
}

// Hashes implements store.Reader. Any write of another program raises the engine's version of a document above the one in its field.
func (x *Index) Hashes(ctx context.Context, fill string, ids []string) (map[string]uint64, error) {
	hashes := make(map[string]uint64, len(ids))
	if ids = slices.DeleteFunc(slices.Clone(ids), func(id string) bool { return !isID(id) }); len(ids) == 0 {
		return hashes, nil
	}
	var answer struct {
		Docs []struct {
			ID      string `json:"_id"`
			Found   bool   `json:"found"`
			Version int64  `json:"_version"`
			Error   cause  `json:"error"`
			Source  struct {
				Kafkasync struct {
					V int64  `json:"v"`
					H string `json:"h"`
				} `json:"kafkasync"`
			} `json:"_source"`
		} `json:"docs"`
	}
	if err := x.client.send(ctx, http.MethodPost, pathOf(x.indexOf(fill), "/_mget?_source_includes=kafkasync"), map[string]any{"ids": ids}, &answer); err != nil {
		return nil, err
	}
	for _, doc := range answer.Docs {
		switch ours := doc.Source.Kafkasync; {
		case doc.Error.Type == indexNotFound:
			return nil, store.ErrLost
		case doc.Error.Type != "":
			return nil, fmt.Errorf("reading document %s of %s: %s", doc.ID, x.indexOf(fill), doc.Error.text())
		case doc.Found && ours.V == doc.Version:
			hashes[doc.ID], _ = strconv.ParseUint(ours.H, hashBase, 64) // 0 if it is none of ours
		case doc.Found:
			hashes[doc.ID] = 0
		}
	}
	return hashes, nil
}

// Count implements store.Reader. It counts what a search finds, so the documents since the engine's last refresh are missing.
func (x *Index) Count(ctx context.Context, fill string) (int64, error) {
	var answer struct{ Count int64 }
	err := x.client.send(ctx, http.MethodGet, pathOf(x.indexOf(fill), "/_count"), nil, &answer)
	return answer.Count, err
}
