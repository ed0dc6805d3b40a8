package pipeline

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/sink"
)

// ErrReadAgain means that some rows were not published, because they may have been deleted or
// changed since they were read. There are two causes:
//   - Deletes or changes since the read are forgotten, because they are too old or too many.
//   - A row has a recent tombstone, but cannot safely be omitted.
var ErrReadAgain = errors.New("the backfill must reread some rows, because they may have changed since they were read")

const (
	// partSize is how many rows of a page are published together. The whole page in one burst would
	// hold up the streamed changes, and slow down the concurrent read of the next page.
	partSize = 1024
	// While streamed changes wait to be published, the backfill pauses after each part of a page
	// for pauseFactor times as long as the part took to publish.
	pauseFactor = 2
	// maxTotalPause limits the total pause while one page of rows is published, because a page that
	// gets too old may have to be read again.
	maxTotalPause = 2 * time.Second
)

// BackfillPublisher publishes existing rows alongside the change stream, under the same lease. It
// has its own sink, because Kafka handles the requests of a connection in order and changes would
// queue behind the rows. Its methods may be called until the run ends. Publish must not be called
// concurrently.
type BackfillPublisher struct {
	logEnd

	open            func(context.Context) (sink.Sink, error)
	lease           Lease
	skipped         *skippedRows
	seq             *sequenceAllocator
	tombstones      *recentTombstones
	lastChanges     *lastChanges
	restarted       time.Time
	recentlyChanged *recentlyChangedRows
	status          *Status
	rows            *rowCounter
	topics          *topicMonitor
	visibility      *visibilityWatch
	delayGate       *DelayedTopicGate
	topicIDs        map[string]string // see newDelayedTopicRegistry
	fail            func(error)       // ends the run

	sink          sink.Sink             // opened for the first page
	delayedTopics *delayedTopicRegistry // uses sink
	unwatch       []func()              // see the methods watchSink
}

func (p *Pipeline) newBackfillPublisher(
	lease *runLease, stream *publisher, topicIDs map[string]string, fail func(error),
) *BackfillPublisher {
	return &BackfillPublisher{
		logEnd:          logEnd{source: p.cfg.Source, newCheck: p.cfg.NewCaughtUpCheck, progress: p.status, start: lease.Position()},
		open:            p.cfg.OpenSink,
		lease:           lease,
		skipped:         stream.skipped,
		seq:             stream.seq,
		tombstones:      stream.tombstones,
		lastChanges:     stream.lastChanges,
		restarted:       lease.restarted,
		recentlyChanged: stream.recentlyChanged,
		status:          p.status,
		rows:            stream.rows,
		topics:          p.topics.Load(),
		visibility:      stream.visibility,
		delayGate:       p.cfg.DelayedTopics,
		topicIDs:        topicIDs,
		fail:            fail,
	}
}

// Send assigns sequence numbers to messages, publishes them and returns once they are durable.
// Unlike Publish, Send does not slow down while streamed changes are waiting, and must not be used
// for a topic with tombstones. As in the stream, a topic that waits is a gap. Its errors affect the
// pipeline as described for Publish.
func (p *BackfillPublisher) Send(ctx context.Context, messages []kafkasync.Message) error {
	if err := p.seq.assignNumbers(ctx, p.lease, messages, time.Now()); err != nil {
		return err
	}
	return p.publishAndHandleError(ctx, messages, p.skipped.skipWaiting)
}

// ReserveSequenceNumbers reserves n sequence numbers and returns the first. Call it before reading
// the rows, so that each later change of a row is published with a higher number. It waits for
// the changes with lower numbers that await a standby, because the read would miss them.
func (p *BackfillPublisher) ReserveSequenceNumbers(ctx context.Context, n int64) (int64, error) {
	first, err := p.seq.reserve(ctx, p.lease, n, time.Now())
	if err != nil {
		return 0, err
	}
	return first, p.visibility.awaitVisible(ctx)
}

// ReserveAfterChanges reserves one sequence number, and returns it once Kafka has every change with
// a lower number. A consumer that then reads to the end of its topic has seen all of them.
func (p *BackfillPublisher) ReserveAfterChanges(ctx context.Context) (int64, error) {
	seq, err := p.ReserveSequenceNumbers(ctx, 1)
	if err != nil {
		return 0, err
	}
	begun := p.seq.begun.Load()
	if err := wait.Until(ctx, func() (bool, error) { return p.seq.acked.Load() >= begun, nil }); err != nil {
		return 0, fmt.Errorf("waiting for Kafka to acknowledge earlier changes: %w", err)
	}
	return seq, nil
}

