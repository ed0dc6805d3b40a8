package consumertest

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
)

// SearchEngine is an OpenSearch in memory, for the field Transport of opensearch.Config. With it, a
// test runs the real destination, in virtual time. It checks versions, and lets searches see only
// what has been refreshed. It has no mappings or analyzers, and answers only the requests of
// package opensearch. The zero value is ready to use.
type SearchEngine struct {
	mu       sync.Mutex
	indexes  map[string]*searchIndex
	outage   error
	rejected []string
}

// Fail makes all requests fail with err, as in an outage. Fail(nil) ends the failures.
func (e *SearchEngine) Fail(err error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.outage = err
}

// Reject makes the engine refuse the documents with these ids, as a mapping would. It replaces the
// ids of earlier calls.
func (e *SearchEngine) Reject(ids ...string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.rejected = slices.Clone(ids)
}

// Documents returns the documents of an index by their ids, decoded into Row.
func Documents[Row any](t testing.TB, e *SearchEngine, index string) map[string]Row {
	t.Helper()
	e.mu.Lock()
	defer e.mu.Unlock()

	rows := map[string]Row{}
	for _, doc := range cmp.Or(e.indexes[index], new(searchIndex)).existing() {
		var row Row
		if err := json.Unmarshal(doc.source, &row); err != nil {
			t.Fatalf("decoding the document %s of the index %s: %v", doc.id, index, err)
		}
		rows[doc.id] = row
	}
	return rows
}

// object is a JSON object in a response.
type object = map[string]any

func engineError(kind, reason string) object { return object{"type": kind, "reason": reason} }

// RoundTrip implements http.RoundTripper.
func (e *SearchEngine) RoundTrip(r *http.Request) (*http.Response, error) {
	var body []byte
	if r.Body != nil {
		var err error
		body, err = io.ReadAll(r.Body)
		if err := cmp.Or(err, r.Body.Close()); err != nil {
			return nil, err
		}
	}

	status, answer, err := e.respond(r.Method, r.URL.Path, body)
	if err != nil {
		return nil, err
	}

	text, err := json.Marshal(answer)
	if err != nil {
		return nil, err
	}
	return &http.Response{StatusCode: status, Body: io.NopCloser(bytes.NewReader(text)), Request: r}, nil
}

func (e *SearchEngine) respond(method, path string, body []byte) (status int, _ object, err error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.outage != nil {
		return 0, nil, e.outage
	}

	name, endpoint, _ := strings.Cut(strings.TrimPrefix(path, "/"), "/")
	endpoint, _, _ = strings.Cut(endpoint, "/")
	if method == http.MethodPut && endpoint == "" && e.indexes[name] == nil {
		e.create(name)
	}

	index := e.indexes[name]
	if index == nil {
		return http.StatusNotFound, object{"error": engineError("index_not_found_exception", "no such index ["+name+"]")}, nil
	}

	answer := object{}
	switch endpoint {
	case "":
		answer[name] = object{}
	case "_settings", "_mapping":
	case "_refresh":
		index.searchable = index.existing()
	case "_bulk":
		answer, err = index.bulk(body, e.rejected)
	case "_search":
		answer, err = index.search(body)
	case "_count":
		answer, err = index.count(body)
	case "_mget":
		answer, err = index.get(body)
	default:
		err = fmt.Errorf("consumertest: SearchEngine does not implement %s %s", method, path)
	}
	return http.StatusOK, answer, err
}

func (e *SearchEngine) create(name string) {
	if e.indexes == nil {
		e.indexes = map[string]*searchIndex{}
	}
	e.indexes[name] = &searchIndex{documents: map[string]document{}}
}

type searchIndex struct {
	documents  map[string]document // also the deleted ones, whose versions keep older writes out
	searchable []document          // as of the last refresh
	writes     int64
}

type document struct {
	id      string
	version int64
	seqNo   int64
	source  json.RawMessage // nil if it is deleted
}

// existing returns the documents in the order of their last writes.
func (ix *searchIndex) existing() []document {
	all := slices.SortedFunc(maps.Values(ix.documents), func(a, b document) int { return cmp.Compare(a.seqNo, b.seqNo) })
	return slices.DeleteFunc(all, func(d document) bool { return d.source == nil })
}

func (ix *searchIndex) bulk(body []byte, rejected []string) (object, error) {
	type target struct {
		ID      string `json:"_id"`
		Version int64
	}

	var items []object
	for lines := json.NewDecoder(bytes.NewReader(body)); lines.More(); {
		var action struct{ Index, Delete *target }
		if err := lines.Decode(&action); err != nil {
			return nil, err
		}

		to := cmp.Or(action.Index, action.Delete, new(target))
		doc := document{id: to.ID, version: to.Version}
		if action.Index == nil {
			items = append(items, object{"delete": ix.write(doc, false)})
			continue
		}

		if err := lines.Decode(&doc.source); err != nil {
			return nil, err
		}
		items = append(items, object{"index": ix.write(doc, slices.Contains(rejected, doc.id))})
	}
	return object{"items": items}, nil
}

func (ix *searchIndex) write(doc document, isRejected bool) object {
	switch {
	case isRejected:
		return object{"_id": doc.id, "status": http.StatusBadRequest, "error": engineError("mapper_parsing_exception", "failed to parse")}
	case doc.version < ix.documents[doc.id].version:
		return object{"_id": doc.id, "status": http.StatusConflict, "error": engineError("version_conflict_engine_exception", "version conflict")}
	}

	doc.seqNo = ix.writes
	ix.writes++
	ix.documents[doc.id] = doc
	return object{"_id": doc.id, "status": http.StatusOK}
}

// search answers a listing: the documents below a version, in a range of sequence numbers.
func (ix *searchIndex) search(body []byte) (object, error) {
	type ranges struct {
		Range map[string]struct{ Gte, Lte int64 }
	}
	var request struct {
		Size  int
		Sort  [1]map[string]string
		Query struct {
			Bool struct {
				Filter  ranges
				MustNot ranges `json:"must_not"`
			}
		}
	}
	if err := json.Unmarshal(body, &request); err != nil {
		return nil, err
	}

	seqNos := request.Query.Bool.Filter.Range["_seq_no"]
	below := request.Query.Bool.MustNot.Range["kafkasync_version"].Gte

	var hits []object
	for _, d := range ix.searchable {
		if d.seqNo >= seqNos.Gte && d.seqNo <= seqNos.Lte && d.version < below {
			hits = append(hits, object{"_id": d.id, "_source": d.source, "sort": []int64{d.seqNo}})
		}
	}

	if request.Sort[0]["_seq_no"] == "desc" {
		slices.Reverse(hits)
	}
	return object{"hits": object{"hits": hits[:min(len(hits), request.Size)]}}, nil
}

func (ix *searchIndex) count(body []byte) (object, error) {
	var request struct {
		Query struct{ IDs struct{ Values []string } }
	}
	err := json.Unmarshal(body, &request)

	count := 0
	for _, d := range ix.searchable {
		if slices.Contains(request.Query.IDs.Values, d.id) {
			count++
		}
	}
	return object{"count": count}, err
}

func (ix *searchIndex) get(body []byte) (object, error) {
	var request struct{ IDs []string }
	err := json.Unmarshal(body, &request)

	docs := make([]object, len(request.IDs))
	for i, id := range request.IDs {
		source := ix.documents[id].source
		docs[i] = object{"_id": id, "found": source != nil, "_source": source}
	}
	return object{"docs": docs}, err
}
