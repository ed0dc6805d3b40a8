package consumer

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

const (
	// checkInterval is the minimum interval between checks of an idle partition for new records.
	// A transaction's records come from several brokers, and all but the first may wait this long.
	checkInterval = time.Millisecond
	// commitEvery is the commit interval. It bounds how much is redelivered after a crash.
	commitEvery = 200 * time.Millisecond
	// idleEvery is how often an idle member wakes up to do its periodic work.
	idleEvery = time.Second
)

// groupMember is one session in the consumer group. A single goroutine owns it and polls, checks
// idle partitions for records, and commits. Each partition with records gets a worker goroutine,
// which calls the handler.
type groupMember struct {
	*run
	*group.Assignment[*partition]

	group group.Client
	files rdkafka.CredentialFiles // certificate files as of the client's creation

	worker      *worker
	working     sync.WaitGroup // the workers
	wakeMu      sync.Mutex
	groupClosed bool // group.InterruptPoll must not be called any more

	noResume   bool      // partitions stay stopped while others drain
	rejoinedAt time.Time // when an unowned partition last made this member rejoin

	buffers *sync.Pool      // of *rdkafka.Records, for nextBatch
	polls   chan offsetPoll // the results of pollOffsetsPeriodically
	// warned holds, for each kind of Fault, when reportKafkaError last logged a warning.
	warned map[string]time.Time
}

func newGroupMember(r *run, joined group.Client) *groupMember {
	m := &groupMember{
		run:     r,
		group:   joined,
		buffers: new(sync.Pool),
		polls:   make(chan offsetPoll, 1),
		warned:  map[string]time.Time{},
	}
	if r.cfg.pool != nil {
		m.buffers = &r.cfg.pool.Buffers
	}

	var staticID func() string
	if client, ok := joined.(group.Identified); ok && r.cfg.Instance != "" {
		staticID = client.MemberID
	}

	m.Assignment = group.NewAssignment(joined, group.AssignmentConfig[*partition]{
		Begin:          m.chooseStartOffsets,
		Open:           m.openPartition,
		Stop:           (*partition).stopWorker,
		Resume:         m.resumePartition,
		Done:           func(all []*partition) []rdkafka.Position { return slicesx.Map(all, m.offsetToCommit) },
		Drop:           m.dropPartition,
		Divide:         m.assignmentChanged,
		StaticID:       staticID,
		RestoreExpired: true,
		Explain:        m.explainMembershipError,
		Show:           r.status.setError,
		Grace:          r.cfg.Drain,
		Every:          commitEvery,
		Surveys:        3,
	}, r.lastKnown, r.log)

	m.worker = &worker{run: r, client: joined, wake: m.interruptPoll}
	return m
}

// interruptPoll makes the current Poll return. Any goroutine may call it.
func (m *groupMember) interruptPoll() {
	m.wakeMu.Lock()
	defer m.wakeMu.Unlock()
	if !m.groupClosed {
		m.group.InterruptPoll()
	}
}

// consume joins the group and calls runEventLoopIteration until ctx ends or an error occurs.
func (m *groupMember) consume(ctx context.Context) error {
	if err := m.group.WakeOnRecords(checkInterval); err != nil {
		return &rejoinError{err}
	}
	if err := m.group.Subscribe(m.cfg.Topics); err != nil {
		return fmt.Errorf("subscribing to topics: %w", m.cfg.explainKafkaError(err))
	}

	stop := context.AfterFunc(ctx, m.interruptPoll)
	defer stop()

	polling, end := context.WithCancel(ctx)
	var poller sync.WaitGroup
	poller.Go(func() { m.pollOffsetsPeriodically(polling) })
	defer poller.Wait() // before the group is closed
	defer end()

	for ctx.Err() == nil {
		if err := m.runEventLoopIteration(ctx); err != nil {
			return err
		}
	}
	return context.Cause(ctx)
}

