package apply

import (
	"context"
	"iter"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/kafka/overtake"
	"github.com/kafkasync/kafkasync/internal/lib/pace"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/write"
)

const (
	// maxRepeatPause is how long the changes of a repeated document may collect.
	maxRepeatPause = 2 * time.Second
	// repeatBurst is the database time that repeated documents may take before the first pause.
	repeatBurst = 250 * time.Millisecond
)

// holdRepeats holds back the repeats of a small batch while their budget is used up. It keeps
// reading: further repeats join them in one load, and it yields the other documents at once.
func (w *work) holdRepeats(ctx context.Context, batch []kafkasync.Message) iter.Seq[*lot] {
	return func(yield func(*lot) bool) {
		account := w.repeatAccount()
		if account == nil || w.retry || len(w.docs) > pace.Small {
			return
		}

		w.markRepeats(w.docs, batch)
		until := time.Now().Add(min(account.Pause(repeatBurst), maxRepeatPause))

		for time.Now().Before(until) && w.mayHoldRepeats() {
			edits := slicesx.WithoutFunc(w.docs, func(d *pendingDoc) bool { return d.repeat })
			if len(edits) == len(w.docs) || len(edits) > pace.Small {
				return
			}

			if len(edits) == 0 {
				if !wait.For(ctx, fetchPollInterval) {
					return
				}
			} else if how := w.sharingOf(edits); how == alone || !yield(&lot{docs: edits, sharing: how}) || w.alone {
				return
			}

			known := len(w.docs)
			messages := w.cursor.Next()
			w.add(messages)
			w.markRepeats(w.docs[known:], messages)
			w.began = time.Now()
		}
	}
}

// mayHoldRepeats is false with a backlog: the changes have collected already, and a pause would add
// to the lag.
func (w *work) mayHoldRepeats() bool {
	return len(w.docs) < write.MaxKeys && !overtake.IsBacklog(w.cursor.Lag()) && !w.endsWithDeletes() && !w.isStopping()
}

// repeatAccount returns the generation's part of repeat_share; nil if repeats are not limited.
func (h *Handler) repeatAccount() *pace.Account {
	if h.repeats.Load() == nil && h.cfg.Repeats != nil {
		h.repeats.CompareAndSwap(nil, h.cfg.Repeats.NewAccount())
	}
	return h.repeats.Load()
}

// markRepeats marks the documents that have only delay messages, or that change for at least the
// third time lately. added are the documents that were new to w when it got the messages.
func (w *work) markRepeats(added []*pendingDoc, messages []kafkasync.Message) {
	for _, d := range added {
		d.repeat = true
	}

	counted := map[*pendingDoc]bool{}
	for i := range messages {
		id, _, ok := w.documentOf(&messages[i])
		d := w.byID[string(id)]
		if !ok || d == nil || messages[i].Delayed != 0 || counted[d] {
			continue
		}

		counted[d] = true
		earlier := w.recent.Add(d.id)
		d.repeat = d.repeat && earlier >= 2
	}
}

// chargeRepeats charges the repeats among docs with their part of a load's time.
func (h *Handler) chargeRepeats(docs []*pendingDoc, took time.Duration) {
	var cost time.Duration
	for _, d := range docs {
		if d.repeat {
			cost += took / time.Duration(len(docs))
		}
	}

	// More debt would only outlast the changes that caused it.
	if account := h.repeatAccount(); cost > 0 && account.Pause(repeatBurst) < maxRepeatPause {
		account.Charge(min(cost, repeatBurst))
	}
}
