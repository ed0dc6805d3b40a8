package store

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/store/compare"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/target"
	"github.com/kafkasync/kafkasync/internal/store/write"
	"github.com/kafkasync/kafkasync/source"
)

const (
	// explainCatchUp is how long a difference may take to disappear before it is put down to a
	// backlog.
	explainCatchUp = 3 * time.Second
	// maxExplanationBytes keeps an explanation well within the size limit of a status report.
	maxExplanationBytes = 512 << 10
)

// Preview returns the document that the configured query produces for an ID. It needs neither the
// leader nor the target.
func (s *Store) Preview(ctx context.Context, id string) (record.Explanation, error) {
	return newGeneration(s, &record.Generation{Definition: s.cfg.Definition}, nil).explainQuery(ctx, id)
}

// serveExplainRequests answers the leader's 'store explain' requests until ctx ends. It also runs
// during a pause, because each request comes from an operator.
func (s *Store) serveExplainRequests(ctx context.Context) {
	var request record.LeaderRequest
	isNew := func(a *record.Answer) bool {
		latest := a.Requests.Of(record.ToExplain)
		if !a.InCharge || latest.Explain == nil || latest.ID == request.ID {
			return false
		}
		request = latest
		return true
	}

	for s.leader.Await(ctx, isNew) == nil {
		found, err := s.explain(ctx, *request.Explain)
		if text, _ := json.Marshal(found); len(text) > maxExplanationBytes {
			found.Omitted = true
			found.Query, found.Stored = nil, nil
			found.Fields = compare.Examples(found.Fields)
			found.Detail = record.Truncate(found.Detail, record.MaxErrorBytes)
		}

		response := &record.ExplainResponse{Request: request.ID, Explanation: found}
		if err != nil {
			response.Fault = record.FaultFor(err)
			response.Fault.Risk = ""
		}
		_, _ = s.leader.report(ctx, record.Report{Explained: response}) // the command then times out
	}
}

func (s *Store) explain(ctx context.Context, request record.ExplainRequest) (record.Explanation, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, record.ExplainTimeout, fmt.Errorf("timed out after %s", record.ExplainTimeout))
	defer cancel()

	state := &s.leader.CachedState().Record
	known := cmp.Or(state.Live, state.Next)
	if known == nil || known.Stage == record.Planned || known.Definition.Place != s.cfg.Definition.Place {
		if request.Repair {
			return record.Explanation{}, errors.New("the store has not been loaded yet, so there is nothing to repair")
		}
		found, err := s.Preview(ctx, request.ID)
		if found.Reason == record.ReasonUncompared {
			found.Reason = record.ReasonLoading
		}
		return found, err
	}

	s.mu.Lock()
	gen := s.generations[known.Name]
	s.mu.Unlock()
	if gen == nil { // paused
		gen = newGeneration(s, known, nil)
	}

	found, err := gen.explain(ctx, request.ID)
	if err == nil && found.Reason == record.ReasonDrift {
		found, err = gen.explainAfterCatchUp(ctx, request.ID)
	}
	if err == nil && request.Repair {
		err = gen.repairExplained(ctx, &found)
	}
	return found, err
}

// explainAfterCatchUp keeps a change in flight from being reported as drift.
func (gen *generation) explainAfterCatchUp(ctx context.Context, id string) (record.Explanation, error) {
	before, err := gen.explainQuery(ctx, id)
	if err != nil {
		return before, err
	}

	limited, cancel := context.WithTimeout(ctx, explainCatchUp)
	defer cancel()
	caughtUp := gen.store.cfg.CatchUp(limited) == nil

	found, err := gen.explain(ctx, id)
	if found.Reason == record.ReasonDrift && (!caughtUp || !bytes.Equal(before.Query, found.Query)) {
		found.Reason = record.ReasonBacklog
		if caughtUp {
			found.Detail = "the query's document changes from one load to the next"
		}
	}
	return found, err
}

func (gen *generation) repairExplained(ctx context.Context, found *record.Explanation) error {
	if err := gen.rewriteDocuments(ctx, []string{found.ID}); err != nil {
		return fmt.Errorf("rewriting the document, which waits for the pipeline and the store's backlog: %w", err)
	}

	after, err := gen.explain(ctx, found.ID)
	// If the document still differs, the write has failed only if neither side has changed.
	stuck := after.Differs && bytes.Equal(after.Stored, found.Stored) && bytes.Equal(after.Query, found.Query)
	found.Repaired = !stuck && after.Reason != record.ReasonRejected
	if after.Reason == record.ReasonRejected {
		found.Reason = after.Reason
		found.Detail = after.Detail
	}

	return cmp.Or(err, gen.view().Refresh(ctx))
}

// explainQuery runs the query for one ID. It takes no writer slot, because a stalled target may
// hold them all.
func (gen *generation) explainQuery(ctx context.Context, id string) (record.Explanation, error) {
	found := record.Explanation{ID: id, Reason: record.ReasonUncompared}
	if gen.def.Queue {
		return found, errors.New("the store forwards row ids, so it has no documents")
	}

	docs := []target.Document{{ID: id}}
	rejected, _, err := gen.loader.LoadBodies(ctx, docs, write.MaxBytes)
	switch {
	case err != nil:
		return found, fmt.Errorf("running the store's query: %w", err)
	case rejected[id] != nil && gen.lacksRow(ctx, id):
		found.Reason = record.ReasonNoRow
		found.Detail = gen.describeIDs(ctx)
	case rejected[id] != nil:
		found.Reason = record.ReasonRejected
		found.Detail = rejected[id].Error()
	case docs[0].Body != nil:
		found.Query = docs[0].Body
	default:
		found.Reason = record.ReasonNoRow
		table := gen.store.cfg.Documents(source.Query{Table: gen.def.Table, Tenants: gen.def.Tenants})
		err := table.Load(ctx, []string{id}, func(int, []source.Field, error) error {
			found.Reason = record.ReasonFiltered
			return nil
		})
		if err != nil { // the role may have privileges on the query's columns only
			found.Reason = record.ReasonFiltered
			found.Detail = "the row may also be missing, which could not be checked: " + err.Error()
		}
		if found.Reason == record.ReasonNoRow {
			found.Detail = gen.describeIDs(ctx)
		}
	}
	return found, nil
}

