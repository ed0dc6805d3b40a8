package apply

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/kafka/overtake"
	"github.com/kafkasync/kafkasync/internal/lib/pace"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/write"
)

// repeatAccount returns the generation's part of repeat_share; nil if repeats are not limited.
func (h *Handler) repeatAccount() *pace.Account {
	if h.repeats.Load() == nil && h.cfg.Repeats != nil {
		h.repeats.CompareAndSwap(nil, h.cfg.Repeats.NewAccount())
	}
	return h.repeats.Load()
}

// markRepeats marks the documents that have only delay messages, or that change for at least the
// third time lately. added are the documents that were new to w when it got the messages.
func (h *Handler) markRepeats(w *work, added []*pendingDoc, messages []kafkasync.Message) {
	for _, d := range added {
		d.repeat = true
	}
	counted := map[*pendingDoc]bool{}
	for i := range messages {
		if d := w.byID[string(messages[i].Key)]; d != nil && messages[i].Delayed == 0 && !counted[d] {
			d.repeat, counted[d] = h.recent.Add(d.id) >= 2 && d.repeat, true
		}
	}
}

// collectRepeats holds back the repeats of a small batch while their budget is used up. It keeps
// reading: further repeats join them in one load, and other documents are written at once.
func (h *Handler) collectRepeats(ctx context.Context, w *work, batch []kafkasync.Message) error {
	account := h.repeatAccount()
	if account == nil || w.retry || len(w.docs) > pace.Small {
		return nil
	}
	h.markRepeats(w, w.docs, batch)
	until := time.Now().Add(min(account.Pause(repeatBurst), maxRepeatPause))
	// With a backlog, the changes have collected already, and a pause would add to the lag.
	for time.Now().Before(until) && len(w.docs) < write.MaxKeys && !overtake.IsBacklog(w.cursor.Lag()) && !w.endsWithDeletes() && !w.isStopping() {
		edits := slices.DeleteFunc(slices.Clone(w.docs), func(d *pendingDoc) bool { return d.repeat })
		if len(edits) == len(w.docs) || len(edits) > pace.Small {
			break
		}
		if len(edits) == 0 {
			if !wait.For(ctx, fetchPollInterval) {
				return context.Cause(ctx)
			}
		} else if err := h.writeSmall(ctx, w, edits); errors.Is(err, errWriteAlone) {
			break
		} else if err != nil {
			return err
		}
		known, messages := len(w.docs), w.cursor.Next()
		w.add(messages)
		h.markRepeats(w, w.docs[known:], messages)
		w.began = time.Now()
	}
	return nil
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