// runEventLoopIteration does the work that is due, then waits for the next event of the group and
// handles it.
func (m *groupMember) runEventLoopIteration(ctx context.Context) error {
	if err := m.handlePendingEvents(ctx); err != nil {
		return err
	}

	limit, gone, err := m.startWorkers(ctx)
	if err != nil {
		return err
	}
	if err := m.RestartPartitions(ctx, gone); err != nil {
		return err
	}

	if err := m.Commit(false); err != nil {
		return err
	}

	kafkaErr, err := m.PollGroup(ctx, limit)
	if err != nil || kafkaErr == nil {
		return err
	}
	return m.reportKafkaError(ctx, kafkaErr)
}

// handlePendingEvents processes the workers that have exited, and the result of the
// last offset poll.
func (m *groupMember) handlePendingEvents(ctx context.Context) error {
	for {
		select {
		case p := <-m.workerExits:
			if err := m.handleWorkerExit(ctx, p); err != nil {
				return err
			}
		case s := <-m.polls:
			if err := m.applyOffsetPoll(ctx, s); err != nil {
				return err
			}
		default:
			return nil
		}
	}
}

// handleWorkerExit records that a partition's worker has exited. It returns OnGap's error, if any.
func (m *groupMember) handleWorkerExit(ctx context.Context, p *partition) error {
	p.busy = false
	p.cancel(nil)

	if m.lingering[p.PartitionKey] == p {
		delete(m.lingering, p.PartitionKey)
		if next := m.Partitions[p.PartitionKey]; next != nil {
			next.blocked.Store(false)
		}
		return nil
	}

	if p.gap == nil {
		return nil
	}
	return m.handleOnGapResult(ctx, p)
}

// startWorkers starts a worker for each idle partition that has records. It returns how long Poll
// may wait, and the partitions whose offset is no longer valid.
func (m *groupMember) startWorkers(ctx context.Context) (limit time.Duration, gone []rdkafka.Position, _ error) {
	limit = wait.ClockAlignedPause(m.idleInterval())
	for at, p := range m.Partitions {
		if p.busy || wait.IsClosed(p.stop) || m.lingering[at] != nil {
			wait.Notify(p.arrivals)
			limit = min(limit, commitEvery)
			continue
		}
		if p.gap != nil {
			limit = min(limit, commitEvery)
			m.callOnGapAsync(ctx, p)
			continue
		}

		b := p.unfinished
		p.unfinished = nil
		if b == nil {
			b = p.nextBatch()
		}
		m.updateFetchErrorStatus(ctx, p, b != nil)
		if p.fetchErrs > 0 {
			limit = min(limit, idleEvery) // no event says that the errors have ended
		}

		if b == nil {
			switch err := p.readingStoppedError(); {
			case err == nil:
			case rdkafka.IsOutOfRange(err), errors.Is(err, errRecreated), errors.Is(err, errOffsetMoved):
				gone = append(gone, p.At(0))
			default:
				return 0, nil, fmt.Errorf("reading partition %d of topic %s: %w", p.Number, p.Topic, m.cfg.explainKafkaError(err))
			}
			continue
		}

		// Canceling ctx must not cancel the handler: at shutdown, leaveGroup waits for the handler.
		handling, cancel := context.WithCancelCause(context.WithoutCancel(ctx))
		p.busy = true
		p.cancel = cancel
		m.working.Go(func() { m.worker.processBatches(handling, p, b) })
		limit = min(limit, commitEvery)
	}
	return limit, gone, nil
}

// idleInterval returns how long the member may sleep when it has nothing to handle or commit. A
// group's client does periodic work in Poll, while a standalone one has a goroutine for that.
func (m *groupMember) idleInterval() time.Duration {
	if m.cfg.pool.IsStandalone() {
		return m.pollInterval
	}
	return idleEvery
}

// fetchErrorTTL is how long a partition must go without a fetch error to count as healthy again.
// librdkafka retries twice a second.
const fetchErrorTTL = 5 * time.Second