// lacksRow tells an ID that no row can have, such as a number beyond the key's type, from a row
// that the query fails for. Both make the query fail.
func (gen *generation) lacksRow(ctx context.Context, id string) bool {
	absent, err := gen.loader.KeysWithoutRow(ctx, []string{id})
	return err == nil && len(absent) > 0
}

// describeIDs says what the IDs of the store's documents consist of, because an application may
// know a row by another ID. It omits what the database does not tell.
func (gen *generation) describeIDs(ctx context.Context) string {
	cfg := &gen.store.cfg
	table := source.Query{Table: gen.def.Table, Tenants: gen.def.Tenants}

	columns, err := cfg.Columns(ctx, source.Query{Table: table.Table, Tenants: table.Tenants, Exact: true}) // for KeyOrder
	key := source.KeyColumns(columns)
	if err != nil || len(key) == 0 {
		return ""
	}

	slices.SortFunc(key, func(a, b source.ResultColumn) int { return cmp.Compare(a.KeyOrder, b.KeyOrder) })
	names := source.ColumnNames(key)
	text := "an id is the value of the column " + names[0]
	if len(names) > 1 {
		text = "an id is a JSON array of " + human.List(names)
	}

	if ids, _, err := cfg.Documents(table).Keys(ctx, "", 1); err == nil && len(ids) > 0 {
		text += ", such as " + ids[0]
	}
	return text
}

// explain compares one document with the query. It calls each difference that it cannot explain
// drift; the leader knows further causes.
func (gen *generation) explain(ctx context.Context, id string) (record.Explanation, error) {
	found, err := gen.explainQuery(ctx, id)
	if err != nil {
		return found, err
	}

	edited := false
	if gen.target.Reader != nil {
		if edited, err = gen.compareStored(ctx, &found); err != nil {
			return found, fmt.Errorf("reading the stored document: %w", err)
		}
	}

	if found.Reason == record.ReasonNoRow && found.Differs { // the target knows the ID, so its form is right
		found.Detail = "the table has no row with this id"
	}

	switch why := gen.cachedRaftState().Rejections()[id]; {
	case found.Reason == record.ReasonRejected:
	case why != "":
		found.Reason = record.ReasonRejected
		found.Detail = why
	case found.Differs && edited:
		found.Reason = record.ReasonEdited
	case found.Differs:
		found.Reason = record.ReasonDrift
	case found.Compared && found.Query != nil:
		found.Reason = record.ReasonCurrent

		pending, err := gen.vectors.listDocsAwaitingEmbedding(ctx, write.MaxKeys)
		if slices.Contains(pending, id) {
			found.Reason = record.ReasonVector
		} else if total := gen.vectors.pendingVectors.Load(); total > int64(len(pending)) {
			found.Detail = fmt.Sprintf("it may be among the %d documents that wait for a vector", total)
		}
		return found, err
	}
	return found, nil
}

// compareStored adds the stored document and its differences to found. It reports whether the
// target knows that another program has changed the document.
func (gen *generation) compareStored(ctx context.Context, found *record.Explanation) (edited bool, err error) {
	found.Differs, edited, err = compare.Document(ctx, gen.view(), found.ID, found.Query)
	if err != nil {
		return false, err
	}
	found.Compared = true

	docs, err := gen.target.Reader.Get(ctx, gen.name, []string{found.ID})
	if err != nil || len(docs) == 0 || docs[0].Body == nil {
		return edited || len(docs) > 0, err
	}

	stored, wanted := fieldsOf(docs[0].Body), fieldsOf(found.Query)
	if stored == nil { // a Redis value can be anything
		found.Stored, err = json.Marshal(string(docs[0].Body))
		return true, err
	}

	if wanted["kafkasync"] == nil {
		delete(stored, "kafkasync")
	}
	for _, e := range gen.vectors.embeddingSettings() {
		delete(stored, e.To)
	}

	if found.Differs && wanted != nil {
		// A table, the only target with a Watcher, returns its rows without their key columns.
		found.Fields = changedFields(wanted, stored, gen.target.Watcher != nil)
		found.OrderOnly = record.DiffersOnlyInOrder(wanted, stored, found.Fields)
	}

	found.Stored, err = json.Marshal(stored)
	return edited, err
}

// fieldsOf returns the fields of a JSON object, or nil for anything else.
func fieldsOf(body []byte) (fields map[string]json.RawMessage) {
	if json.Unmarshal(body, &fields) != nil {
		return nil
	}
	return fields
}

// changedFields returns the sorted names of the fields that differ, or that one document lacks.
func changedFields(wanted, stored map[string]json.RawMessage, storedOnly bool) []string {
	all := maps.Clone(stored)
	if !storedOnly {
		maps.Copy(all, wanted)
	}
	return slices.DeleteFunc(slices.Sorted(maps.Keys(all)), func(name string) bool {
		var a, b bytes.Buffer
		return json.Compact(&a, wanted[name]) == nil && json.Compact(&b, stored[name]) == nil && a.String() == b.String()
	})
}