// Publish publishes a page of backfilled rows, and returns once they are durable. It paces itself
// so that the call takes at least minDuration. In each message, the field Seq must be set, and the
// field Committed must hold the time at which the row was read. In a topic with tombstones, rows
// deleted since they were read are omitted. If that cannot be decided for some row, Publish returns
// ErrReadAgain.
//
// An error also makes Pipeline.Run return, with four exceptions: ErrReadAgain, a failure to open
// the sink, the fault of a topic that waits, and an error of class Stop, which means that Kafka
// rejected a row for its size or content.
func (p *BackfillPublisher) Publish(ctx context.Context, messages []kafkasync.Message, minDuration time.Duration) error {
	began := time.Now()
	parts := slices.Collect(slices.Chunk(messages, partSize))

	// The rows that a touch has found are changes too, which a later backfill would outrank.
	isChange := func(m kafkasync.Message) bool { return m.Delay > 0 && m.Op != kafkasync.Refreshed }
	p.recentlyChanged.add(slicesx.Filter(messages, isChange), began)

	for i, part := range parts {
		partBegan := time.Now()
		if partBegan.Sub(began) > minDuration+maxTotalPause {
			return p.publishSkippingDeletedRows(ctx, messages[i*partSize:])
		}
		if err := p.publishSkippingDeletedRows(ctx, part); err != nil {
			return err
		}

		took := time.Since(partBegan)
		passed := time.Since(began)
		pause := minDuration*time.Duration(i+1)/time.Duration(len(parts)) - passed
		if p.ReplicationLag() > 0 {
			pause = max(pause, min(pauseFactor*took, minDuration+maxTotalPause-passed))
		}
		if !wait.For(ctx, pause) {
			return context.Cause(ctx)
		}
	}
	return nil
}

func (p *BackfillPublisher) publishSkippingDeletedRows(ctx context.Context, messages []kafkasync.Message) error {
	unlock, err := wait.Acquire(ctx, p.tombstones.locked, nil)
	if err != nil {
		return err
	}
	defer unlock()

	messages, err = p.tombstones.dropDeletedRows(messages)
	if err == nil {
		messages, err = p.lastChanges.withOvertakenChanges(messages)
	}
	if err != nil || len(messages) == 0 {
		return err
	}
	return p.publishAndHandleError(ctx, messages, neverSkip)
}

func (p *BackfillPublisher) publishAndHandleError(ctx context.Context, messages []kafkasync.Message, skip skipFunc) error {
	if err := p.publish(ctx, messages, skip); err != nil {
		err = fmt.Errorf("publishing existing rows: %w", err)
		if errors.As(err, new(waitingTopicError)) {
			return err
		}

		// If the backfill's own sink could not be opened (o.sink is nil), the pipeline keeps
		// running. During a certificate rotation, new connections may fail while the change
		// stream's existing connection still works with the old certificate.
		if p.sink != nil && kafkasync.ClassOf(err) != kafkasync.Stop {
			p.fail(err)
			return err
		}

		closed := p.Close() // a sink is unusable after an error
		p.sink = nil
		return errors.Join(err, closed)
	}

	p.status.countBackfilledRows(messages)
	return nil
}

func (p *BackfillPublisher) publish(ctx context.Context, messages []kafkasync.Message, skip skipFunc) error {
	if p.sink == nil {
		opened, err := p.open(ctx)
		if err != nil {
			return err
		}
		p.sink = opened
		p.delayedTopics = newDelayedTopicRegistry(opened, p.lease, p.delayGate, p.topicIDs)
		p.unwatch = []func(){p.status.watchSink(opened), p.topics.watchSink(opened)}
	}

	if err := p.topics.reviveTopicsOf(ctx, messages); err != nil {
		return err
	}
	messages, err := p.topics.gate.admit(ctx, p.sink, messages, skip)
	if err != nil {
		return err
	}
	if err := p.delayedTopics.saveNewTopicsInRaft(ctx, messages); err != nil {
		return err
	}
	return p.sink.Publish(ctx, messages)
}

// Close closes the sink. The run calls it after publishing has stopped.
func (p *BackfillPublisher) Close() error {
	if p.sink == nil {
		return nil
	}

	for _, unwatch := range p.unwatch {
		unwatch()
	}
	return p.sink.Close()
}

// Restarted returns when this run began, or the zero time if it is the pipeline's first. Any row may
// await a delay message of an earlier run.
func (p *BackfillPublisher) Restarted() time.Time { return p.restarted }

// IsRowAwaitingDelayMessage reports whether m's row may have changed so recently that the change's
// message has not yet been delivered a second time. That delay message follows after a few minutes.
// If m has no key, the question is about any row of its table.
func (p *BackfillPublisher) IsRowAwaitingDelayMessage(m *kafkasync.Message) bool {
	return p.recentlyChanged.mayContain(m)
}

// PublishedInsertCount returns the number of inserts into a table that this process has published.
func (p *BackfillPublisher) PublishedInsertCount(table string) uint64 {
	return p.status.insertCount(table)
}

// ReplicationLag returns the age of the oldest change that is not published; 0 if there is none.
func (p *BackfillPublisher) ReplicationLag() time.Duration { return p.status.lagDuration(time.Now()) }
