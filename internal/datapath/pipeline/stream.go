package pipeline

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/sink"
	"github.com/kafkasync/kafkasync/source"
)

// streamChanges runs the reader, publisher and committer until one fails or ctx is canceled. It
// then waits for them and commits the last acknowledged position.
func (p *Pipeline) streamChanges(
	ctx context.Context, lease *runLease, from source.Position, stream source.Stream, out sink.Sink, topics *topicMonitor,
) error {
	ctx, end := context.WithCancelCause(ctx) // the first cause wins
	defer end(nil)
	publishCtx, endPublish := wait.WithGracePeriod(ctx, inFlightGracePeriod)
	defer endPublish()

	p.topics.Store(topics)
	defer p.topics.Store(nil)
	defer topics.watchSink(out)()

	topicIDs := topics.fetchedIDs // read before the monitor's goroutine can replace it
	acked := &ackedPosition{moved: make(chan struct{}, 1)}
	touched := &touchQueue{queueBackfill: p.cfg.QueueTouchQuery, lease: lease, log: p.log}
	skipped := p.newSkippedRows(lease)
	unknown := p.newUnknownChanges(lease)
	visibility := newVisibilityWatch(p.cfg.NewVisibility(lease.Position), p.log)
	p.status.setVisibilityWatch(visibility)
	defer p.status.setVisibilityWatch(nil)

	read := &reader{stream: stream, names: p.cfg.Names, status: p.status}
	publish := &publisher{
		router:          p.cfg.Router,
		dependents:      p.cfg.Dependents,
		sink:            out,
		lease:           lease,
		acked:           acked,
		status:          p.status,
		seq:             newSequenceAllocator(lease.SequenceNumberLimit()),
		delayedTopics:   newDelayedTopicRegistry(out, lease, p.cfg.DelayedTopics, topicIDs),
		topics:          topics,
		tombstones:      newRecentTombstones(),
		lastChanges:     &lastChanges{isKept: p.cfg.KeepsLastPayload},
		recentlyChanged: newRecentlyChangedRows(),
		touch:           touched,
		skipped:         skipped,
		unknown:         unknown,
		truncates:       newTruncateLog(lease),
		rows:            lease.rows,
		visibility:      visibility,
	}
	commit := &committer{
		every:         p.cfg.CommitEvery,
		checkpointNow: p.checkpointNow,
		lease:         lease,
		stream:        stream,
		acked:         acked,
		status:        p.status,
		touch:         touched,
		skipped:       skipped,
		unknown:       unknown,
		topics:        topics,
		rows:          lease.rows,
		dependents:    p.cfg.Dependents,
		visibility:    visibility,
		names:         p.cfg.Names,

		// Opening the stream has already confirmed the start position to the database.
		committed: from,
		confirmed: from,
	}

	// A run has only these two batches, so the reader is at most one batch ahead of the publisher.
	free := make(chan *source.Batch, 2)
	full := make(chan readBatch, 2)
	free <- &source.Batch{}
	free <- &source.Batch{}

	var all sync.WaitGroup
	start := func(part func() error) {
		all.Go(func() {
			if err := part(); err != nil {
				end(err)
			}
		})
	}

	start(func() error { return read.run(ctx, free, full) })
	start(func() error {
		if err := publish.publishBatches(ctx, publishCtx, full, free); err != nil {
			return err
		}
		return read.stopped
	})
	start(func() error { return commit.run(ctx) })
	start(func() error { return visibility.run(ctx, p.cfg.CommitEvery/2) })
	start(func() error { return publish.truncates.expire(ctx) })
	start(func() error { return topics.checkPeriodically(ctx, p.cfg.CheckTopicsEvery) })
	start(func() error { return p.retryRefusedTopics(ctx, lease, topics.gate) })
	start(func() error { return p.forgetGoneTables(ctx, lease) })
	start(func() error { return p.cfg.Names.Run(ctx) })

	// Messages for documents affected by changes to joined tables (lookups) have their own Kafka
	// producer, so that they do not wait behind the pages of a backfill.
	backfills := p.newBackfillPublisher(lease, publish, topicIDs, end)
	lookups := p.newBackfillPublisher(lease, publish, topicIDs, end)
	defer p.closeOrWarn("Kafka producer for backfills", backfills)
	defer p.closeOrWarn("Kafka producer for changes to joined tables", lookups)

	drops := &DropRun{lease: lease, topics: topics, status: p.status, out: p.newBackfillPublisher(lease, publish, topicIDs, end)}
	start(func() error { return p.cfg.Drops.Run(ctx, drops) })
	start(func() error { return unknown.endGaps(ctx, &lookups.logEnd) })
	start(func() error { return p.cfg.Dependents.Run(ctx, lookups) })
	if p.cfg.RunBackfills != nil {
		start(func() error { return p.cfg.RunBackfills(ctx, backfills) })
	}
	all.Wait()

	visibility.finish(ctx)
	if err := p.commitFinalCheckpoint(ctx, commit); err != nil {
		// This is expected if the lease was lost. The next run republishes from the last
		// checkpoint.
		p.log.Info("the final checkpoint could not be saved; the next run resends the changes since the previous checkpoint", "err", err)
	}
	return context.Cause(ctx)
}

