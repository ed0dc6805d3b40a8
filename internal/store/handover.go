package store

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/condition"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/target"
)

const (
	// stalledAfter is the lag from which a process that writes nothing probes its servers.
	stalledAfter = 2 * time.Second
	probeTimeout = 3 * time.Second
	// After a handover, a process takes work again once its probes have passed for a holding time.
	// That time doubles with each handover, and is reset after an hour without one.
	minHold        = 15 * time.Second
	maxHold        = 16 * time.Minute
	resetHoldAfter = time.Hour
)

// handover is the task that gives the process's partitions and its singleton tasks to the other
// processes, while they reach the database and the target and this process does not.
//
// A stall alone proves nothing, because a lock or a bad document would stall the next process too.
// It only makes all processes of the store probe their servers.
type handover struct {
	store   *Store
	written uint64 // see record.Report.Written; at the previous check

	state                  record.Reach
	failedAt, peerReached  time.Time // the last failed probe, and the last answer with PeerReaches
	handedOverAt, earliest time.Time // the last handover, and the earliest time for the next one
	hold                   time.Duration
}

func (h *handover) check(ctx context.Context) error {
	s := h.store
	before := h.store.leader.CachedState()
	failedBefore := h.state.Stalled && !h.state.Reaches
	h.state.Stalled = h.isStalled() && before.Processes > 1 || h.state.HandedOver

	if !h.state.Stalled && !before.PeerStalled {
		h.state.Reaches = false
		h.publish()
		return nil
	}
	h.publish()

	err := h.probe(ctx)
	if ctx.Err() != nil {
		return nil //nolint:nilerr // the store is paused or stopped
	}

	now := time.Now()
	peerReaches := s.leader.CachedState().PeerReaches
	h.state.Reaches = err == nil
	if err != nil {
		h.failedAt = now
	}
	if peerReaches {
		h.peerReached = now
	}

	switch {
	case h.state.HandedOver:
		h.takeBackIfDue(ctx, now)
	// The peer must have succeeded between two failures here. An outage that all processes share
	// does not begin or end for all of them in the same instant.
	case err != nil && h.state.Stalled && failedBefore && before.PeerReaches && peerReaches && now.After(h.earliest):
		h.handOver(ctx, now, err)
	}
	h.publish()

	if err == nil {
		wait.For(ctx, probeTimeout)
	}
	return nil
}

// isStalled reports whether the process has work or an error, and has written nothing since the
// previous check.
func (h *handover) isStalled() bool {
	r := h.store.leader.reported.Load()
	if r == nil {
		return false
	}

	blocked := r.Conditions.Stopper() != nil
	for _, p := range r.Generations {
		blocked = blocked || p.Lag > stalledAfter
	}

	previous := h.written
	h.written = h.store.written.Load()
	return blocked && h.written == previous
}

// probe uses the connections that the store's work uses, because those are the ones that count.
func (h *handover) probe(ctx context.Context) error {
	cfg := &h.store.cfg
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()

	server := "the target"
	err := cfg.Target.Writer.TryWrite(ctx, target.Document{})
	if d := &cfg.Definition; err == nil && !d.Queue {
		server = "the database"
		_, _, err = cfg.Documents(d.SourceQuery()).Keys(ctx, "", 1)
	}

	if err != nil && errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return fmt.Errorf("%s does not respond within %s", server, probeTimeout)
	}
	return err
}

func (h *handover) handOver(ctx context.Context, now time.Time, why error) {
	h.hold = min(2*h.hold, maxHold)
	if h.hold == 0 || now.Sub(h.handedOverAt) > resetHoldAfter {
		h.hold = minHold
	}

	text := condition.Text{What: "process " + h.store.cfg.Process + " has handed its work to the other processes"}
	text = text.Because(new(condition.Describe(why)))
	text.Fix = "check that process's network and credentials; it takes work again by itself"

	h.handedOverAt = now
	h.state.HandedOver = true
	h.store.handedOver.Store(&condition.Condition{Kind: condition.HandedOver, Effect: condition.Warns, Text: text})

	h.store.cfg.Logger.WarnContext(ctx,
		"this process hands its work to the store's other processes, which reach the database and the target", "err", why)
}

// takeBackIfDue ends a handover that is no longer needed, or that has not helped.
func (h *handover) takeBackIfDue(ctx context.Context, now time.Time) {
	switch {
	case now.Sub(h.peerReached) > record.ProcessTimeout: // a new leader has heard from all by then
		h.earliest = now.Add(h.hold)
	case now.Sub(h.failedAt) < h.hold:
		return
	}

	h.state.HandedOver = false
	h.store.handedOver.Store(nil)
	h.store.cfg.Logger.InfoContext(ctx, "this process takes part in the store's work again")
}

// publish passes the state to the next report, and to the consumers.
func (h *handover) publish() {
	if state := h.state; state != *h.store.reach.Swap(&state) {
		h.store.leader.wakeTasks.Broadcast()
	}
}

func (s *Store) hasHandedOver() bool { return s.reach.Load().HandedOver }