// updateFetchErrorStatus reports a partition's fetch error in the status and the log. The other
// partitions continue.
func (m *groupMember) updateFetchErrorStatus(ctx context.Context, p *partition, gotRecords bool) {
	err := p.takeFetchError()
	switch {
	case err != nil && !gotRecords:
		p.fetchErrs++
		p.fetchErrAt = time.Now()
		err = fmt.Errorf("reading partition %d of topic %s: %w", p.Number, p.Topic, m.cfg.explainKafkaError(err))
		p.recordFailure(p.fetchErrs, err)
		if p.fetchErrs == 1 {
			m.log.WarnContext(ctx, "fetching records from a partition failed; retrying",
				"topic", p.Topic, "partition", p.Number, "err", err)
		}
	case p.fetchErrs > 0 && (gotRecords || time.Since(p.fetchErrAt) > fetchErrorTTL):
		p.fetchErrs = 0
		p.failing.Store(nil)
	}
}

// explainMembershipError converts an error that ends the group membership into a clearer one.
func (m *groupMember) explainMembershipError(err error) error {
	if isDuplicateGroupInstanceID(err) && m.HasFencedItself() {
		return &rejoinError{fmt.Errorf("the session of instance %s in consumer group %s has expired", m.cfg.Instance, m.cfg.Name)}
	}
	return m.cfg.explainKafkaError(err)
}

// warnEvery is the minimum interval between warnings about the same Kafka error.
const warnEvery = 5 * time.Minute

// reportKafkaError logs a Kafka error and shows it in the status. It returns an error only for a
// duplicate Config.Instance, or if the credential files have changed.
func (m *groupMember) reportKafkaError(ctx context.Context, kafkaErr error) error {
	if isDuplicateGroupInstanceID(kafkaErr) {
		return m.explainMembershipError(kafkaErr)
	}

	err := m.cfg.explainKafkaError(kafkaErr)
	level := slog.LevelDebug // librdkafka reports an outage repeatedly
	if gist := wait.StableErrorText(err); errors.As(err, new(*kafkasync.Fault)) && time.Since(m.warned[gist]) > warnEvery {
		level = slog.LevelWarn
		m.warned[gist] = time.Now()
	}

	m.log.Log(ctx, level, "Kafka reported an error", "err", err)
	m.status.setError(err)

	if renewed := m.files.CheckUnchanged(err); renewed != nil {
		return &rejoinError{renewed}
	}
	return nil
}

// openPartition starts reading a partition.
func (m *groupMember) openPartition(p *partition, feed group.PartitionReader) {
	p.reader = feed // it has no worker yet
	p.blocked.Store(m.lingering[p.PartitionKey] != nil)
	m.worker.letters.expectLettersOfOthers()
}

// dropPartition forgets a partition and closes its reader. A handler that is still running has its
// context canceled, and the partition is added to m.lingering. If the partition is assigned again,
// reading waits until that handler has returned.
func (m *groupMember) dropPartition(p *partition) {
	if p.busy {
		p.cancel(ErrRevoked)
		m.lingering[p.PartitionKey] = p
	}
	p.close()
	if p.gap == nil { // with a gap, nothing was read
		m.lastRead[p.PartitionKey] = p.lastReadPosition()
	}
}

// assignmentChanged shows the partitions in the status, and splits Config.Memory among them. An
// eighth is for the bytes of batches, an eighth for per-message overhead (messageOverheadBytes),
// and the rest for prefetched records.
func (m *groupMember) assignmentChanged() {
	m.status.setAssignment(!m.Lost, maps.Clone(m.Partitions))
	share := max(m.cfg.Memory/8/max(1, len(m.Partitions)), minBatchBytes)
	for _, p := range m.Partitions {
		p.setBatchLimits(min(m.cfg.BatchSize, max(1, share/messageOverheadBytes)), min(share, maxBatchBytes))
	}
}

// rejoinError wraps an error that rejoining the consumer group resolves. Run rejoins even if the
// wrapped error is not transient.
type rejoinError struct{ error }

func (r *rejoinError) Unwrap() error { return r.error }

// isTransient reports whether an error goes away by itself or after rejoining the group.
func isTransient(err error) bool {
	return !errors.As(err, new(*onGapError)) && (errors.As(err, new(*rejoinError)) || rdkafka.IsTransient(err))
}
