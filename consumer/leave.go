package consumer

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
)

// drainAtShutdown waits for the running handlers while the member goes on as usual, so that a slow
// batch holds up only its own partition. See group.Drain.
func (m *groupMember) drainAtShutdown(ctx context.Context) {
	if m.cfg.delivery.Cursors { // no partition would resume
		return
	}
	drain := m.NewDrain(slices.Collect(maps.Values(m.Partitions)))
	m.drainUntil = drain.Deadline
	for m.handlePendingEvents(ctx) == nil && drain.Continue() {
		limit, err := m.startWorkers(ctx)
		if err != nil || m.commitAndPoll(ctx, min(limit, commitEvery, time.Until(drain.Deadline)+time.Millisecond)) != nil {
			return // leaveGroup waits for the rest of the time
		}
	}
}

// resumePartition undoes stopWorker. It is the callback group.AssignmentConfig.Resume.
func (m *groupMember) resumePartition(p *partition) {
	// What a handler has read through its cursor is gone once its worker has stopped.
	if p.gap == nil && p.readingStoppedError() == nil && (p.unfinished == nil || !m.cfg.delivery.Cursors) {
		p.stop, p.stopping = make(chan struct{}), false
	}
}

// leaveGroup waits up to Config.Drain for the handlers, commits the offsets and leaves the group.
func (m *groupMember) leaveGroup(ctx context.Context) {
	partitions := slices.Collect(maps.Values(m.Partitions))
	for _, p := range partitions {
		p.stopWorker()
	}
	m.awaitHandlers(ctx, slices.AppendSeq(partitions, maps.Values(m.lingering)))
	m.Leave(ctx)
	m.status.setJoined(false)
	m.wakeMu.Lock()
	m.groupClosed = true
	m.wakeMu.Unlock()
	m.group.Close()
	if len(m.lingering) == 0 {
		m.working.Wait()
	}
}

// awaitHandlers waits up to Config.Drain for the partitions' handlers to return. It keeps polling,
// so that the process stays in the group.
func (m *groupMember) awaitHandlers(ctx context.Context, partitions []*partition) {
	for until := cmp.Or(m.drainUntil, time.Now().Add(m.cfg.Drain)); time.Now().Before(until); {
		if !slices.ContainsFunc(partitions, func(p *partition) bool { return p.busy }) {
			return
		}
		event, err := m.group.Poll(min(time.Until(until)+time.Millisecond, commitEvery))
		if err != nil {
			m.log.InfoContext(ctx, "the consumer lost its group membership while handlers were running", "err", err)
			return
		}
		if e, ok := event.(rdkafka.Revoked); ok && e.Lost {
			for _, p := range partitions {
				if p.busy {
					p.cancel(ErrRevoked)
				}
			}
		}
		for more := true; more; {
			select {
			case p := <-m.workerExits:
				_ = m.handleWorkerExit(ctx, p) // a gap that OnGap rejected is detected again later
			default:
				more = false
			}
		}
	}
}

// runningHandlers tracks the handler calls that are in progress during one call of Run. It is kept
// when the consumer rejoins the group, because a handler may still be running then. A reassigned
// partition must wait for its previous handler.
type runningHandlers struct {
	workerExits chan *partition // partitions whose workers have exited
	// This channel is closed when Run returns, so that a worker that exits later does not block.
	runReturned chan struct{}
	lingering   map[rdkafka.PartitionKey]*partition // revoked, but their handlers still run
}

func newRunningHandlers() *runningHandlers {
	return &runningHandlers{workerExits: make(chan *partition, 16), runReturned: make(chan struct{}), lingering: map[rdkafka.PartitionKey]*partition{}}
}

// stopTracking stops tracking the handlers, and returns ErrDrain if a handler is still running.
func (h *runningHandlers) stopTracking() error {
	for more := true; more; {
		select {
		case p := <-h.workerExits:
			delete(h.lingering, p.PartitionKey)
		default:
			more = false
		}
	}
	close(h.runReturned)
	if len(h.lingering) == 0 {
		return nil
	}
	var still []string
	for at := range h.lingering {
		still = append(still, fmt.Sprintf("partition %d of topic %s", at.Number, at.Topic))
	}
	slices.Sort(still)
	return fmt.Errorf("%w: %v", ErrDrain, still)
}
