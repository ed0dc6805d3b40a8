package leader

import (
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

// embeddingStatus returns the status of a store's vectors; nil if it has none.
func embeddingStatus(counts record.EmbedCounts, known *record.Record, live []record.Report) *api.Embeddings {
	if newest := known.NewestGeneration(); newest == nil || len(newest.Definition.Embeds) == 0 {
		return nil
	}
	status := &api.Embeddings{EmbedCounts: counts}
	for _, gen := range known.ActiveGenerations() {
		status.Pending += mergeProgress(gen.Name, known, live).PendingVectors
	}
	return status
}

// describeMissingEmbeddings describes the vectors that the live generation still lacks, if any. The
// command 'store wait' prints this among the things it did not wait for.
func (w *catchUpWaiter) describeMissingEmbeddings(known *record.Record) []string {
	_, live := w.storeStateAndLiveReports(w.name, nil)
	if n := mergeProgress(known.Served.Name, known, live).PendingVectors; n > 0 {
		return []string{"the pending vectors of " + human.Pluralize(int(n), "document")}
	}
	return nil
}