// commitFinalCheckpoint commits the last acknowledged position to Raft, and confirms it to the
// database. It also stores the row counts, and the topic offsets that Kafka has acknowledged.
func (p *Pipeline) commitFinalCheckpoint(ctx context.Context, c *committer) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), lastCommitTimeout)
	defer cancel()

	err := c.checkpoint(ctx)
	if err == nil {
		err = c.rows.commitRest(ctx, c.lease, c.committed)
	}
	return errors.Join(err, c.topics.saveLastOffsets(ctx))
}

// ackedPosition holds the newest position up to which all changes are acknowledged.
type ackedPosition struct {
	mu  sync.Mutex
	pos source.Position

	moved chan struct{} // signals the committer that pos was set
}

func (p *ackedPosition) set(pos source.Position) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.pos = pos
	wait.Notify(p.moved)
}

// newest returns the position, or "" if none has been acknowledged yet.
func (p *ackedPosition) newest() source.Position {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.pos
}

// readBatch is a batch on its way from the reader to the publisher.
type readBatch struct {
	batch     *source.Batch
	published chan struct{} // the publisher closes it, which ends the next batch
}

// reader fills batches from the stream. Only the reader's goroutine calls Next, and that goroutine
// exits before the stream is closed.
type reader struct {
	stream source.Stream
	names  Names
	status *Status
	// stopped holds a stream error that needs an operator (class kafkasync.Stop). The pipeline
	// returns this error only after publishing all batches that were already read. The operator may
	// recover by skipping ahead in the WAL or binlog, which would lose an unpublished batch.
	stopped error
}

// run sends filled batches to the channel `full`, in commit order, until ctx is canceled or the
// stream fails.
func (r *reader) run(ctx context.Context, free <-chan *source.Batch, full chan<- readBatch) error {
	defer close(full)

	var published chan struct{}
	for {
		var b *source.Batch
		select {
		case b = <-free:
		case <-ctx.Done():
			return context.Cause(ctx)
		}

		b.Busy = published
		if err := r.stream.Next(ctx, b); err != nil { // the error already names the operation
			if kafkasync.ClassOf(err) == kafkasync.Stop {
				r.stopped = err
				return nil
			}
			return err
		}

		r.names.RepeatUnderFormerNames(b)
		b.SetClockOffset(r.status.ClockOffset())
		r.status.recordReadBatch(b)
		published = make(chan struct{})
		full <- readBatch{b, published} // never blocks: the channel has room for all batches
	}
}

// publisher publishes batches one after the other.
type publisher struct {
	router          Router
	dependents      Dependents
	sink            sink.Sink
	lease           SequenceReservation
	acked           *ackedPosition
	status          *Status
	seq             *sequenceAllocator
	delayedTopics   *delayedTopicRegistry
	topics          *topicMonitor
	tombstones      *recentTombstones
	lastChanges     *lastChanges
	recentlyChanged *recentlyChangedRows
	touch           *touchQueue
	skipped         *skippedRows
	unknown         *unknownChanges
	truncates       *truncateLog
	rows            *rowCounter
	visibility      *visibilityWatch

	ordinals ordinals

	msgs []kafkasync.Message
	buf  route.Buffer
}

