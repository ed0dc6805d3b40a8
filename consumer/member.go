package consumer

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/group"
	"github.com/kafkasync/kafkasync/internal/rdkafka"
	"github.com/kafkasync/kafkasync/internal/wait"
)

const (
	// checkInterval is how often an idle partition is checked for new records at most.
	checkInterval = 5 * time.Millisecond
	// commitEvery is the time between two commits. It bounds what is handled again after a crash.
	commitEvery = 200 * time.Millisecond
	// idleEvery is how often a member wakes up that has nothing to handle or to commit.
	idleEvery = time.Second
)

// member is one membership of the group. One goroutine owns it: it polls, looks for records of idle
// partitions, and commits. Each partition that has records gets a goroutine, its worker, which calls the handler.
type member struct {
	cfg    *Config
	log    *slog.Logger
	status *status
	group  group.Client
	files  rdkafka.Files // as the Kafka client has read them

	*group.Assignment[*partition]
	*handlers

	worker      *worker
	working     sync.WaitGroup // the workers
	wakeMu      sync.Mutex
	groupClosed bool // group.Wake must not be called any more

	idleWait time.Duration // how long Poll may wait while a partition is idle

	buffers sync.Pool // of *rdkafka.Records, for take

	pollInterval time.Duration
	polls        chan offsetPoll                   // the answers for runPolls
	lastRead     map[rdkafka.PartitionKey]lastRead // see Consumer
	missing      map[string]bool                   // see Consumer
	warned       map[string]time.Time              // when heard has last warned of each kind of Fault
}

func newMember(c *Consumer, joined group.Client, h Handler) *member {
	m := &member{
		cfg: &c.cfg, log: c.log, status: c.status, group: joined, handlers: c.running,
		pollInterval: c.pollInterval, polls: make(chan offsetPoll, 1), lastRead: c.lastRead, missing: c.missing, warned: map[string]time.Time{},
	}
	m.Assignment = group.NewAssignment(joined, group.Work[*partition]{
		Begin: m.begin, Open: m.open, Done: m.done, Stop: (*partition).stopWorker, Drop: m.drop, Divide: m.divide,
		Explain: m.explain, Show: c.status.setError, Grace: c.cfg.Drain, Every: commitEvery, Surveys: 3,
	}, c.lastKnown, c.log)
	m.worker = &worker{cfg: m.cfg, handler: h, status: c.status, ended: m.ended, over: m.over, wake: m.wake}
	return m
}

// wake makes the Poll that is under way return. Any goroutine may call it.
func (m *member) wake() {
	m.wakeMu.Lock()
	defer m.wakeMu.Unlock()
	if !m.groupClosed {
		m.group.Wake()
	}
}

// recordWaker is a group.Client whose Poll can return when records arrive.
type recordWaker interface {
	WakeOnRecords(interval time.Duration) error
}

var _ recordWaker = (*group.Kafka)(nil)

// run joins the group and calls step until ctx ends or an error occurs.
func (m *member) run(ctx context.Context) error {
	m.idleWait = checkInterval
	if w, ok := m.group.(recordWaker); ok && w.WakeOnRecords(checkInterval) == nil { // without a pipe, idle partitions are polled
		m.idleWait = idleEvery
	}
	if err := m.group.Subscribe(m.cfg.Topics); err != nil {
		return fmt.Errorf("subscribing to topics: %w", m.cfg.explain(err))
	}
	stop := context.AfterFunc(ctx, m.wake)
	defer stop()
	polling, end := context.WithCancel(ctx)
	var poller sync.WaitGroup
	poller.Go(func() { m.runPolls(polling) })
	defer poller.Wait() // before the group is closed
	defer end()
	for ctx.Err() == nil {
		if err := m.step(ctx); err != nil {
			return err
		}
	}
	return context.Cause(ctx)
}

// step does the work that is due, then waits for the next event of the group and handles it.
func (m *member) step(ctx context.Context) error {
	if err := m.collect(ctx); err != nil {
		return err
	}
	limit, err := m.startWorkers(ctx)
	if err != nil {
		return err
	}
	if err := m.Commit(false); err != nil {
		return err
	}
	said, err := m.Turn(ctx, limit)
	if err != nil || said == nil {
		return err
	}
	return m.heard(ctx, said)
}

