package setup

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/control/database"
	"github.com/kafkasync/kafkasync/internal/control/worker"
	"github.com/kafkasync/kafkasync/internal/lib/finding"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/store/embedding"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/target"
	"github.com/kafkasync/kafkasync/source"
)

// checkEmbeddings checks a store's embedding settings, with one request to each provider. It adds
// the returned vectors to sampleDoc. A later check writes sampleDoc to the store's target, and so
// also tests whether the target accepts the vectors' dimensions.
func checkEmbeddings(ctx context.Context, cfg *config.Config, one *worker.Store, sampleDoc *target.Document) (found []kafkasync.Finding) {
	step, ok := one.Target.Embedder.(*embedding.Embedder)
	if !ok {
		return nil
	}

	if err := step.EmbedTrialDocument(ctx, sampleDoc); err != nil {
		found = append(found, kafkasync.FindingOf(finding.EmbeddingModel, err))
		sampleDoc.Vectors = nil
	}
	for i, v := range sampleDoc.Vectors {
		e := &one.Embed[i]
		found = append(found, finding.OK(finding.EmbeddingModel,
			fmt.Sprintf("the model %s returns %s for the field %s", e.Model, human.Pluralize(v.Dimensions(), "dimension"), e.To)))
	}

	if sampleDoc.Body == nil { // the query check (S02) or the sample check (S04) reports why
		return found
	}

	keys, next, loads, err := loadSampleRepeatedly(ctx, one)
	if err != nil {
		return append(found, kafkasync.FindingOf(finding.EmbeddingText, err))
	}

	rows := int64(len(keys))
	if next != "" {
		rows = estimateRows(ctx, cfg, one)
	}

	for _, e := range one.Embed {
		var texts [len(loads)][]string
		var cut int
		for n := range loads {
			if texts[n], cut, err = textsToEmbed(ctx, step, e, loads[n]); err != nil {
				return append(found, kafkasync.FindingOf(finding.EmbeddingText, err))
			}
		}

		found = append(found, checkTextToEmbedIsStable(e, keys, texts)...)
		found = append(found, estimateEmbeddingTokens(e, texts[0], cut, rows))
		if one.Document != "" && cmp.Or(texts[0]...) == "" { // no column list reveals a typo
			found = append(found, finding.Warning(finding.EmbeddingText,
				fmt.Sprintf("no sample document has text in the field %q", e.From),
				"such documents get no vector",
				"set from to a field of the object in the column "+one.Document))
		}
		found = append(found, checkVectorsAreReusable(ctx, one.Target, e, keys, loads[0], rows)...)
	}
	return found
}

// textsToEmbed returns the text that each document sends to the provider, and how many are cut.
func textsToEmbed(ctx context.Context, step *embedding.Embedder, e embedding.Config, bodies [][]byte) (texts []string, cut int, err error) {
	for _, body := range bodies {
		text, wasCut, err := step.TextToEmbed(ctx, body, e.ReplicatedSettings())
		if err != nil {
			return nil, 0, err
		}

		texts = append(texts, text)
		if wasCut {
			cut++
		}
	}
	return texts, cut, nil
}

// checkVectorsAreReusable warns if a target is already loaded, but the config file would embed most
// texts again.
func checkVectorsAreReusable(
	ctx context.Context, dest target.Target, e embedding.Config, keys []string, bodies [][]byte, rows int64,
) []kafkasync.Finding {
	claims, _ := dest.Owners.ListOwners(ctx) // the target check (S03) reports this error
	at := slices.IndexFunc(claims, func(c target.Ownership) bool { return c.Live && c.Generation != "" })
	if at < 0 {
		return nil
	}

	docs := make([]target.Document, len(keys))
	for i, key := range keys {
		docs[i] = target.Document{ID: key, Body: bodies[i]}
	}

	var cost target.EmbedCost
	err := dest.Embedder.AddCost(ctx, &cost, &record.Record{}, claims[at].Generation, e.ReplicatedSettings(), docs)
	if w := cost.Warning(e.To, len(keys), rows); err == nil && w != nil {
		return []kafkasync.Finding{finding.WarningOf(finding.EmbeddingTokens, w)}
	}
	return nil
}

// checkTextToEmbedIsStable reports an error if a document's text to embed differs each time the
// document is loaded.
func checkTextToEmbedIsStable(e embedding.Config, keys []string, texts [3][]string) []kafkasync.Finding {
	for i, key := range keys {
		if texts[0][i] != texts[1][i] && texts[1][i] != texts[2][i] {
			return []kafkasync.Finding{finding.Error(finding.EmbeddingText,
				fmt.Sprintf("the column %s has a different text on every load of the row %s", e.From, key),
				"every write would send the text to the embedding provider again",
				"remove the current time and random values from the text, and add an ORDER BY to its aggregates")}
		}
	}
	return nil
}

// estimateEmbeddingTokens estimates from sample documents how many tokens it takes to embed the
// whole table. rows is the table's row count, or 0 if unknown.
func estimateEmbeddingTokens(e embedding.Config, sample []string, cut int, rows int64) kafkasync.Finding {
	var tokens int64
	for _, text := range sample {
		tokens += embedding.EstimateTokens(text)
	}

	perRow := float64(tokens) / float64(max(len(sample), 1))
	f := finding.OK(finding.EmbeddingTokens,
		fmt.Sprintf("a full load of %s needs about %s per 1,000 rows", e.To, human.Pluralize(int(1000*perRow), "token")))
	if rows > 0 {
		total := int(perRow * float64(rows))
		f.What = fmt.Sprintf("a full load of %s needs about %s for %s", e.To, human.Pluralize(total, "token"), human.Pluralize(int(rows), "row"))
		if e.TokensPerDay > 0 && total > e.TokensPerDay {
			f.What += fmt.Sprintf(", which takes %d days at tokens_per_day", (total+e.TokensPerDay-1)/e.TokensPerDay)
		}
	}

	if cut > 0 && e.Chunk.Size > 0 {
		f.What += fmt.Sprintf("; %d of the first %d texts are cut after %s", cut, len(sample), human.Pluralize(e.Chunk.Max, "chunk"))
	} else if cut > 0 {
		f.What += fmt.Sprintf("; %d of the first %d texts are cut at %s bytes", cut, len(sample), human.WithCommas(e.ReplicatedSettings().MaxBytes))
	}
	return f
}

// estimateRows returns the size of a store's table from the database's statistics; 0 without them.
func estimateRows(ctx context.Context, cfg *config.Config, one *worker.Store) int64 {
	db, err := database.New(cfg, pipelineOf(cfg, one), one.Router, false, slog.New(slog.DiscardHandler))
	if err != nil {
		return 0
	}

	reader, err := db.Read(ctx)
	if err != nil {
		return 0
	}
	defer func() { _ = reader.Close() }() // nothing was written, so the error does not matter

	progress, err := reader.Next(ctx, source.Page{Table: one.Table, Limit: 1}, &source.Batch{})
	if err != nil || progress.Total < sampleRows {
		return 0
	}
	return progress.Total
}
