package embedding

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/devstack/devembed"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/target"
)

const (
	dimensions = 32
	apiKey     = "sk-very-secret"
)

// fixture is a step with an in-memory target, leader and connection to the provider.
type fixture struct {
	target.Reader // only VectorReader is used
	target.Writer // only Write and TryWrite are used

	t        *testing.T
	cfg      Config
	step     *Embedder
	provider *devembed.Provider
	latency  func(texts int) time.Duration
	// refuse returns the status with which a request fails, or 0.
	refuse func(texts []string) int

	mu          sync.Mutex
	record      record.Record
	processes   int
	generations map[string]map[string]target.Document
	writeErr    error
	rejection   error    // of every document with a vector
	read        []string // the generations whose vectors were read
	largestRead int      // vectors
	largest     int      // bytes of vectors in one write
}

func newFixture(t *testing.T, cfg Config) *fixture {
	cfg.From, cfg.To = "text", "embedding"
	cfg.URL, cfg.APIKey, cfg.Model = "http://provider/v1", apiKey, "small"

	f := &fixture{
		t:           t,
		cfg:         cfg,
		provider:    &devembed.Provider{Dimensions: dimensions, APIKey: apiKey},
		generations: map[string]map[string]target.Document{},
	}
	f.latency = func(int) time.Duration { return 0 }

	f.record.StartReindexIfNeeded(record.Definition{Embeds: []record.Embed{cfg.ReplicatedSettings()}}, time.Now())
	f.restart()
	return f
}

// restart replaces the process, and keeps the target and the record.
func (f *fixture) restart() {
	var err error
	if f.step, err = New(target.Target{Writer: f, Reader: f}, []Config{f.cfg}); err != nil {
		f.t.Fatal(err)
	}
	f.step.providers[0].client.http.Transport = f
}

// reindex serves the newest generation, and starts another with the current config.
func (f *fixture) reindex() (live *record.Generation) {
	f.record.ApplyStoreEvent(&record.Event{Generation: f.record.Next.Name, Live: true}, time.Now())
	changed := record.Definition{Hash: "new", Embeds: []record.Embed{f.cfg.ReplicatedSettings()}}
	f.record.StartReindexIfNeeded(changed, time.Now())
	f.restart()
	return f.record.Live
}

func (f *fixture) RoundTrip(r *http.Request) (*http.Response, error) {
	var in struct{ Input []string }
	body, _ := r.GetBody()
	if err := json.NewDecoder(body).Decode(&in); err != nil {
		return nil, err
	}

	w := httptest.NewRecorder()
	if f.refuse != nil {
		if status := f.refuse(in.Input); status != 0 {
			w.WriteHeader(status)
			return w.Result(), nil
		}
	}

	if wait.For(r.Context(), f.latency(len(in.Input))) {
		f.provider.ServeHTTP(w, r)
	}
	if err := r.Context().Err(); err != nil {
		return nil, err
	}
	return w.Result(), nil
}

func (f *fixture) CachedState() *record.Answer {
	f.mu.Lock()
	defer f.mu.Unlock()
	answer := &record.Answer{Now: time.Now(), Processes: f.processes}
	if text, err := json.Marshal(f.record); err != nil || json.Unmarshal(text, &answer.Record) != nil {
		f.t.Error("got a record that does not survive JSON, want a copy")
	}
	return answer
}

func (f *fixture) Send(_ context.Context, e record.Event) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.record.ApplyStoreEvent(&e, time.Now())
	return nil
}

func (f *fixture) Write(_ context.Context, generation string, docs []target.Document) (map[string]error, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.writeErr != nil {
		return nil, f.writeErr
	}
	if f.generations[generation] == nil {
		f.generations[generation] = map[string]target.Document{}
	}

	size := 0
	rejected := map[string]error{}
	for _, d := range docs {
		if f.rejection != nil && len(vectorsOf(d)) > 0 {
			rejected[d.ID] = f.rejection
			continue
		}
		f.generations[generation][d.ID] = d
		size = size + len(d.AppendVectors(nil))
	}
	f.largest = max(f.largest, size)
	return rejected, nil
}

func (f *fixture) TryWrite(context.Context, target.Document) error { return f.rejection }

// vectorsOf returns the vectors of a document and of its chunks.
func vectorsOf(d target.Document) (all []target.Vector) {
	for _, v := range d.Vectors {
		all = append(all, v)
		for _, c := range v.Chunks {
			all = append(all, target.Vector{Field: v.Field, Values: c.Values, Source: c.Source})
		}
	}
	return slices.DeleteFunc(all, func(v target.Vector) bool { return v.Values == nil })
}

