package store

import (
	"context"
	"fmt"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

// costSampleRows is from how many rows the cost of a reindex is estimated.
const costSampleRows = 100

// EmbedCost is what it would take to write some documents. Each chunk counts as a text.
type EmbedCost struct {
	Texts   int
	Missing int   // texts without a reusable vector
	Tokens  int64 // of the missing texts
}

// Warning returns a warning if most texts of a sample of rows must be embedded; otherwise nil. rows
// is the size of the table, or 0 if unknown.
func (c EmbedCost) Warning(field string, sampled int, rows int64) *kafkasync.Fault {
	if 2*c.Missing <= c.Texts {
		return nil
	}
	scope := "for " + human.Pluralize(int(rows), "row")
	if rows == 0 {
		rows, scope = 1000, "per 1,000 rows"
	}
	return &kafkasync.Fault{
		Class: kafkasync.Wait,
		What: fmt.Sprintf("the field %s has no reusable vector for %d of the first %d texts; embedding them all takes about %s %s",
			field, c.Missing, c.Texts, human.Pluralize(int(c.Tokens*rows/int64(sampled)), "token"), scope),
		Risk: "the provider bills these tokens",
		Fix:  "if that is not intended, restore the previous query and embed settings; tokens_per_day under embed limits the cost",
	}
}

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
		var cost EmbedCost
		err := gen.loader.loadDocumentsFromDB(ctx, newDocumentsWithVersion(keys, 0), func(docs []Document, _ map[string]error) error {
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
