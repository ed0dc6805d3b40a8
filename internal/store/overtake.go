package store

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/source"
)

// tailSmallTxnsWhileLagging reads the newest messages while the consumer lags, so that small
// transactions can be written ahead of the backlog.
func (h *handler) tailSmallTxnsWhileLagging(ctx context.Context, _ *record.Answer, _ *record.Generation) error {
	if !h.smallTxns.hasLaggedRecently() {
		return nil
	}
	var watcher sync.WaitGroup
	defer watcher.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	watcher.Go(func() {
		for wait.For(ctx, time.Second) && h.smallTxns.hasLaggedRecently() {
		}
		cancel()
	})
	h.smallTxns.startTail()
	err := h.gen.store.tailTopic(ctx, h.gen.def.Topic, h.tailStart, func(m kafkasync.Message) error {
		isChange := m.Op == kafkasync.Created || m.Op == kafkasync.Updated || m.Op == kafkasync.Deleted
		if isChange && m.Delayed == 0 && m.Table == h.gen.def.Table && (m.For == "" || m.For == h.group.Name) {
			h.smallTxns.add(&m)
		}
		return nil
	})
	if ctx.Err() == nil { // not fatal: the consumer reports Kafka errors
		h.gen.store.cfg.Logger.WarnContext(ctx, "the store temporarily cannot prioritize small transactions over its backlog; "+
			"those transactions will wait behind the backlog",
			"err", err)
		wait.For(ctx, tailDuration)
	}
	return nil
}

// tailStart goes back into the backlog. Tailing begins only once the store has noticed its lag, and
// by then thousands of messages of a bulk change may have followed an edit.
func (h *handler) tailStart(partition int32, partitions int, end int64) int64 {
	start := end - maxCombined
	oldest, _ := h.inFlight.Load(partition)
	if m, ok := oldest.(unfinished); ok {
		start = min(start, max(m.offset, end-int64(maxRewind/partitions)))
	}
	return start
}

// isReadByApplications reports whether applications read the documents of this generation: it is
// the live generation, or it overwrites the live documents in place.
func (gen *generation) isReadByApplications() bool {
	served := gen.store.answer.Load().Record.Served
	return gen.def.InPlace || served != nil && served.Name == gen.name
}

// startOvertaking applies the partition's newest small transactions ahead of w, except to the
// documents in beingWritten. It begins at once behind a backlog, and otherwise when w turns out to
// be slow. stop ends that, and waits for the last write.
//
// Only the partition's message handler may call this function, and it must call stop before it
// moves on, so that a document never has two writers. Otherwise such a write could load a row,
// stall while the handler applies a truncate, and then write the deleted row back.
func (h *handler) startOvertaking(ctx context.Context, w *work, beingWritten []*pendingDoc) (stop func()) {
	if !h.gen.isReadByApplications() {
		return func() {}
	}
	lagsAt := w.began.Add(maxEditWait)
	if isBacklog(w.lag) {
		lagsAt = w.began
	}
	delay := time.Until(lagsAt)
	// The end of a bulk change competes with other partitions' backlogs for the writer slots.
	if w.lag > maxSmall && h.smallTxns.hasLaggedRecently() {
		delay = 0
	}
	// Canceling this context ends the waits, but not a write, which uses the parent context.
	running, cancel := context.WithCancel(ctx)
	beingWritten, ended := slices.Clone(beingWritten), make(chan struct{})
	timer := time.AfterFunc(delay, func() {
		defer close(ended)
		h.overtake(ctx, running, w, beingWritten, lagsAt)
	})
	return func() {
		if cancel(); !timer.Stop() {
			<-ended
		}
	}
}

func isBacklog(messages int64) bool { return messages >= minBacklog }

// overtake writes queued small transactions until running ends. From lagsAt on, it keeps the end of
// the topic tailed.
func (h *handler) overtake(ctx, running context.Context, w *work, beingWritten []*pendingDoc, lagsAt time.Time) {
	busy := make(map[string]bool, len(beingWritten))
	for _, d := range beingWritten {
		busy[d.id] = true
	}
	ready := func(m *kafkasync.Message) bool {
		return m.Offset >= w.offset && !busy[string(m.Key)] && !h.gen.failures.has(string(m.Key))
	}
	take := func() ([]*pendingDoc, []source.Commit) {
		edits := work{gen: h.gen}
		edits.add(h.smallTxns.take(w.partition, ready))
		return edits.docs, edits.commits
	}
	for running.Err() == nil {
		if !time.Now().Before(lagsAt) && h.smallTxns.markLagging() {
			h.gen.store.wakeTasks.Broadcast() // starts tailSmallTxnsWhileLagging
		}
		if found, arrived := h.smallTxns.has(w.partition, ready); !found {
			select {
			case <-arrived:
			case <-time.After(txnGap):
			case <-running.Done():
			}
		} else if err := h.writeCombined(ctx, running, nil, take); err != nil && running.Err() == nil {
			h.gen.store.cfg.Logger.DebugContext(ctx, "small transactions could not be applied ahead of the backlog; "+
				"they are applied in order instead", "err", err)
			wait.For(running, maxEditWait)
		}
	}
}
