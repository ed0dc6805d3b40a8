package embedding

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/kafkasync/kafkasync/internal/store"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

const (
	// requestWindow is how long a write may keep starting requests to the embedding API.
	// requestWindow plus requestTimeout must be less than maxLoadToWriteDelay, so that the
	// documents can still be written after the last request.
	requestWindow = 20 * time.Second
	// maxLoadToWriteDelay is the longest allowed time between loading a document and writing it. A
	// later write could resurrect a deleted document. Package store has the same limit.
	maxLoadToWriteDelay = time.Minute
	// A write of at most maxSmallWriteDocuments documents is probably a user's edit, so it gets its
	// embeddings ahead of bulk writes.
	maxSmallWriteDocuments = 10
	// maxChunkBytes bounds the size of the vectors in one chunk of documents.
	maxChunkBytes = 2 << 20
	// assumedDimensions is the vector length used to size chunks of documents until the provider
	// has answered.
	assumedDimensions = 1536
)

// Embedder computes the vector embeddings of documents, and writes the documents to a target. It
// implements store.Embedder.
type Embedder struct {
	writer    store.Writer
	reader    store.VectorReader
	providers []*provider
	cache     cache
	counts    counts
	// chunkSlots is a semaphore with one slot for each chunk of documents in progress, which bounds
	// the memory for vectors. smallWriteSlot is one more slot, reserved for writes of only a few
	// documents.
	chunkSlots, smallWriteSlot chan struct{}
	maintaining                atomic.Bool
}

type counts struct{ tokens, embedded, reused, cut atomic.Uint64 }

// New returns an embedder that writes to target, with one vector field for each of configs. It
// connects to nothing.
func New(target store.Target, configs []Config) (*Embedder, error) {
	reader, ok := target.Reader.(store.VectorReader)
	if !ok {
		return nil, errors.New("the target cannot store vectors and read them back")
	}
	s := &Embedder{writer: target.Writer, reader: reader, smallWriteSlot: make(chan struct{}, 1)}
	concurrency := 0
	for _, cfg := range configs {
		p, err := newProvider(cfg, &s.counts)
		if err != nil {
			return nil, err
		}
		s.providers, concurrency = append(s.providers, p), max(concurrency, cap(p.slots))
	}
	s.chunkSlots = make(chan struct{}, concurrency)
	return s, nil
}

// providerForField returns the provider that computes the embeddings for the given vector field. It
// returns nil if the field's model is no longer in the config file. That happens to the old index
// during a reindex with a new model.
func (s *Embedder) providerForField(e record.Embed) (found *provider) {
	for _, p := range s.providers {
		if p.model == e.Model && (found == nil || p.client.cfg.To == e.To) {
			found = p
		}
	}
	return found
}

// CanEmbedNow implements store.Embedder.
func (s *Embedder) CanEmbedNow(leader store.Leader, embeds []record.Embed) bool {
	return !slices.ContainsFunc(embeds, func(e record.Embed) bool {
		p := s.providerForField(e)
		return p == nil || p.limits.whyCannotEmbed(leader) != nil
	})
}

// CheckProvidersAndSaveUsage implements store.Embedder.
func (s *Embedder) CheckProvidersAndSaveUsage(ctx context.Context, leader store.Leader) (err error) {
	if !s.maintaining.CompareAndSwap(false, true) { // the task of a replaced generation is still running
		return nil
	}
	defer s.maintaining.Store(false)
	for _, p := range s.providers {
		err = cmp.Or(err, p.checkAvailability(ctx, leader))
	}
	return err
}

// Counts implements store.Embedder.
func (s *Embedder) Counts() record.EmbedCounts {
	c := &s.counts
	return record.EmbedCounts{Tokens: c.tokens.Load(), Embedded: c.embedded.Load(), Reused: c.reused.Load(), Cut: c.cut.Load()}
}

// EmbedAndWrite implements store.Embedder. It splits docs into chunks, embeds the chunks
// concurrently, and writes each chunk as soon as its vectors are ready. After an error, the chunks
// in progress still complete, because the provider has already billed their texts.
func (s *Embedder) EmbedAndWrite(ctx context.Context, leader store.Leader, generation string, embeds []record.Embed, docs []store.Document) (map[string]error, error) {
	began := time.Now()
	c := writeContext{leader: leader, isSmallWrite: len(docs) <= maxSmallWriteDocuments, deadline: began.Add(requestWindow)}
	var (
		running  sync.WaitGroup
		mu       sync.Mutex
		firstErr atomic.Pointer[error]
	)
	refused := map[string]error{}
	for len(docs) > 0 {
		release, ok := acquireSlot(ctx, s.chunkSlots, s.smallWriteSlot, c.isSmallWrite)
		if !ok {
			break
		}
		if firstErr.Load() != nil {
			release()
			break
		}
		n := min(len(docs), s.documentsPerChunk(embeds))
		p := &documentChunk{embedder: s, call: c, generation: generation, embeds: embeds, docs: slices.Clone(docs[:n]), refused: map[string]error{}}
		docs = docs[n:]
		running.Go(func() {
			defer release()
			if err := p.embedAndWriteToTarget(ctx, began); err != nil {
				firstErr.CompareAndSwap(nil, &err)
			}
			mu.Lock()
			defer mu.Unlock()
			maps.Copy(refused, p.refused)
		})
	}
	running.Wait()
	if err := firstErr.Load(); err != nil {
		return nil, *err
	}
	return refused, context.Cause(ctx)
}

// documentsPerChunk returns how many documents are embedded and written together.
func (s *Embedder) documentsPerChunk(embeds []record.Embed) int {
	var dimensions, batch int64 = 0, DefaultBatchSize - 1
	for _, e := range embeds {
		if p := s.providerForField(e); p != nil {
			dimensions, batch = dimensions+cmp.Or(p.dimensions.Load(), assumedDimensions), max(batch, p.maxBatchSize())
		} else {
			dimensions += assumedDimensions
		}
	}
	return int(max(min(batch, maxChunkBytes/(bytesPerValue*dimensions)), 1))
}

// EmbedTrialDocument adds vectors to one document, with one request to each provider, so that
// 'kafkasync check' and 'kafkasync init' can test the settings. If the document has no text, it
// gets the vector of the fixed text Probe instead.
func (s *Embedder) EmbedTrialDocument(ctx context.Context, doc *store.Document) error {
	for _, p := range s.providers {
		e, input := p.client.cfg.ReplicatedSettings(), []string{Probe}
		if texts := extractTexts(doc.Body, []record.Embed{e}); texts[0] != nil {
			input = append(input, texts[0].content)
		}
		vectors, _, err := p.client.embed(ctx, input)
		if err != nil {
			return fmt.Errorf("embedding a sample text: %w", p.client.explainRequestError(err))
		}
		last := len(input) - 1
		doc.Vectors = append(doc.Vectors, store.Vector{Field: e.To, Values: encodeVector(vectors[last]), Source: hashOfModelAndText(e, input[last])})
	}
	return nil
}
