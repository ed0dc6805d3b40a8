package embedding

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/kafkasync/kafkasync/internal/store"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

// documentChunk is a subset of the documents of one write. The vectors of a chunk are held in
// memory at the same time.
type documentChunk struct {
	embedder   *Embedder
	call       writeContext
	generation string
	embeds     []record.Embed
	docs       []store.Document
	refused    map[string]error

	missing []missingVector
}

// missingVector identifies a vector that must still be computed for a document's current text.
// Until then, the document keeps its previous vector, if any.
type missingVector struct {
	doc   *store.Document
	embed int // index into documentChunk.embeds and Document.Vectors
	text  *text
}

func (g missingVector) vector() *store.Vector { return &g.doc.Vectors[g.embed] }

func (g missingVector) setValues(values []byte) {
	g.vector().Values, g.vector().Source = values, g.text.source
}

// embedAndWriteToTarget gets a vector for each text in the chunk's documents, and then writes the
// documents to the target. loadedAt is when they were read from the database; the write fails if
// that is more than maxLoadToWriteDelay ago.
func (p *documentChunk) embedAndWriteToTarget(ctx context.Context, loadedAt time.Time) error {
	p.findMissingVectors()
	if err := p.reuseStoredVectors(ctx, p.generation); err != nil {
		return err
	}
	known := &p.call.leader.CachedState().Record
	if served, next := known.Served, known.Next; served != nil && next != nil && next.Name == p.generation && !served.HasLostData() &&
		served.Definition.Place == next.Definition.Place {
		if err := p.reuseStoredVectors(ctx, served.Name); err != nil && !errors.Is(err, store.ErrDataLost) {
			return err
		}
	}
	for i := range p.embeds {
		p.embedField(ctx, i)
	}
	if err := context.Cause(ctx); err != nil {
		return err
	}
	// Use the wall clock: the monotonic clock stops while the machine is suspended.
	if age := time.Now().Round(0).Sub(loadedAt); age > maxLoadToWriteDelay {
		return fmt.Errorf("documents have waited %s for their vectors and may be stale, so they will be reloaded", age.Round(time.Second))
	}
	refused, err := p.embedder.writer.Write(ctx, p.generation, p.docs)
	maps.Copy(p.refused, refused)
	return err
}

// findMissingVectors fills in the documents' vectors from the cache, and lists those that are not
// cached in p.missing.
func (p *documentChunk) findMissingVectors() {
	for i := range p.docs {
		doc := &p.docs[i]
		if doc.Body == nil {
			continue
		}
		doc.Vectors = make([]store.Vector, len(p.embeds))
		for n, t := range extractTexts(doc.Body, p.embeds) {
			if doc.Vectors[n].Field = p.embeds[n].To; t == nil {
				continue
			}
			g := missingVector{doc, n, t}
			if values := p.embedder.cache.cachedVector(t.source); values != nil {
				g.setValues(values)
				p.embedder.counts.reused.Add(1)
			} else {
				p.missing = append(p.missing, g)
			}
		}
	}
}

// reuseStoredVectors reads the documents' existing vectors from the named index, and reuses each
// one whose model and text are unchanged. For a changed text, the old vector stays as a fallback
// until the new one is computed.
func (p *documentChunk) reuseStoredVectors(ctx context.Context, generation string) error {
	if len(p.missing) == 0 {
		return nil
	}
	var ids, fields []string
	for _, g := range p.missing {
		ids = append(ids, g.doc.ID)
	}
	for _, e := range p.embeds {
		fields = append(fields, e.To)
	}
	stored, err := p.embedder.reader.Vectors(ctx, generation, slices.Compact(ids), fields)
	if err != nil {
		return fmt.Errorf("reading the stored vectors: %w", err)
	}
	p.missing = slices.DeleteFunc(p.missing, func(g missingVector) bool {
		for _, v := range stored[g.doc.ID] {
			if v.Source == g.text.source {
				g.setValues(v.Values)
				p.embedder.counts.reused.Add(1)
				return true
			}
			if e := p.embeds[g.embed]; v.Field == e.To && strings.HasPrefix(v.Source, e.Model) && g.vector().Values == nil {
				*g.vector() = v
			}
		}
		return false
	})
	return nil
}

// embedField asks the provider for the missing vectors of one field.
func (p *documentChunk) embedField(ctx context.Context, embed int) {
	gaps := slices.DeleteFunc(slices.Clone(p.missing), func(g missingVector) bool { return g.embed != embed })
	flights, done := make([]inFlightText, len(gaps)), make(chan struct{})
	var own []*text
	for i, g := range gaps {
		var isOwn bool
		if flights[i], isOwn = p.embedder.cache.claimTextIfNew(g.text, done); isOwn {
			own = append(own, g.text)
		}
	}
	if provider := p.embedder.providerForField(p.embeds[embed]); provider != nil {
		provider.embed(ctx, p.call, own)
	}
	p.embedder.cache.storeResults(own)
	close(done) // before waiting for other writes, which may be waiting for this one
	for i, g := range gaps {
		select {
		case <-flights[i].done:
		case <-ctx.Done():
			return
		}
		switch result := flights[i].text; {
		case result.values != nil:
			if g.setValues(result.values); !slices.Contains(own, g.text) {
				p.embedder.counts.reused.Add(1)
			}
		case result.refusal != nil:
			*g.vector() = store.Vector{Field: g.vector().Field}
			g.doc.VectorState, p.refused[g.doc.ID] = store.VectorsRefused, result.refusal
		default:
			g.doc.VectorState = max(g.doc.VectorState, store.VectorsPending)
		}
	}
}

// extractTexts returns the text to embed for each of a document's vector fields, or nil where the
// column is NULL or blank. If a column is not a string, its JSON encoding is used as the text.
func extractTexts(body []byte, embeds []record.Embed) []*text {
	var fields map[string]json.RawMessage
	_ = json.Unmarshal(body, &fields) // a body is an object, or nil
	texts := make([]*text, len(embeds))
	for i, e := range embeds {
		var whole string
		if json.Unmarshal(fields[e.From], &whole) != nil {
			whole = string(fields[e.From])
		}
		if content := truncateUTF8(whole, e.MaxBytes); strings.TrimSpace(content) != "" {
			texts[i] = &text{source: hashOfModelAndText(e, content), content: content, wasCut: len(content) < len(whole)}
		}
	}
	return texts
}

// TextToEmbed returns the text that a document sends to the provider, and whether it was cut.
func TextToEmbed(body []byte, e record.Embed) (content string, wasCut bool) {
	if t := extractTexts(body, []record.Embed{e})[0]; t != nil {
		return t.content, t.wasCut
	}
	return "", false
}

// hashOfModelAndText returns the hash of the model followed by the hash of the text. It is stored
// with each vector, to tell later whether the vector can be reused.
func hashOfModelAndText(e record.Embed, content string) string {
	hash := sha256.Sum256([]byte(content))
	return e.Model + hex.EncodeToString(hash[:16])
}

// truncateUTF8 returns at most limit bytes of s, and splits no character.
func truncateUTF8(s string, limit int) string {
	if len(s) <= limit {
		return s
	}
	for limit > 0 && !utf8.RuneStart(s[limit]) {
		limit--
	}
	return s[:limit]
}
