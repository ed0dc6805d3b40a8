// Package memtest holds a table, a target and a leader in memory, for the tests of a store's parts.
package memtest

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/target"
	"github.com/kafkasync/kafkasync/internal/store/write"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

// World is a table, a versioned target with a Reader, and a leader with a live generation.
type World struct {
	sourcetest.PlainDocuments

	Mu sync.Mutex
	// The row "hidden" has no document, and the document of "random" differs on every load. The
	// target refuses the content of "ugly".
	Rows   map[string]string
	Docs   map[string]target.Document // a delete leaves its version
	Record record.Record

	Seq     int64
	Loads   int // of single rows
	Probes  int // of single keys
	Writes  int // of single documents
	Counts  int // of all documents
	Awaited []source.Commit

	Loading   time.Duration // the duration of a statement
	Probing   time.Duration // the same for a statement that reads only keys
	AfterLoad func()
	Hurry     atomic.Int64 // see record.ToHurry

	answer atomic.Pointer[record.Answer]
	polled wait.Signal
}

// New returns a world whose target equals its n rows.
func New(n int) *World {
	w := &World{Rows: map[string]string{}, Docs: map[string]target.Document{}, Seq: 100, AfterLoad: func() {}}
	for i := range n {
		w.Rows[Key(i)] = "old"
		w.Docs[Key(i)] = target.Document{ID: Key(i), Version: 2, Body: Body("old")}
	}

	w.Record.StartReindexIfNeeded(record.Definition{Pipeline: "shop", Table: "public.t"}, time.Now())
	w.Record.ApplyStoreEvent(&record.Event{Generation: w.Record.Next.Name, Live: true}, time.Now())
	w.answer.Store(&record.Answer{Record: w.Record})
	return w
}

// ForeignBody is the body of a document that another program has written.
const ForeignBody = `{"by":"hand"}`

// Key returns the key of row i.
func Key(i int) string { return fmt.Sprintf("%06d", i) }

// Body returns the document of a row.
func Body(row string) []byte { return fmt.Appendf(nil, `{"id":"x","name":%q}`, row) }

// Report answers a status report, as the leader does.
func (w *World) Report(_ context.Context, report *record.Report) (answer record.Answer, err error) {
	w.Mu.Lock()
	defer w.Mu.Unlock()

	if report.Event != nil {
		w.Record.ApplyStoreEvent(report.Event, time.Now())
	}
	w.Seq++

	data, err := json.Marshal(record.Answer{
		Record:   w.Record,
		Now:      time.Now(),
		InCharge: true,
		Seq:      w.Seq,
		Requests: record.LeaderRequests{{Kind: record.ToHurry, ID: w.Hurry.Load()}},
	})
	if err == nil {
		err = json.Unmarshal(data, &answer)
	}

	w.answer.Store(new(answer))
	w.polled.Broadcast()
	return answer, err
}

// CachedState implements target.Leader.
func (w *World) CachedState() *record.Answer { return w.answer.Load() }

// Send implements target.Leader.
func (w *World) Send(ctx context.Context, e record.Event) error {
	_, err := w.Report(ctx, &record.Report{Event: &e})
	return err
}

// Poll fetches the leader's current answer.
func (w *World) Poll(ctx context.Context) (*record.Answer, error) {
	answer, err := w.Report(ctx, &record.Report{})
	return &answer, err
}

