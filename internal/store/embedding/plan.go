package embedding

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/target"
)

// plan is what the parts of one write have in common.
type plan struct {
	embedder   *Embedder
	generation string
	embeds     []record.Embed

	// sources and fields name the generations and fields that may hold reusable vectors.
	sources, fields []string
	hasChunks       bool // in one of these fields
}

func (emb *Embedder) newPlan(known *record.Record, generation string, embeds []record.Embed) *plan {
	p := &plan{embedder: emb, generation: generation, embeds: embeds, sources: []string{generation}}

	live, next := known.Live, known.Next
	if live != nil && next != nil && next.Name == generation && live.Definition.Place == next.Definition.Place {
		if !next.Definition.InPlace && mayShareModel(live.Definition.Embeds, embeds) {
			p.sources = append(p.sources, live.Name)
		}
		embeds = slices.Concat(embeds, live.Definition.Embeds)
	}

	for _, e := range embeds {
		p.hasChunks = p.hasChunks || e.Chunk.Size > 0
		p.fields = slicesx.AppendNew(p.fields, e.To)
	}
	return p
}

// mayShareModel reports whether a generation with the fields old may have vectors to reuse. An
// empty old means unknown, because a stored record may lack the fields.
func mayShareModel(old, embeds []record.Embed) bool {
	return len(old) == 0 || slices.ContainsFunc(old, func(o record.Embed) bool {
		return slices.ContainsFunc(embeds, func(e record.Embed) bool { return e.Model == o.Model })
	})
}

// forEachPart divides docs into parts that fit into one request and into maxPartBytes. A larger
// document is a part by itself.
func (p *plan) forEachPart(ctx context.Context, docs []target.Document, do func(*part) error) error {
	stored, err := p.countStoredChunks(ctx, docs)
	if err != nil || len(docs) == 0 {
		return err
	}

	next := &part{plan: p, rejected: map[string]error{}}
	inputs := 0
	for _, doc := range docs {
		texts, err := p.embedder.extractTexts(ctx, doc.Body, p.embeds)
		if err != nil {
			return err
		}

		size := 0
		n := 1
		batch := DefaultBatchSize - 1
		for i, e := range p.embeds {
			dimensions := assumedDimensions
			if provider := p.embedder.providerForField(e); provider != nil {
				dimensions = cmp.Or(int(provider.dimensions.Load()), dimensions)
				batch = max(batch, provider.maxBatchSize())
			}
			size = size + max(len(texts[i]), stored[doc.ID]/len(p.embeds), 1)*dimensions*bytesPerValue
			n = max(n, len(texts[i]))
		}

		if inputs > 0 && (next.size+size > maxPartBytes || inputs+n > batch) {
			if err := do(next); err != nil {
				return err
			}
			next = &part{plan: p, rejected: map[string]error{}}
			inputs = 0
		}

		next.add(doc, texts)
		next.size = next.size + size
		inputs = inputs + n
	}
	return do(next)
}

// countStoredChunks returns how many chunks the search for reusable vectors may read for each
// document. A text that is short now may have been long before.
func (p *plan) countStoredChunks(ctx context.Context, docs []target.Document) (map[string]int, error) {
	most := map[string]int{}
	counter, ok := p.embedder.reader.(target.ChunkCounter)
	if !ok || !p.hasChunks {
		return most, nil
	}

	for _, generation := range p.sources {
		counts, err := counter.CountChunks(ctx, generation, target.IDs(docs))
		if err != nil && !errors.Is(err, target.ErrDataLost) { // the write reports the loss
			return nil, fmt.Errorf("counting the stored chunks: %w", err)
		}
		for id, n := range counts {
			most[id] = max(most[id], n)
		}
	}
	return most, nil
}

// AddCost implements target.Embedder.
func (emb *Embedder) AddCost(
	ctx context.Context, cost *target.EmbedCost, known *record.Record, generation string, e record.Embed, docs []target.Document,
) error {
	return emb.newPlan(known, generation, []record.Embed{e}).forEachPart(ctx, docs, func(p *part) error {
		err := p.reuseVectors(ctx)
		cost.Texts = cost.Texts + len(p.wanted)
		cost.Missing = cost.Missing + len(p.missing)
		for _, w := range p.missing {
			cost.Tokens += EstimateTokens(w.text.content)
		}
		return err
	})
}
