package embedding

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/pace"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/target"
)

const (
	// requestWindow is how long a write may keep starting requests to the embedding API.
	// requestWindow plus requestTimeout must be less than target.MaxLoadToWriteDelay, so that the
	// documents can still be written after the last request.
	requestWindow = 20 * time.Second
	// maxReservedTexts bounds a request in the slot for edits, which must soon be free again.
	maxReservedTexts = 10
	// maxPartBytes bounds the size of the vectors in one part of a write.
	maxPartBytes = 2 << 20
	// assumedDimensions is the vector length used to size parts until the provider has answered.
	assumedDimensions = 1536
)

// Embedder computes the vector embeddings of documents, and writes the documents to a target. It
// implements target.Embedder.
type Embedder struct {
	writer    target.Writer
	reader    target.VectorReader
	providers []*provider

	cache  cache
	counts counts
	trials trials

	// partSlots is a semaphore with one slot for each maxPartBytes in progress, which bounds the
	// memory for vectors.
	partSlots chan struct{}
	// gathering is held while a part takes several slots. Two such parts would block each other.
	gathering   wait.Mutex
	maintaining atomic.Bool
}

type counts struct{ tokens, embedded, reused, cut atomic.Uint64 }

// New returns an embedder that writes to target, with one vector field for each of configs. It
// connects to nothing.
func New(dest target.Target, configs []Config) (*Embedder, error) {
	reader, ok := dest.Reader.(target.VectorReader)
	if !ok {
		return nil, errors.New("the target cannot store vectors and read them back")
	}

	s := &Embedder{writer: dest.Writer, reader: reader, cache: cache{inFlight: map[string]inFlightText{}}}
	concurrency := 0
	for _, cfg := range configs {
		p, err := newProvider(cfg, &s.counts)
		if err != nil {
			return nil, err
		}
		s.providers = append(s.providers, p)
		concurrency = max(concurrency, cap(p.slots))
	}

	s.partSlots = make(chan struct{}, concurrency)
	return s, nil
}

// providerForField returns the provider that computes the embeddings for the given vector field. It
// returns nil if the field's model is no longer in the config file. That happens to the old index
// during a reindex with a new model.
func (emb *Embedder) providerForField(e record.Embed) (found *provider) {
	for _, p := range emb.providers {
		if p.model == e.Model && (found == nil || p.client.cfg.To == e.To) {
			found = p
		}
	}
	return found
}

// CanEmbedNow implements target.Embedder.
func (emb *Embedder) CanEmbedNow(leader target.Leader, embeds []record.Embed) bool {
	return emb.trials.failedWithin(trialPause) == nil && !slices.ContainsFunc(embeds, func(e record.Embed) bool {
		p := emb.providerForField(e)
		return p == nil || p.limits.whyCannotEmbed(leader) != nil
	})
}

// CheckProvidersAndSaveUsage implements target.Embedder.
func (emb *Embedder) CheckProvidersAndSaveUsage(ctx context.Context, leader target.Leader) (err error) {
	if !emb.maintaining.CompareAndSwap(false, true) { // the task of a replaced generation is still running
		return nil
	}
	defer emb.maintaining.Store(false)
	for _, p := range emb.providers {
		err = cmp.Or(err, p.checkAvailability(ctx, leader))
	}
	return cmp.Or(err, emb.trials.failedWithin(trialErrorAge))
}

// Counts implements target.Embedder.
func (emb *Embedder) Counts() record.EmbedCounts {
	c := &emb.counts
	return record.EmbedCounts{
		Tokens:   c.tokens.Load(),
		Embedded: c.embedded.Load(),
		Reused:   c.reused.Load(),
		Cut:      c.cut.Load(),
	}
}

// EmbedAndWrite implements target.Embedder. It splits docs into parts, embeds the parts
// concurrently, and writes each part as soon as its vectors are ready. After an error, the parts
// in progress still complete, because the provider has already billed their texts.
func (emb *Embedder) EmbedAndWrite(
	ctx context.Context, leader target.Leader, generation string, embeds []record.Embed, docs []target.Document,
) (map[string]error, error) {
	began := time.Now()
	c := writeContext{leader: leader, isSmallWrite: len(docs) <= pace.Small, deadline: began.Add(requestWindow)}

	var (
		running  sync.WaitGroup
		mu       sync.Mutex
		firstErr atomic.Pointer[error]
	)
	rejected := map[string]error{}
	total := 0
	err := emb.newPlan(&leader.CachedState().Record, generation, embeds).forEachPart(ctx, docs, func(p *part) error {
		// An edit does not wait for memory. The store runs only a few writes at once.
		release := func() {}
		total += p.size
		if !c.isSmallWrite || total > maxPartBytes {
			var err error
			if release, err = emb.reserveMemory(ctx, p.size); err != nil {
				return err
			}
		}

		if err := firstErr.Load(); err != nil {
			release()
			return *err
		}

		running.Go(func() {
			defer release()
			if err := p.embedAndWriteToTarget(ctx, c, began); err != nil {
				firstErr.CompareAndSwap(nil, &err)
			}

			mu.Lock()
			defer mu.Unlock()
			maps.Copy(rejected, p.rejected)
		})
		return nil
	})

	running.Wait()
	if err := firstErr.Load(); err != nil {
		return nil, *err
	}
	return rejected, cmp.Or(err, context.Cause(ctx))
}

// reserveMemory takes the slots for size bytes of vectors, or all slots if they are too few.
func (emb *Embedder) reserveMemory(ctx context.Context, size int) (release func(), _ error) {
	if size <= maxPartBytes {
		return wait.Acquire(ctx, emb.partSlots, nil)
	}

	emb.gathering.Lock()
	defer emb.gathering.Unlock()

	held := 0
	release = func() {
		for range held {
			<-emb.partSlots
		}
	}

	for ; held < cap(emb.partSlots) && held*maxPartBytes < size; held++ {
		if _, err := wait.Acquire(ctx, emb.partSlots, nil); err != nil {
			release()
			return nil, err
		}
	}
	return release, nil
}