// Await blocks until the latest answer meets a condition.
func (w *World) Await(ctx context.Context, met func(*record.Answer) bool) error {
	for next := w.polled.Next(); !met(w.CachedState()); next = w.polled.Next() {
		select {
		case <-next:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return nil
}

// WriteConfig returns the config of the live generation, with w as its target and its leader.
func (w *World) WriteConfig() *write.Config {
	return &write.Config{
		Generation: w.Record.Live.Name,
		Definition: w.Record.Live.Definition,
		Target:     target.Target{Writer: w, Reader: w},
		Leader:     w,
		MayRun:     func() error { return nil },
		Slots:      make(write.Slots, write.MaxWriters),
		Memory:     &write.Pool{},
		Meter:      &write.Meter{},
		Written:    new(atomic.Uint64),
		Logger:     slog.New(slog.DiscardHandler),
	}
}

// SetRows changes the rows in [from, to) without messages. "" deletes them.
func (w *World) SetRows(from, to int, row string) {
	w.Mu.Lock()
	defer w.Mu.Unlock()

	for i := from; i < to; i++ {
		w.Rows[Key(i)] = row
		if row == "" {
			delete(w.Rows, Key(i))
		}
	}
}

// CountDifferences returns the number of documents that are wrong, missing or extra.
func (w *World) CountDifferences() (n int) {
	w.Mu.Lock()
	defer w.Mu.Unlock()

	for id, row := range w.Rows {
		if row != "hidden" && string(w.Docs[id].Body) != string(Body(row)) {
			n++
		}
	}
	for id, d := range w.Docs {
		if row := w.Rows[id]; d.Body != nil && (row == "" || row == "hidden") {
			n++
		}
	}
	return n
}

// AwaitVisible implements source.Documents.
func (w *World) AwaitVisible(_ context.Context, commits []source.Commit) error {
	w.Mu.Lock()
	defer w.Mu.Unlock()
	w.Awaited = append(w.Awaited, commits...)
	return nil
}

// Load implements source.Documents.
func (w *World) Load(ctx context.Context, keys []string, each func(int, []source.Field, error) error) error {
	if !wait.For(ctx, w.Loading) {
		return context.Cause(ctx)
	}
	source.RecordTime(ctx, w.Loading, 0)

	defer w.AfterLoad()
	w.Mu.Lock()
	defer w.Mu.Unlock()

	text := func(name, value string) source.Field {
		return source.Field{Name: name, Value: source.Value{Kind: source.Text, Bytes: []byte(value)}}
	}

	for i, id := range keys {
		w.Loads++
		row := w.Rows[id]
		if row == "random" {
			row = fmt.Sprint(w.Loads)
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

// Keys implements source.Documents.
func (w *World) Keys(_ context.Context, after string, pageSize int) ([]string, string, error) {
	w.Mu.Lock()
	defer w.Mu.Unlock()
	keys, next := pageOf(slices.Collect(maps.Keys(w.Rows)), after, pageSize)
	return keys, next, nil
}

// KeysOnly implements source.Documents.
func (w *World) KeysOnly() source.Documents { return keysOnly{w} }

type keysOnly struct{ *World }

func (o keysOnly) Load(ctx context.Context, keys []string, each func(int, []source.Field, error) error) error {
	if !wait.For(ctx, o.Probing) {
		return context.Cause(ctx)
	}
	source.RecordTime(ctx, o.Probing, 0)

	o.Mu.Lock()
	defer o.Mu.Unlock()

	for i, id := range keys {
		o.Probes++
		if o.Rows[id] == "" {
			continue
		}
		if err := each(i, nil, nil); err != nil {
			return err
		}
	}
	return nil
}

func pageOf(ids []string, after string, pageSize int) (page []string, next string) {
	ids = slices.DeleteFunc(ids, func(id string) bool { return id <= after })
	slices.Sort(ids)
	if len(ids) > pageSize {
		return ids[:pageSize], ids[pageSize-1]
	}
	return ids, ""
}

// Write implements target.Writer.
func (w *World) Write(_ context.Context, _ string, docs []target.Document) (map[string]error, error) {
	w.Mu.Lock()
	defer w.Mu.Unlock()

	rejected := map[string]error{}
	for _, d := range docs {
		w.Writes++
		if string(d.Body) == string(Body("ugly")) {
			rejected[d.ID] = target.ContentError{Err: errors.New("ugly")}
		} else if d.Version >= w.Docs[d.ID].Version {
			w.Docs[d.ID] = d
		}
	}
	return rejected, nil
}

// DeleteBelowVersion implements target.Writer.
func (w *World) DeleteBelowVersion(context.Context, string, int64) error { return nil }

// TryWrite implements target.Writer.
func (w *World) TryWrite(context.Context, target.Document) error { return nil }

// DocumentVersions implements target.VersionReader.
func (w *World) DocumentVersions(_ context.Context, _ string, ids []string) (map[string]target.Stored, error) {
	w.Mu.Lock()
	defer w.Mu.Unlock()

	stored := map[string]target.Stored{}
	for _, id := range ids {
		if d := w.Docs[id]; d.Body != nil {
			stored[id] = target.Stored{Version: d.Version, Hash: target.Hash(d.Body)}
			if string(d.Body) == ForeignBody {
				stored[id] = target.Stored{Version: d.Version}
			}
		}
	}
	return stored, nil
}

// DocumentHashes implements target.Reader.
func (w *World) DocumentHashes(ctx context.Context, generation string, ids []string) (map[string]uint64, error) {
	stored, err := w.DocumentVersions(ctx, generation, ids)
	hashes := map[string]uint64{}
	for id, one := range stored {
		hashes[id] = one.Hash
	}
	return hashes, err
}

// CountOf implements target.Reader.
func (w *World) CountOf(ctx context.Context, generation string, ids []string) (int, error) {
	hashes, err := w.DocumentHashes(ctx, generation, ids)
	return len(hashes), err
}

// Get implements target.Reader.
func (w *World) Get(_ context.Context, _ string, ids []string) (docs []target.Document, _ error) {
	w.Mu.Lock()
	defer w.Mu.Unlock()

	for _, id := range ids {
		if d := w.Docs[id]; d.Body != nil {
			docs = append(docs, d)
		}
	}
	return docs, nil
}

// ExistingIDs returns the IDs of the documents in the target.
func (w *World) ExistingIDs() (ids []string) {
	w.Mu.Lock()
	defer w.Mu.Unlock()

	for id, d := range w.Docs {
		if d.Body != nil {
			ids = append(ids, id)
		}
	}
	return ids
}

// List implements target.Reader.
func (w *World) List(_ context.Context, _ string, _ int64, after string) ([]string, string, error) {
	ids, next := pageOf(w.ExistingIDs(), after, 1000)
	return ids, next, nil
}

// Count implements target.Reader.
func (w *World) Count(context.Context, string) (int64, error) {
	n := len(w.ExistingIDs())

	w.Mu.Lock()
	defer w.Mu.Unlock()
	w.Counts++
	return int64(n), nil
}

// NoBacklog is a group.Backlog without messages.
type NoBacklog struct{}

// Lag returns 0.
func (NoBacklog) Lag() int64 { return 0 }

// Next returns nil.
func (NoBacklog) Next() []kafkasync.Message { return nil }

// MarkDone does nothing.
func (NoBacklog) MarkDone(int64) {}