func (f *fixture) CountChunks(_ context.Context, generation string, ids []string) (map[string]int, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	counts := map[string]int{}
	for _, id := range ids {
		counts[id] = len(vectorsOf(f.generations[generation][id]))
	}
	return counts, nil
}

func (f *fixture) Vectors(
	_ context.Context, generation string, ids, fields []string, hasChunks bool,
) (map[string][]target.Vector, error) {
	f.mu.Lock()
	defer f.mu.Unlock()

	found := map[string][]target.Vector{}
	n := 0
	f.read = append(f.read, generation)
	for _, id := range ids {
		d := f.generations[generation][id]
		if !hasChunks {
			d.Vectors = slices.DeleteFunc(slices.Clone(d.Vectors), func(v target.Vector) bool {
				return v.Chunks != nil
			})
		}
		found[id] = slices.DeleteFunc(vectorsOf(d), func(v target.Vector) bool {
			return !slices.Contains(fields, v.Field)
		})
		n += len(found[id])
	}
	f.largestRead = max(f.largestRead, n)
	return found, nil
}

func (f *fixture) ListDocsAwaitingEmbedding(
	_ context.Context, generation string, _ int,
) (ids []string, total int64, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for id, d := range f.generations[generation] {
		if d.VectorState == target.VectorsPending {
			ids = append(ids, id)
		}
	}
	return ids, int64(len(ids)), nil
}

func document(id int, text string, price int) target.Document {
	body, _ := json.Marshal(map[string]any{"id": id, "text": text, "price": price})
	return target.Document{ID: strconv.Itoa(id), Version: 2, Body: body}
}

// documents returns n documents whose texts have 10 tokens.
func documents(n int, name string, price int) (docs []target.Document) {
	for id := range n {
		docs = append(docs, document(id, fmt.Sprintf("%-30s%10d", name, id), price))
	}
	return docs
}

func (f *fixture) writeTo(generation *record.Generation, docs ...target.Document) map[string]error {
	f.t.Helper()
	rejected, err := f.step.EmbedAndWrite(f.t.Context(), f, generation.Name, generation.Definition.Embeds, docs)
	if err != nil {
		f.t.Error(err)
	}
	return rejected
}

func (f *fixture) write(docs ...target.Document) map[string]error {
	f.t.Helper()
	return f.writeTo(f.CachedState().Record.NewestGeneration(), docs...)
}

func (f *fixture) stored(id int) target.Document {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.generations[f.record.NewestGeneration().Name][strconv.Itoa(id)]
}

func (f *fixture) countPending() int {
	ids, _, _ := f.ListDocsAwaitingEmbedding(f.t.Context(), f.CachedState().Record.NewestGeneration().Name, 0)
	return len(ids)
}

// embedAllPending does what a store does until no vector is pending.
func (f *fixture) embedAllPending(docs []target.Document) {
	f.t.Helper()
	for began := time.Now(); f.countPending() > 0; wait.For(f.t.Context(), 5*time.Second) {
		if time.Since(began) > 48*time.Hour {
			f.t.Fatalf("got %d pending vectors, want none", f.countPending())
		}
		if f.step.CheckProvidersAndSaveUsage(f.t.Context(), f) == nil {
			f.write(docs...)
		}
	}
}

// requireVector checks that a document has the configured model's vector of a text.
func (f *fixture) requireVector(d target.Document, text string) {
	f.t.Helper()
	var got []float32
	want := devembed.FakeEmbedding(f.cfg.Model, text, f.provider.Dimensions)
	if err := json.Unmarshal(d.Vectors[0].Values, &got); err != nil || !slices.Equal(got, want) {
		f.t.Fatalf("document %s: got the vector %.40s and %v, want that of %q", d.ID, d.Vectors[0].Values, err, text)
	}
}

// requireCurrentVectors checks that the target has the documents with the vectors of their texts.
func (f *fixture) requireCurrentVectors(docs ...target.Document) {
	f.t.Helper()
	for _, d := range docs {
		var row struct {
			ID   int
			Text string
		}
		_ = json.Unmarshal(d.Body, &row)
		got := f.stored(row.ID)
		if got.VectorState != target.VectorsCurrent || got.ContentHashForTarget() != target.Hash(d.Body) {
			f.t.Fatalf("got %s in the state %d, want %s with a current vector", got.Body, got.VectorState, d.Body)
		}
		f.requireVector(got, row.Text)
	}
}

func (f *fixture) checkEmbeddedCount(after string, want int) {
	f.t.Helper()
	if got, _ := f.provider.ReadAndResetRequestCounts(); got != want {
		f.t.Errorf("after %s: got %d texts embedded, want %d", after, got, want)
	}
}
