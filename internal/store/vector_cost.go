package store

import (
	"context"
	"fmt"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/target"
)

// costSampleRows is from how many rows the cost of a reindex is estimated.
const costSampleRows = 100

// announceCost warns if rewriting all documents will embed most texts again. It looks for the
// vectors of a sample, so it needs no list of the causes.
func (v *vectorizer) announceCost(ctx context.Context, known *record.Record) error {
	embeds, gen := v.embeddingSettings(), v.gen
	if len(embeds) == 0 || known.Served == nil && len(known.Embedding.Probes) == 0 {
		return nil
	}
	const doing = "estimating the tokens for the embeddings: %w"
	keys, next, err := gen.loader.documents.Keys(ctx, "", costSampleRows)
	if err != nil {
		return fmt.Errorf(doing, err)
	}
	rows := known.Rows
	if next == "" {
		rows = int64(len(keys))
	}
	var warnings []kafkasync.Fault
	for _, e := range embeds {
		var cost target.EmbedCost
		err := gen.loader.loadDocumentsFromDB(ctx, newDocumentsWithVersion(keys, 0), func(docs []target.Document, _ map[string]error) error {
			return gen.target.Embedder.AddCost(ctx, &cost, known, gen.name, e, docs)
		})
		if err != nil {
			return fmt.Errorf(doing, err)
		}
		if w := cost.Warning(e.To, len(keys), rows); w != nil {
			gen.store.cfg.Logger.WarnContext(ctx, "most texts will be sent to the embedding provider", "fill", gen.name, "why", w.What)
			warnings = append(warnings, *w)
		}
	}
	v.announced.Store(&warnings)
	return nil
}

// costWarnings returns the warnings of announceCost while the generation is being loaded.
func (v *vectorizer) costWarnings() []kafkasync.Fault {
	if next, all := v.gen.store.answer.Load().Record.Next, v.announced.Load(); all != nil && next != nil && next.Name == v.gen.name {
		return *all
	}
	return nil
}
