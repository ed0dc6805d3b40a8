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
		m.Value = nil
		return m.Table == h.cfg.Definition.Table && (m.For == "" || m.For == group)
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
	served := h.cfg.Leader.CachedState().Record.Served
	return h.cfg.Definition.InPlace || served != nil && served.Name == h.cfg.Generation
}

// startOvertaking applies the partition's newest small transactions ahead of w, except to the
// documents in beingWritten. See overtake.Queues.Start.
func (h *Handler) startOvertaking(ctx context.Context, w *work, beingWritten []*pendingDoc) (stop func()) {
	if !h.isReadByApplications() {
		return func() {}
	}
	b := &overtake.Batch{Partition: w.partition, Offset: w.offset, Lag: w.lag, Began: w.began, Held: h.cfg.Writer.IsFailing, OnLag: h.cfg.OnLag}
	for _, d := range beingWritten {
		b.Busy = append(b.Busy, d.id)
	}
	b.Handle = func(waiting context.Context, take func() []kafkasync.Message) error {
		err := h.writeCombined(ctx, waiting, nil, func() ([]*pendingDoc, []source.Commit) {
			edits := work{Handler: h}
			edits.add(take())
			return edits.docs, edits.commits
		})
		if err != nil && waiting.Err() == nil {
			h.cfg.Logger.DebugContext(ctx, "small transactions could not be applied ahead of the backlog; "+
				"they are applied in order instead", "err", err)
		}
		return err
	}
	return h.smallTxns.Start(ctx, b)
}