// collect takes back the partitions whose workers have ended, and the answer to the last offset poll.
func (m *member) collect(ctx context.Context) error {
	for {
		select {
		case p := <-m.ended:
			if err := m.workerEnded(ctx, p); err != nil {
				return err
			}
		case s := <-m.polls:
			if err := m.polled(s); err != nil {
				return err
			}
		default:
			return nil
		}
	}
}

// workerEnded records that a partition has no worker any more. It returns an error if OnGap has refused to go on.
func (m *member) workerEnded(ctx context.Context, p *partition) error {
	p.busy = false
	p.cancel(nil)
	if m.lingering[p.PartitionKey] == p {
		delete(m.lingering, p.PartitionKey)
		m.status.freed(p.PartitionKey)
		return nil
	}
	if p.gap == nil {
		return nil
	}
	return m.gapAnswered(ctx, p)
}

// startWorkers gives a worker to each idle partition that has records, and restarts those whose offset is not there any
// more. It returns how long Poll may wait before the next look.
func (m *member) startWorkers(ctx context.Context) (time.Duration, error) {
	limit := wait.Aligned(idleEvery)
	var gone []rdkafka.Place
	for at, p := range m.Partitions {
		if p.busy || p.stopping || m.lingering[at] != nil {
			limit = min(limit, commitEvery)
			continue
		}
		if p.gap != nil {
			limit = min(limit, commitEvery)
			m.askOnGap(ctx, p)
			continue
		}
		b := p.take()
		m.showFetchError(ctx, p, b != nil)
		if b == nil {
			limit = min(limit, m.idleWait)
			switch err := p.readError(); {
			case err == nil:
			case rdkafka.IsOutOfRange(err), errors.Is(err, errRecreated), errors.Is(err, errOffsetMoved):
				gone = append(gone, rdkafka.Place{Topic: p.Topic, Partition: p.Number})
			default:
				return 0, fmt.Errorf("reading partition %d of topic %s: %w", p.Number, p.Topic, m.cfg.explain(err))
			}
			continue
		}
		// The end of ctx does not cancel a handler: leave waits for it.
		handling, cancel := context.WithCancelCause(context.WithoutCancel(ctx))
		p.busy, p.cancel, limit = true, cancel, min(limit, commitEvery)
		m.working.Go(func() { m.worker.run(handling, p, b) })
	}
	return limit, m.Restart(ctx, gone)
}

// fetchErrorLasts is how long no further error must come until a partition counts as fetched again. librdkafka asks twice a second.
const fetchErrorLasts = 5 * time.Second

// showFetchError shows in the status and in the log that a broker gives an error instead of a partition's records. The other partitions go on.
func (m *member) showFetchError(ctx context.Context, p *partition, took bool) {
	err := p.fetchError()
	switch {
	case err != nil && !took:
		p.fetchErrs, p.fetchErrAt = p.fetchErrs+1, time.Now()
		err = fmt.Errorf("reading partition %d of topic %s: %w", p.Number, p.Topic, m.cfg.explain(err))
		m.status.failed(p, p.fetchErrs, err)
		if p.fetchErrs == 1 {
			m.log.WarnContext(ctx, "fetching records from a partition failed; retrying", "topic", p.Topic, "partition", p.Number, "err", err)
		}
	case p.fetchErrs > 0 && (took || time.Since(p.fetchErrAt) > fetchErrorLasts):
		p.fetchErrs = 0
		m.status.succeeded(p)
	}
}

// explain explains an error that ends the membership. A session may end while a commit waits for Kafka to come back. librdkafka then sends it
// with Config.Instance, but without the id of the member, which it has given up. The brokers refuse that as they refuse a second process
// with the same Instance, but there is none: a new membership goes on.
func (m *member) explain(err error) error {
	if m.Lost && isInstanceTaken(err) {
		return &rejoin{fmt.Errorf("the session of instance %s in consumer group %s expired while Kafka was unreachable", m.cfg.Instance, m.cfg.Name)}
	}
	return m.cfg.explain(err)
}

// warnEvery is how often the log warns of the same error of Kafka at most.
const warnEvery = 5 * time.Minute

