package store

import (
	"context"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/pace"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

const (
	// A document is repeated if it was loaded within the last one to two repeatWindows.
	repeatWindow = 2 * maxRepeatPause
	// maxRepeatPause is how long the changes of a repeated document may collect.
	maxRepeatPause = 2 * time.Second
	// repeatBurst is the database time that repeated documents may take before the first pause.
	repeatBurst = 250 * time.Millisecond
	// maxRecentDocuments bounds each half of recentDocuments.
	maxRecentDocuments = 1000
)

// SetRepeatShare sets the fraction of time that the stores of a pipeline may spend on loading the
// same documents again and again. It must be called before the stores run.
func (b *Budgets) SetRepeatShare(share float64) { b.repeats = pace.NewBudget(share) }

// recentDocuments holds the IDs of the documents that small batches have loaded lately.
type recentDocuments struct {
	mu           sync.Mutex
	newer, older map[string]bool
	rotated      time.Time
}

// add adds docs, and reports whether all of them were loaded lately.
func (r *recentDocuments) add(docs []Document) (repeated bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if age := time.Since(r.rotated); age >= repeatWindow || len(r.newer) >= maxRecentDocuments {
		if r.newer, r.older, r.rotated = map[string]bool{}, r.newer, time.Now(); age >= 2*repeatWindow {
			r.older = nil
		}
	}
	repeated = true
	for i := range docs {
		id := docs[i].ID
		repeated, r.newer[id] = repeated && (r.newer[id] || r.older[id]), true
	}
	return repeated
}

// collectRepeats pauses before a batch that only repeats recent documents, if such batches have
// used up their budget. The documents' further changes collect meanwhile, and then cost one load.
// Other documents overtake the pause. The caller calls charge with the time of the batch's load.
func (h *handler) collectRepeats(ctx context.Context, batch []kafkasync.Message, docs []Document) (charge func(time.Duration)) {
	budgets := h.gen.store.cfg.Budgets
	if budgets == nil || budgets.repeats == nil || len(docs) > smallTxnMessages || !h.recent.add(docs) {
		return func(time.Duration) {}
	}
	h.repeats.CompareAndSwap(nil, budgets.repeats.NewAccount())
	account := h.repeats.Load()
	pause := account.Pause(repeatBurst)
	// With a backlog, the changes have collected already, and a pause would add to the lag.
	if pause > 0 && !isOverdue(batch) {
		stop := h.startOvertaking(ctx, batch, docs, true)
		wait.For(ctx, min(pause, maxRepeatPause))
		stop()
	}
	return func(took time.Duration) {
		if pause < maxRepeatPause { // more debt would only outlast the changes that caused it
			account.Charge(min(took, repeatBurst))
		}
	}
}

// isOverdue reports whether a batch has waited for longer than one pause explains.
func isOverdue(batch []kafkasync.Message) bool {
	last := &batch[len(batch)-1]
	return time.Since(last.Committed.Add(last.Delayed)) > maxRepeatPause
}
