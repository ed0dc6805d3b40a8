package store

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/target"
	"github.com/kafkasync/kafkasync/source"
)

// passFixture is an in-memory table, versioned target with a Reader, and leader with a served
// generation.
type passFixture struct {
	t          *testing.T
	generation *generation
	reconciler *reconciler
	verifyTask *verifyTask

	mu sync.Mutex
	// The row "hidden" has no document, and the document of "random" differs on every load.
	rows    map[string]string
	docs    map[string]target.Document // a delete leaves its version
	record  record.Record
	seq     int64
	loads   int // of single rows
	writes  int // of single documents
	awaited []source.Commit

	loading   time.Duration // the duration of a statement
	afterLoad func()
	barrier   func()
	catchUp   func() error

	backgroundShare float64
}

// newPassFixture returns a fixture whose target equals its n rows.
func newPassFixture(t *testing.T, n int) *passFixture {
	r := &passFixture{t: t, rows: map[string]string{}, docs: map[string]target.Document{}, seq: 100, afterLoad: func() {}, barrier: func() {}}
	for i := range n {
		r.rows[key(i)], r.docs[key(i)] = "old", target.Document{ID: key(i), Version: 2, Body: body("old")}
	}
	r.record.StartReindexIfNeeded(record.Definition{Pipeline: "shop", Table: "public.t"}, time.Now())
	r.record.ApplyStoreEvent(&record.Event{Generation: r.record.Next.Name, Served: true}, time.Now())
	r.restart()
	return r
}

// foreignBody is the body of a document that another program has written.
const foreignBody = `{"by":"hand"}`

func key(i int) string       { return fmt.Sprintf("%06d", i) }
func body(row string) []byte { return fmt.Appendf(nil, `{"id":"x","name":%q}`, row) }

// restart replaces the process, and keeps the record.
func (r *passFixture) restart() {
	s := New(Config{
		Definition: r.record.Served.Definition, Documents: func(source.Query) source.Documents { return r },
		Target: target.Target{Writer: r, Reader: r}, Report: r.report, Budgets: NewBudgets(Limits{BackgroundShare: r.backgroundShare}),
		CatchUp: func(context.Context) error { return r.catchUp() }, Logger: slog.New(slog.DiscardHandler),
	})
	s.queryErr, s.cfg.Client.Barrier = nil, func(context.Context, consumer.Config) error { r.barrier(); return nil }
	r.generation = newGeneration(s, r.record.Served, func() {})
	r.reconciler, r.verifyTask = &reconciler{gen: r.generation}, &verifyTask{gen: r.generation}
	// Without partitions, a generation falls back to the barrier.
	s.cfg.Client.Ends = func(context.Context, consumer.Config) ([]rdkafka.PartitionOffsets, error) { return nil, nil }
}

func (r *passFixture) report(_ context.Context, report *record.Report) (answer record.Answer, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if report.Event != nil {
		r.record.ApplyStoreEvent(report.Event, time.Now())
	}
	r.seq++
	data, err := json.Marshal(record.Answer{Record: r.record, Now: time.Now(), InCharge: true, Background: true, Seq: r.seq})
	if err != nil {
		return answer, err
	}
	return answer, json.Unmarshal(data, &answer)
}

// run calls a task of the generation once, with the leader's response to a new report.
func (r *passFixture) run(ctx context.Context, do step) error {
	answer, err := r.generation.store.sendStatusToLeader(ctx, record.Report{})
	if err != nil {
		return err
	}
	return do(ctx, answer, answer.Record.Served)
}

// setRows changes the rows in [from, to) without messages. "" deletes them.
func (r *passFixture) setRows(from, to int, row string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for i := from; i < to; i++ {
		if r.rows[key(i)] = row; row == "" {
			delete(r.rows, key(i))
		}
	}
}

// countDifferences returns the number of documents that are wrong, missing or extra.
func (r *passFixture) countDifferences() (n int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for id, row := range r.rows {
		if row != "hidden" && string(r.docs[id].Body) != string(body(row)) {
			n++
		}
	}
	for id, d := range r.docs {
		if row := r.rows[id]; d.Body != nil && (row == "" || row == "hidden") {
			n++
		}
	}
	return n
}

func (r *passFixture) AwaitVisible(_ context.Context, commits []source.Commit) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.awaited = append(r.awaited, commits...)
	return nil
}

func (r *passFixture) Load(ctx context.Context, keys []string, each func(int, []source.Field, error) error) error {
	if !wait.For(ctx, r.loading) {
		return context.Cause(ctx)
	}
	defer r.afterLoad()
	r.mu.Lock()
	defer r.mu.Unlock()
	text := func(name, value string) source.Field {
		return source.Field{Name: name, Value: source.Value{Kind: source.Text, Bytes: []byte(value)}}
	}
	for i, id := range keys {
		r.loads++
		row := r.rows[id]
		if row == "random" {
			row = fmt.Sprint(r.loads)
		}
		if row == "" || row == "hidden" {
			continue
		}
		if err := each(i, []source.Field{text("id", "x"), text("name", row)}, nil); err != nil {
			return err
		}
	}
	return nil
}

func (r *passFixture) Keys(_ context.Context, after string, pageSize int) ([]string, string, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	keys, next := pageOf(slices.Collect(maps.Keys(r.rows)), after, pageSize)
	return keys, next, nil
}

func pageOf(ids []string, after string, pageSize int) (page []string, next string) {
	ids = slices.DeleteFunc(ids, func(id string) bool { return id <= after })
	if slices.Sort(ids); len(ids) > pageSize {
		return ids[:pageSize], ids[pageSize-1]
	}
	return ids, ""
}

func (r *passFixture) Write(_ context.Context, _ string, docs []target.Document) (map[string]error, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, d := range docs {
		if r.writes++; d.Version >= r.docs[d.ID].Version {
			r.docs[d.ID] = d
		}
	}
	return map[string]error{}, nil
}

func (r *passFixture) DeleteBelowVersion(context.Context, string, int64) error { return nil }
func (r *passFixture) TryWrite(context.Context, target.Document) error         { return nil }

func (r *passFixture) DocumentVersions(_ context.Context, _ string, ids []string) (map[string]target.Stored, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	stored := map[string]target.Stored{}
	for _, id := range ids {
		if d := r.docs[id]; d.Body != nil {
			stored[id] = target.Stored{Version: d.Version, Hash: target.Hash(d.Body)}
			if string(d.Body) == foreignBody {
				stored[id] = target.Stored{Version: d.Version}
			}
		}
	}
	return stored, nil
}

func (r *passFixture) DocumentHashes(ctx context.Context, generation string, ids []string) (map[string]uint64, error) {
	stored, err := r.DocumentVersions(ctx, generation, ids)
	hashes := map[string]uint64{}
	for id, one := range stored {
		hashes[id] = one.Hash
	}
	return hashes, err
}

func (r *passFixture) Get(_ context.Context, _ string, ids []string) (docs []target.Document, _ error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, id := range ids {
		if d := r.docs[id]; d.Body != nil {
			docs = append(docs, d)
		}
	}
	return docs, nil
}

func (r *passFixture) existingIDs() (ids []string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for id, d := range r.docs {
		if d.Body != nil {
			ids = append(ids, id)
		}
	}
	return ids
}

func (r *passFixture) List(_ context.Context, _ string, _ int64, after string) ([]string, string, error) {
	ids, next := pageOf(r.existingIDs(), after, maxKeys)
	return ids, next, nil
}

func (r *passFixture) Count(context.Context, string) (int64, error) {
	return int64(len(r.existingIDs())), nil
}
