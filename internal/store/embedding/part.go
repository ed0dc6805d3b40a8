package embedding

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/store/target"
)

// part is a subset of the documents of one write. The vectors of a part are held in memory at the
// same time.
type part struct {
	*plan

	docs     []target.Document
	size     int // estimated bytes of the vectors
	rejected map[string]error

	wanted, missing []wantedVector // all vectors of docs, and those that are not found yet
}

// wantedVector is the place for the vector of one of a document's current texts.
type wantedVector struct {
	doc    int // index into part.docs
	embed  int // index into plan.embeds and Document.Vectors
	text   *text
	vector *target.Vector
}

func (w wantedVector) setValues(values []byte) {
	w.vector.Values = values
	w.vector.Source = w.text.source
}

// add adds a document, with the texts of each of its vector fields.
func (p *part) add(doc target.Document, texts [][]*text) {
	if doc.Body != nil {
		doc.Vectors = make([]target.Vector, len(p.embeds))
	}

	for n := range doc.Vectors {
		field := &doc.Vectors[n]
		field.Field = p.embeds[n].To
		if p.embeds[n].Chunk.Size > 0 {
			field.Chunks = make([]target.Chunk, len(texts[n]))
		}

		for i, t := range texts[n] {
			vector := field
			if field.Chunks != nil {
				field.Chunks[i] = target.Chunk{Start: t.start, Text: t.passage}
				vector = &field.Chunks[i].Vector
			}
			p.wanted = append(p.wanted, wantedVector{len(p.docs), n, t, vector})
		}
	}

	p.docs = append(p.docs, doc)
}

// embedAndWriteToTarget gets a vector for each text in the part's documents, and then writes the
// documents to the target. loadedAt is when they were read from the database; the write fails if
// that is more than target.MaxLoadToWriteDelay ago.
func (p *part) embedAndWriteToTarget(ctx context.Context, c writeContext, loadedAt time.Time) error {
	if err := p.reuseVectors(ctx); err != nil {
		return err
	}
	p.embedder.counts.reused.Add(uint64(len(p.wanted) - len(p.missing)))

	c.isSmallWrite = c.isSmallWrite && len(p.missing) <= maxReservedTexts*len(p.embeds)
	maySpend := len(p.missing) > 0 && p.passesTrial(ctx, c)
	for i := range p.embeds {
		p.embedField(ctx, c, i, maySpend)
	}
	if err := context.Cause(ctx); err != nil {
		return err
	}

	// Use the wall clock: the monotonic clock stops while the machine is suspended.
	if age := time.Now().Round(0).Sub(loadedAt); age > target.MaxLoadToWriteDelay {
		return fmt.Errorf("documents have waited %s for their vectors and may be stale, so they will be reloaded", age.Round(time.Second))
	}

	if p.size > DefaultConcurrency*maxPartBytes {
		// The target's client copies the document several times. A collection that sees these
		// copies lets the heap grow to twice their size, so collect while they do not exist.
		runtime.GC()
		defer runtime.GC()
	}

	rejected, err := p.embedder.writer.Write(ctx, p.generation, p.docs)
	if maySpend && err == nil {
		p.countWastedVectors(rejected)
	}

	maps.Copy(p.rejected, rejected)
	return err
}

// reuseVectors fills in the vectors that are cached or stored, and lists the others in p.missing.
func (p *part) reuseVectors(ctx context.Context) error {
	for _, w := range p.wanted {
		if values := p.embedder.cache.cachedVector(w.text.source); values != nil {
			w.setValues(values)
		} else {
			p.missing = append(p.missing, w)
		}
	}

	for _, generation := range p.sources {
		if len(p.missing) == 0 {
			break
		}

		var ids []string
		for _, w := range p.missing {
			ids = append(ids, p.docs[w.doc].ID)
		}
		stored, err := p.embedder.reader.Vectors(ctx, generation, slices.Compact(ids), p.fields, p.hasChunks)
		if err != nil && (generation == p.generation || !errors.Is(err, target.ErrDataLost)) {
			return fmt.Errorf("reading the stored vectors: %w", err)
		}

		p.reuseStoredVectors(stored)
		p.keepPreviousVectors(stored)
	}
	return nil
}

// reuseStoredVectors reuses each vector whose model and text are unchanged, wherever the text has
// moved.
func (p *part) reuseStoredVectors(stored map[string][]target.Vector) {
	bySource := map[string][]byte{}
	for _, vectors := range stored {
		for _, v := range vectors {
			bySource[v.Source] = v.Values
		}
	}

	p.missing = slices.DeleteFunc(p.missing, func(w wantedVector) bool {
		values := bySource[w.text.source]
		if values != nil {
			w.setValues(values)
		}
		return values != nil
	})
}

// keepPreviousVectors gives a document's changed texts, in order, the vectors of the texts that
// they replace. Searches then still find the document until the new vectors are computed.
func (p *part) keepPreviousVectors(stored map[string][]target.Vector) {
	type use struct {
		doc, embed int
		source     string
	}
	used := map[use]bool{}
	for _, w := range p.wanted {
		used[use{w.doc, w.embed, w.vector.Source}] = true
	}

	var rest []target.Vector
	for i, w := range p.missing {
		if i == 0 || p.missing[i-1].doc != w.doc || p.missing[i-1].embed != w.embed {
			rest = stored[p.docs[w.doc].ID]
		}

		for e := p.embeds[w.embed]; len(rest) > 0 && w.vector.Values == nil; rest = rest[1:] {
			if v := rest[0]; v.Field == e.To && strings.HasPrefix(v.Source, e.Model) && !used[use{w.doc, w.embed, v.Source}] {
				*w.vector = v
			}
		}
	}
}

// embedField asks the provider for the missing vectors of one field. Unless maySpend is set, it
// leaves them pending.
func (p *part) embedField(ctx context.Context, c writeContext, embed int, maySpend bool) {
	gaps := slicesx.Filter(p.missing, func(w wantedVector) bool { return w.embed == embed })
	flights := make([]inFlightText, len(gaps))
	isOwn := make([]bool, len(gaps))
	done := make(chan struct{})
	var own []*text
	for i, w := range gaps {
		flights[i], isOwn[i] = p.embedder.cache.claimTextIfNew(w.text, done)
		if isOwn[i] {
			own = append(own, w.text)
		}
	}

	if provider := p.embedder.providerForField(p.embeds[embed]); provider != nil && maySpend {
		provider.embed(ctx, c, own)
	}
	p.embedder.cache.storeResults(own)
	close(done) // before waiting for other writes, which may be waiting for this one

	for i, w := range gaps {
		select {
		case <-flights[i].done:
		case <-ctx.Done():
			return
		}

		switch result, doc := flights[i].text, &p.docs[w.doc]; {
		case result.values != nil:
			w.setValues(result.values)
			if !isOwn[i] {
				p.embedder.counts.reused.Add(1)
			}
		case result.rejection != nil:
			*w.vector = target.Vector{Field: w.vector.Field}
			doc.VectorState = target.VectorsRejected
			p.rejected[doc.ID] = result.rejection
		default:
			doc.VectorState = max(doc.VectorState, target.VectorsPending)
		}
	}
}
