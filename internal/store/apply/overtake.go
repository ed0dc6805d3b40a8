package apply

import (
	"context"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/kafka/overtake"
	"github.com/kafkasync/kafkasync/internal/kafka/tail"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source"
)

// Tail reads the newest messages while the consumer lags, so that small transactions can be written
// ahead of the backlog. group is the name of the generation's consumer group.
func (h *Handler) Tail(ctx context.Context, read overtake.TailFunc, options tail.Options, group string) {
	err := h.smallTxns.Follow(ctx, read, options, func(m *kafkasync.Message) bool {
		id, owner, ok := h.documentOf(m)
		if owner != "" { // package overtake compares keys with the IDs that are being written
			m.Table = h.cfg.Definition.Table
			m.Key = id
		}

		m.Value = nil
		return ok && !m.Routine && (m.For == "" || m.For == group)
	})
	if err != nil { // not fatal: the consumer reports Kafka errors
		h.cfg.Logger.WarnContext(ctx, "the store temporarily cannot prioritize small transactions over its backlog; "+
			"those transactions will wait behind the backlog",
			"err", err)
		wait.For(ctx, overtake.TailDuration)
	}
}

// isReadByApplications reports whether applications read the documents of this generation: it is
// the live generation, or it overwrites the live documents in place.
func (h *Handler) isReadByApplications() bool {
	live := h.cfg.Leader.CachedState().Record.Live
	return h.cfg.Definition.InPlace || live != nil && live.Name == h.cfg.Generation
}

// startOvertaking applies the partition's newest small transactions ahead of w, except to the
// documents in beingWritten. See overtake.Queues.Start.
func (w *work) startOvertaking(ctx context.Context, beingWritten []*pendingDoc) (stop func()) {
	// Each of w's writes waits for an overtaking one, which would wait for a lagging replica.
	if !w.isReadByApplications() || w.cfg.Loader.ReplicaWait() > overtake.MaxWait {
		return func() {}
	}

	b := &overtake.Batch{
		Partition: w.partition,
		Offset:    w.offset,
		Lag:       w.lag,
		Began:     w.began,
		Held:      w.cfg.Writer.IsFailing,
		OnLag:     w.cfg.OnLag,
	}
	for _, d := range beingWritten {
		b.Busy = append(b.Busy, d.id)
	}

	b.Handle = func(waiting context.Context, take func() []kafkasync.Message) error {
		err := w.writeAhead(ctx, waiting, func() ([]*pendingDoc, []source.Commit) {
			edits := work{Handler: w.Handler}
			edits.add(take())
			return edits.docs, edits.commits
		})
		if err != nil && waiting.Err() == nil {
			w.cfg.Logger.DebugContext(ctx, "small transactions could not be applied ahead of the backlog; "+
				"they are applied in order instead", "err", err)
		}
		return err
	}

	return w.smallTxns.Start(ctx, b)
}

// writeAhead takes small transactions through the stages wait, load and write. It records nothing,
// because their messages are applied again in order. See waitCombined for the two contexts.
func (h *Handler) writeAhead(ctx, waiting context.Context, take takeFunc) error {
	t, err := h.waitCombined(ctx, waiting, nil, take, func(ctx context.Context, t *turn) bool {
		t.err = h.load(ctx, t, func(loaded part) error { return h.write(ctx, t, loaded) })
		return true
	})
	if err != nil {
		return err
	}
	return t.err
}