// publishBatches publishes each batch from the channel `filled`, and returns the batch to the
// reader through `emptied`. It returns when `filled` is closed, ctx is canceled, or an error
// occurs. After ctx is canceled no new batch starts, but the batch in flight may continue until
// inFlightCtx is canceled.
func (p *publisher) publishBatches(ctx, inFlightCtx context.Context, filled <-chan readBatch, emptied chan<- *source.Batch) error {
	for b := range filled {
		if err := p.publish(ctx, inFlightCtx, b.batch); err != nil {
			return err
		}

		close(b.published)
		emptied <- b.batch // never blocks: the channel has room for all batches
	}
	return nil
}

func (p *publisher) publish(ctx, publishCtx context.Context, b *source.Batch) error {
	writers, err := findWritersOfTruncated(ctx, p.topics.gate.owner, b)
	if err != nil {
		return err
	}
	if err := p.buildMessages(b, writers); err != nil {
		return err
	}
	p.ordinals.assign(p.msgs)
	if !p.buf.TouchQueries.Empty() {
		p.touch.add(&p.buf.TouchQueries)
		p.status.recordTouches(b)
	}

	began := time.Now()
	if err := p.topics.reviveTopicsOf(ctx, p.msgs); err != nil {
		return err
	}
	if p.msgs, err = p.topics.gate.admit(ctx, p.sink, p.msgs, p.skipped.skipWaiting); err != nil {
		return err
	}
	if err := p.delayedTopics.saveNewTopicsInRaft(ctx, p.msgs); err != nil {
		return err
	}
	if err := p.truncates.record(ctx, b); err != nil {
		return err
	}
	if err := p.visibility.add(ctx, b, p.msgs); err != nil {
		return err
	}

	if len(p.msgs) > 0 {
		// Add the rows to recentlyChanged before assigning sequence numbers. A concurrent backfill
		// may publish one of these rows with a higher number than the change. That row then needs
		// another delay message, which the backfill requests only if it finds the row in
		// recentlyChanged.
		p.recentlyChanged.add(p.msgs, began)
		p.seq.begun.Add(1)
		if err := p.seq.assignNumbers(ctx, p.lease, p.msgs, began); err != nil {
			return err
		}
	}

	if ctx.Err() != nil { // the lease has ended, so do not start a publish
		return context.Cause(ctx)
	}
	if len(p.msgs) > 0 {
		if err := p.tombstones.recordBeforePublishing(ctx, p.msgs, began); err != nil {
			return err
		}
		if err := p.lastChanges.recordBeforePublishing(ctx, p.tombstones.locked, p.msgs); err != nil {
			return err
		}
		if p.msgs, err = p.skipped.publish(publishCtx, p.sink, p.msgs); err != nil {
			return err
		}
		p.seq.acked.Add(1)
	}

	now := time.Now()
	p.status.recordPublishedBatch(b, p.msgs, now.Sub(began), now) // before a checkpoint can cover it
	if err := p.rows.record(publishCtx, b); err != nil {
		return err
	}

	// Mark the batch's position as ready for a checkpoint, even if the batch had no messages. That
	// is safe because batches are published in order, so all earlier changes are in Kafka by now.
	if b.Pos != "" {
		p.acked.set(b.Pos)
	}
	return nil
}

func (p *publisher) buildMessages(b *source.Batch, writers map[string]OtherWriters) error {
	p.buf.Reset()
	p.msgs = p.msgs[:0]

	if len(b.Altered) > 0 {
		p.dependents.HandleDDL(b.Altered)
	}

	var err error
	for i := range b.Changes {
		c := &b.Changes[i]

		before := len(p.msgs)
		p.msgs, err = p.router.Append(p.msgs, &p.buf, c)
		if err != nil && !p.skipped.skip(c, err) {
			return fmt.Errorf("building the messages for a change to %s at %s: %w", c.Table.Name, c.Place, err)
		}
		if c.Op == kafkasync.Truncated && len(p.msgs) > before && p.skipped.withholdsTruncate(c.Table.Name, writers[c.Table.Name]) {
			p.msgs = p.msgs[:before]
		}
		p.msgs = p.dependents.AppendDocumentMessages(p.msgs, &p.buf, c)
	}

	p.unknown.add(p.buf.Unknown)
	p.msgs = p.skipped.withoutRefused(p.msgs)
	return nil
}
