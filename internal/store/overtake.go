package store

import (
	"context"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/kafka/overtake"
	"github.com/kafkasync/kafkasync/internal/kafka/tail"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/source"
)

// tailSmallTxnsWhileLagging reads the newest messages while the consumer lags, so that small
// transactions can be written ahead of the backlog.
func (h *handler) tailSmallTxnsWhileLagging(ctx context.Context, _ *record.Answer, _ *record.Generation) error {
	cfg := &h.gen.store.cfg
	options := tail.Options{Brokers: cfg.Brokers, Properties: cfg.Kafka, Token: cfg.Token, Topic: h.gen.def.Topic}
	err := h.smallTxns.Follow(ctx, cfg.Client.Tail, options, func(m *kafkasync.Message) bool {
		m.Value = nil
		return m.Table == h.gen.def.Table && (m.For == "" || m.For == h.group.Name)
	})
	if err != nil { // not fatal: the consumer reports Kafka errors
		cfg.Logger.WarnContext(ctx, "the store temporarily cannot prioritize small transactions over its backlog; "+
			"those transactions will wait behind the backlog",
			"err", err)
		wait.For(ctx, overtake.TailDuration)
	}
	return nil
}

// isReadByApplications reports whether applications read the documents of this generation: it is
// the live generation, or it overwrites the live documents in place.
func (gen *generation) isReadByApplications() bool {
	served := gen.store.answer.Load().Record.Served
	return gen.def.InPlace || served != nil && served.Name == gen.name
}

// startOvertaking applies the partition's newest small transactions ahead of w, except to the
// documents in beingWritten. See overtake.Queues.Start.
func (h *handler) startOvertaking(ctx context.Context, w *work, beingWritten []*pendingDoc) (stop func()) {
	if !h.gen.isReadByApplications() {
		return func() {}
	}
	b := &overtake.Batch{Partition: w.partition, Offset: w.offset, Lag: w.lag, Began: w.began, Held: h.gen.failures.has, OnLag: h.gen.store.wakeTasks.Broadcast}
	for _, d := range beingWritten {
		b.Busy = append(b.Busy, d.id)
	}
	b.Handle = func(waiting context.Context, take func() []kafkasync.Message) error {
		err := h.writeCombined(ctx, waiting, nil, func() ([]*pendingDoc, []source.Commit) {
			edits := work{gen: h.gen}
			edits.add(take())
			return edits.docs, edits.commits
		})
		if err != nil && waiting.Err() == nil {
			h.gen.store.cfg.Logger.DebugContext(ctx, "small transactions could not be applied ahead of the backlog; "+
				"they are applied in order instead", "err", err)
		}
		return err
	}
	return h.smallTxns.Start(ctx, b)
}