// heard handles an error that Kafka has reported.
func (m *member) heard(ctx context.Context, said error) error {
	if isInstanceTaken(said) {
		return m.explain(said)
	}
	err := m.cfg.explain(said)
	level := slog.LevelDebug // librdkafka reports an outage again and again
	if gist := wait.Gist(err); errors.As(err, new(*kafkasync.Fault)) && time.Since(m.warned[gist]) > warnEvery {
		level, m.warned[gist] = slog.LevelWarn, time.Now()
	}
	m.log.Log(ctx, level, "Kafka reported an error", "err", err)
	m.status.setError(err)
	if renewed := m.files.Renewed(err); renewed != nil {
		return &rejoin{renewed}
	}
	return nil
}

// open begins to read a partition.
func (m *member) open(p *partition, feed group.Feed) {
	p.feed = feed // it has no worker yet
	m.status.add(p, m.lingering[p.PartitionKey] != nil)
}

// done returns the offsets to commit. See group.Work.
func (m *member) done(partitions []*partition) []rdkafka.Place {
	places := make([]rdkafka.Place, len(partitions))
	for i, p := range partitions {
		places[i] = p.committable()
	}
	return places
}

// drop forgets a partition and closes its feed. It cancels a handler that still runs and keeps its partition in
// lingering: if the partition comes back meanwhile, it waits until that handler has ended.
func (m *member) drop(p *partition) {
	if p.busy {
		p.cancel(ErrRevoked)
		m.lingering[p.PartitionKey] = p
	}
	p.close()
	if p.gap == nil { // else nothing was read
		m.lastRead[p.PartitionKey] = p.lastRead()
	}
	m.status.remove(p)
}

// divide gives each partition its share of Config.Memory: an eighth of all is for the bytes of batches, an eighth for
// what messages take beside them (sizeOfMessage). The rest is for records that are fetched ahead.
func (m *member) divide() {
	share := max(m.cfg.Memory/8/max(1, len(m.Partitions)), leastBatch)
	for _, p := range m.Partitions {
		p.limit(min(m.cfg.BatchSize, max(1, share/sizeOfMessage)), min(share, maxBatch))
	}
}

// leave ends the membership: it waits for handlers, at most for Config.Drain, commits what is done, and leaves the group.
func (m *member) leave(ctx context.Context) {
	partitions := slices.Collect(maps.Values(m.Partitions))
	for _, p := range partitions {
		p.stopWorker()
	}
	m.drain(ctx, slices.AppendSeq(partitions, maps.Values(m.lingering)))
	m.Leave(ctx)
	m.wakeMu.Lock()
	m.groupClosed = true
	m.wakeMu.Unlock()
	m.group.Close()
	if len(m.lingering) == 0 {
		m.working.Wait()
	}
}

// drain waits until no handler of partitions runs, at most for Config.Drain. It goes on polling, so that the process
// stays a member of the group meanwhile.
func (m *member) drain(ctx context.Context, partitions []*partition) {
	for until := time.Now().Add(m.cfg.Drain); time.Now().Before(until); {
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
			case p := <-m.ended:
				_ = m.workerEnded(ctx, p) // the gap that OnGap has refused is found again
			default:
				more = false
			}
		}
	}
}

// rejoin holds an error that a new membership does not have. Run joins the group again, also if the error does not look like one
// that passes.
type rejoin struct{ error }

func (r *rejoin) Unwrap() error { return r.error }

// isTransient reports whether an error of a membership passes by itself, or with a new membership.
func isTransient(err error) bool {
	return !errors.As(err, new(*refusal)) && (errors.As(err, new(*rejoin)) || rdkafka.IsTransient(err))
}

// handlers is what all memberships of one Run share: a handler may outlive its membership, and a partition that comes back waits for the
// handler that it had before.
type handlers struct {
	ended     chan *partition                     // whose workers have ended
	over      chan struct{}                       // closed at the end of Run: nothing receives from ended any more
	lingering map[rdkafka.PartitionKey]*partition // taken away while their handlers still run
}

func newHandlers() *handlers {
	return &handlers{ended: make(chan *partition, 16), over: make(chan struct{}), lingering: map[rdkafka.PartitionKey]*partition{}}
}

// end returns ErrDrain if a handler still runs.
func (h *handlers) end() error {
	for more := true; more; {
		select {
		case p := <-h.ended:
			delete(h.lingering, p.PartitionKey)
		default:
			more = false
		}
	}
	close(h.over)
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
