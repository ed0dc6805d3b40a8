package consumer

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
)

// leaveGroup waits up to Config.Drain for the handlers, commits the offsets and leaves the group.
func (m *groupMember) leaveGroup(ctx context.Context) {
	m.awaitHandlers(ctx)
	m.Leave(ctx)

	m.overdue = slices.Collect(maps.Keys(m.lingering))
	m.status.setAssignment(false, nil)

	m.wakeMu.Lock()
	m.groupClosed = true
	m.wakeMu.Unlock()
	m.group.Close()

	if len(m.lingering) == 0 {
		m.working.Wait()
	}
}

// awaitHandlers waits up to Config.Drain for the handlers to return. It keeps polling, so that the
// process stays in the group, but answers no rebalance. At a shutdown, the other partitions
// continue beside a slow batch (see group.Drain). Their errors are left for the next owner to find.
func (m *groupMember) awaitHandlers(ctx context.Context) {
	m.polls = nil
	m.noResume = ctx.Err() == nil || m.cfg.delivery.Handle != nil

	partitions := m.assignedAndLingering()
	drain := m.NewDrain(partitions)
	for drain.Continue() {
		if !m.noResume {
			_, _, _ = m.startWorkers(ctx)
			_ = m.Commit(false)
		}

		event, err := m.group.Poll(min(time.Until(drain.Deadline)+time.Millisecond, commitEvery))
		if err != nil {
			m.log.InfoContext(ctx, "the consumer lost its group membership while handlers were running", "err", err)
			m.cancelHandlers(partitions)
			m.awaitWorkerExits(ctx, drain)
			return
		}

		if e, ok := event.(rdkafka.Committed); ok {
			_ = m.HandleCommitResult(e.Err)
		} else if e, ok := event.(rdkafka.Revoked); ok && e.Lost {
			m.cancelHandlers(partitions)
		}
		_ = m.handlePendingEvents(ctx)
	}
}

// assignedAndLingering returns every partition that may have a running handler.
func (m *groupMember) assignedAndLingering() []*partition {
	return slices.AppendSeq(slices.Collect(maps.Values(m.Partitions)), maps.Values(m.lingering))
}

// cancelHandlers ends the handlers' contexts, because another member may own their partitions.
func (m *groupMember) cancelHandlers(partitions []*partition) {
	m.noResume = true
	for _, p := range partitions {
		if p.stopWorker() {
			p.cancel(ErrRevoked)
		}
	}
}

// awaitWorkerExits finishes a drain without the group's client, which has failed.
func (m *groupMember) awaitWorkerExits(ctx context.Context, drain *group.Drain[*partition]) {
	for drain.Continue() {
		select {
		case p := <-m.workerExits:
			_ = m.handleWorkerExit(ctx, p)
		case <-time.After(time.Until(drain.Deadline)):
		}
	}
}

// resumePartition undoes stopWorker. It is the callback group.AssignmentConfig.Resume.
func (m *groupMember) resumePartition(p *partition) {
	// What a handler has read through its cursor is gone once its worker has stopped.
	if !m.noResume && p.gap == nil && p.readingStoppedError() == nil && (p.unfinished == nil || m.cfg.delivery.Handle == nil) {
		p.stop = make(chan struct{})
	}
}
