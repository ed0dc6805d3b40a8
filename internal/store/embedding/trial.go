package embedding

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/target"
)

const (
	// trialDocuments is how many documents a trial tries, because the target may reject one for
	// another reason than its vector.
	trialDocuments = 3
	// trialPause follows a failed trial. The pending documents then cause the next trial.
	trialPause = 15 * time.Second
	// trialErrorAge ends the report of a failed trial that no document repeats.
	trialErrorAge = 4 * trialPause
	// After the target has rejected maxWastedVectors new vectors in a row, it needs another trial.
	maxWastedVectors = 100
)

// trials keeps a store from paying for vectors that its target rejects. A trial writes a document
// with the vector of the Probe text, and leaves no data behind.
type trials struct {
	running wait.Mutex
	passed  sync.Map // a bool for the name of each generation that had a trial
	failure atomic.Pointer[trialFailure]
	wasted  atomic.Int64
}

type trialFailure struct {
	err error
	at  time.Time
}

// failedWithin returns the error of the last trial, if that has failed within the given time.
func (t *trials) failedWithin(age time.Duration) error {
	if f := t.failure.Load(); f != nil && time.Since(f.at) < age {
		return f.err
	}
	return nil
}

// needsTrial reports whether the generation or one of its models is new.
func (p *part) needsTrial(known *record.Record) bool {
	if passed, tried := p.embedder.trials.passed.Load(p.generation); tried {
		return !passed.(bool)
	}
	return known.Next != nil && known.Next.Name == p.generation ||
		slices.ContainsFunc(p.embeds, func(e record.Embed) bool { return known.Embedding.Probes[e.Model] == nil })
}

// passesTrial reports whether the target is known to store the vectors, after a trial if needed.
func (p *part) passesTrial(ctx context.Context, c writeContext) bool {
	t := &p.embedder.trials
	known := &c.leader.CachedState().Record
	if !p.needsTrial(known) {
		return true
	}

	t.running.Lock()
	defer t.running.Unlock()
	if needed := p.needsTrial(known); !needed || t.failedWithin(trialPause) != nil {
		return !needed
	}

	var vectors []target.Vector
	for _, e := range p.embeds {
		if provider := p.embedder.providerForField(e); provider != nil {
			values := provider.embedProbe(ctx, c)
			if values == nil {
				return false
			}
			vectors = append(vectors, trialVector(e, Probe, values))
		}
	}
	if len(vectors) == 0 {
		return false
	}

	err := p.tryWrite(ctx, vectors)
	t.passed.Store(p.generation, err == nil)
	if err == nil {
		t.failure.Store(nil)
	} else if ctx.Err() == nil {
		t.failure.Store(&trialFailure{fmt.Errorf("no text is embedded until the target stores a trial vector: %w", err), time.Now()})
	}
	return err == nil
}

func (p *part) tryWrite(ctx context.Context, vectors []target.Vector) (err error) {
	candidates := slices.CompactFunc(slices.Clone(p.missing), func(a, b wantedVector) bool { return a.doc == b.doc })
	for _, w := range candidates[:min(len(candidates), trialDocuments)] {
		doc := p.docs[w.doc]
		doc.Vectors = vectors
		if err = p.embedder.writer.TryWrite(ctx, doc); err == nil {
			break
		}
	}
	return err
}

// countWastedVectors requires another trial if the target no longer stores any new vector, as after
// a change of the column's type.
func (p *part) countWastedVectors(rejected map[string]error) {
	t := &p.embedder.trials
	if slices.ContainsFunc(p.missing, func(w wantedVector) bool { return rejected[p.docs[w.doc].ID] == nil }) {
		t.wasted.Store(0)
	} else if t.wasted.Add(int64(len(p.missing))) >= maxWastedVectors {
		t.passed.Store(p.generation, false)
	}
}

// embedProbe returns the vector of the Probe text; nil if the provider is unavailable. It does not
// record the model as used, so that the user may still correct the model's settings.
func (p *provider) embedProbe(ctx context.Context, c writeContext) []byte {
	if err := p.sendWithinLimits(ctx, c, nil); err != nil {
		if !errors.Is(err, errSendDeadline) && ctx.Err() == nil {
			p.recordOutage(err)
		}
		return nil
	}
	return encodeVector(*p.lastProbe.Load())
}

func trialVector(e record.Embed, content string, values []byte) target.Vector {
	v := target.Vector{Field: e.To, Values: values, Source: hashOfModelAndText(e, content)}
	if e.Chunk.Size > 0 {
		return target.Vector{Field: e.To, Chunks: []target.Chunk{{Vector: v, Text: content}}}
	}
	return v
}

// EmbedTrialDocument adds vectors to one document, with one request to each provider, so that
// 'kafkasync check' and 'kafkasync init' can test the settings. It embeds only the first chunk. If
// the document has no text, it gets the vector of the fixed text Probe instead.
func (emb *Embedder) EmbedTrialDocument(ctx context.Context, doc *target.Document) error {
	for _, p := range emb.providers {
		e := p.client.cfg.ReplicatedSettings()
		texts, err := emb.extractTexts(ctx, doc.Body, []record.Embed{e})
		if err != nil {
			return err
		}

		input := []string{Probe}
		if len(texts[0]) > 0 {
			input = append(input, texts[0][0].content)
		}

		last := len(input) - 1
		vectors, _, err := p.client.embed(ctx, input)
		if err == nil && vectors[last] == nil {
			err = errInvalidVector
		}
		if err != nil {
			return fmt.Errorf("embedding a sample text: %w", p.client.explainRequestError(err))
		}

		doc.Vectors = append(doc.Vectors, trialVector(e, input[last], encodeVector(vectors[last])))
	}
	return nil
}
