package store

import (
	"context"
	"time"

	"github.com/kafkasync/kafkasync/internal/store/target"
)

// recountInterval is how often a loading index is searched if several processes write to it. Each
// search makes the engine refresh the index for 30 s, which slows down the load.
const recountInterval = 2 * time.Minute

// loadCount is the last count of a loading index.
type loadCount struct {
	at        time.Time
	processes int
	ofOthers  int64 // the documents that this process has not added
}

// countLoadedDocuments updates and returns the number of documents in a loading index. It adds
// this process's new documents to an earlier count, so it may miss some, but counts none twice.
func (gen *generation) countLoadedDocuments(ctx context.Context, counter target.WriteCounter, processes int) (int64, error) {
	last := gen.loadCount.Load()

	if last == nil || max(processes, last.processes) > 1 && time.Since(last.at) >= recountInterval {
		n, err := gen.target.Reader.Count(ctx, gen.name)
		if err != nil {
			return 0, err
		}

		// The count lacks what the engine has not refreshed yet.
		others := max(0, n-counter.CountAdded(gen.name))
		last = &loadCount{at: time.Now(), processes: processes, ofOthers: others}
		gen.loadCount.Store(last)
	}

	n := max(0, last.ofOthers+counter.CountAdded(gen.name))
	gen.documentCount.Store(n)
	return n, nil
}
