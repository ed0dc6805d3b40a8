package pipeline

import (
	"errors"
	"maps"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/histogram"
	"github.com/kafkasync/kafkasync/source"
)

// State is the activity of a pipeline.
type State string

// The states of a pipeline.
const (
	Streaming State = "streaming" // reading the WAL or binlog, even if idle
	Starting  State = "starting"  // preparing the server, opening the stream
	Waiting   State = "waiting"   // between two runs; Snapshot.Err says why
	Paused    State = "paused"    // until an operator's command; Snapshot.Err says since when
	Stopped   State = "stopped"   // needs an operator; Snapshot.Err says why
)

// TableOp is the key by which changes are counted.
type TableOp struct {
	Table string
	Op    kafkasync.Op
}

// Snapshot is the status of a pipeline at one moment. It shares no memory with the pipeline.
type Snapshot struct {
	Name  string
	State State
	Epoch uint64 // of the current or most recent lease
	// Position is the last committed position.
	Position source.Position

	// LagBytes is the approximate size of the unpublished WAL or binlog: the changes that were read
	// but not published, plus what the server has after them. It is -1 if unknown, because another
	// node runs the pipeline or the stream is not open.
	LagBytes int64
	// LagSeconds is the age of the oldest change that was read but not published. It keeps growing
	// across a restart of the pipeline until reading resumes, so that an outage is visible.
	//
	// If no such change exists, LagSeconds is:
	//   - -1 while another node runs the pipeline;
	//   - the time since the pipeline was last caught up (or taken over by this node), if the
	//     server has unread WAL or binlog or the stream is not open;
	//   - otherwise 0.
	//
	// ReplicaLag is added to each of these but -1.
	LagSeconds float64
	// ReplicaLag is how far the database is behind its own primary, or 0.
	ReplicaLag time.Duration
	// Silence is how long the open stream has heard nothing from the database, or 0.
	Silence time.Duration
	// AwaitsStandby means that published commits have been invisible for too long.
	AwaitsStandby bool

	Err error // why the last run ended or this run waits; may be nil

	// These two are nil until Status.AddCounters: with many tables, copying them is slow.
	Changes   map[TableOp]uint64 // published changes, since the process started
	Published map[string]uint64  // published messages by topic, since the process started

	Restarts map[string]uint64 // by cause, since the process started
	// Loss describes the part of the WAL or binlog that the server has lost. It is "" unless Err is
	// due to a source.LostError.
	Loss string

	// Transaction is the transaction that is partly published, or zero if there is none.
	Transaction Transaction
	// PublishSeconds has one observation for each batch, CommitToPublishSeconds one for each
	// change.
	PublishSeconds, CommitToPublishSeconds histogram.Histogram
}

// Transaction describes the database transaction whose changes are being published.
type Transaction struct {
	Rows      uint64 // changes published so far
	Committed time.Time

	position string // where the transaction is in the WAL or binlog
}

// MetricsSample holds the fields of a Snapshot that the charts sample every few seconds.
type MetricsSample struct {
	Messages   uint64 // published, since the process started
	LagBytes   int64
	LagSeconds float64
}

// Status collects the data of a Snapshot. It is updated once for each batch, never for each row.
// Its methods may be called from any goroutine. Counters grow as long as their table or topic
// exists; a new run does not reset them.
type Status struct {
	mu sync.Mutex

	name     string
	state    State
	err      error
	loss     string // see Snapshot.Loss
	stall    error  // why the run waits for its sink; nil while it does not
	epoch    uint64
	position source.Position

	changes   map[TableOp]uint64
	published map[string]uint64
	messages  uint64 // the sum of published
	restarts  map[string]uint64
	publish   histogram.Histogram
	age       histogram.Histogram // from commit to publish

	// See ForgetCountersExcept.
	changesLeaving   leavingCounters[TableOp]
	publishedLeaving leavingCounters[string]
	forgottenTables  int

	lag   lagTracker
	run   runProgress
	clock source.ClockReporter // the latest stream, even if closed; may be nil
	open  Transaction          // the last transaction published; zero once its end was read
}

// NewStatus returns the status of a pipeline that has not run yet.
func NewStatus(name string) *Status {
	return &Status{
		name:      name,
		state:     Starting,
		changes:   make(map[TableOp]uint64),
		published: make(map[string]uint64),
		restarts:  make(map[string]uint64),
		publish:   histogram.New(),
		age:       histogram.New(),
	}
}

// SetState sets the state and the error that caused it; nil clears the error. Pipeline.Run sets
// Starting and Streaming, and sets Waiting when it returns. Only the caller of Run knows when the
// pipeline is Stopped.
func (s *Status) SetState(state State, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.state = state
	s.err = nil
	s.loss = ""
	s.stall = nil
	if err != nil {
		// Keep only the Fault, without the prefixes that wrapping errors added. The log shows
		// those.
		_, fault := kafkasync.FaultOf(err)
		s.err = &fault
	}

	if lost, ok := errors.AsType[*source.LostError](err); ok {
		_, fault := kafkasync.FaultOf(lost)
		s.loss = fault.What
	}
}

// SetStallError makes the status show the state Waiting and the given error, while the pipeline is
// blocked on Kafka. Passing nil reveals the underlying state again, which may still be Starting. It
// would be wrong to switch to Streaming just because Kafka has recovered: Streaming promises that
// the database's change stream is open, so that no later change is missed.
func (s *Status) SetStallError(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stall = err
}

// setStarting sets the state to Starting but keeps the last error. Otherwise the error of a run
// that keeps failing would rarely be visible.
func (s *Status) setStarting() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.state = Starting
	s.stall = nil
}

// CountRestart counts a restart of the pipeline. The cause becomes a metric label, so it must come
// from a small fixed set, and never be an error's text.
func (s *Status) CountRestart(cause string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.restarts[cause]++
}

// Snapshot returns the status at the time now.
func (s *Status) Snapshot(now time.Time) Snapshot {
	s.mu.Lock()
	defer s.mu.Unlock()

	state := s.state
	err := s.err
	if s.stall != nil {
		state = Waiting
		err = s.stall
	}

	var silence time.Duration
	if s.lag.stream != nil {
		silence = s.lag.stream.Silence()
	}

	return Snapshot{
		Silence:                silence,
		AwaitsStandby:          s.run.visibility != nil && s.run.visibility.isOverdue(),
		Name:                   s.name,
		State:                  state,
		Epoch:                  s.epoch,
		Position:               s.position,
		LagBytes:               s.lag.unpublishedLogBytes(),
		LagSeconds:             s.lag.totalLagSeconds(now),
		ReplicaLag:             s.lag.replicaLag(),
		Err:                    err,
		Loss:                   s.loss,
		Restarts:               maps.Clone(s.restarts),
		Transaction:            s.open,
		PublishSeconds:         s.publish.Clone(),
		CommitToPublishSeconds: s.age.Clone(),
	}
}

// AddCounters completes a Snapshot with the counters of each table and topic.
func (s *Status) AddCounters(to *Snapshot) {
	s.mu.Lock()
	defer s.mu.Unlock()
	to.Changes = maps.Clone(s.changes)
	to.Published = maps.Clone(s.published)
}

// SampleMetrics returns the message count and the lag at the time now.
func (s *Status) SampleMetrics(now time.Time) MetricsSample {
	s.mu.Lock()
	defer s.mu.Unlock()
	return MetricsSample{Messages: s.messages, LagBytes: s.lag.unpublishedLogBytes(), LagSeconds: s.lag.totalLagSeconds(now)}
}

// ResetAfterLosingLeadership records that another node will run the pipeline. The lag is no longer
// known, and the last error is cleared.
func (s *Status) ResetAfterLosingLeadership() {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.state = Starting
	s.err = nil
	s.loss = ""
	s.stall = nil
	s.lag = lagTracker{}
	s.open = Transaction{}
	s.run = runProgress{}
}

func (s *Status) beginRun(epoch uint64, at source.Position, now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.lag.resetOnPipelineStart(epoch == s.epoch+1, now)
	if at != s.position { // a recovery has skipped that change, and an idle log brings no other
		s.lag.oldestFromPreviousRun = time.Time{}
	}

	s.epoch = epoch
	s.position = at
	s.open = Transaction{}
	s.run = runProgress{}
}

// RecordPaused records that the pipeline is paused: it holds its lease without reading, and its lag
// grows.
func (s *Status) RecordPaused(l Lease, now time.Time, why error) {
	s.beginRun(l.LeaseEpoch(), l.Position(), now)
	s.SetState(Paused, why)
}

// PublishedUntil returns a watermark: all changes committed before that time are published. It
// returns the zero time if this node knows no watermark.
func (s *Status) PublishedUntil(now time.Time) time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.lag.leased || !s.lag.isLagMeasured() {
		return time.Time{}
	}
	return now.Add(-time.Duration(s.lag.lagSeconds(now) * float64(time.Second)))
}

// setStream makes stream the source of lag measurements. It is nil if none is open.
func (s *Status) setStream(stream source.Stream, now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.lag.setStream(stream, now)
	if stream != nil {
		s.clock = stream
	}
}

func (s *Status) setVisibilityWatch(w *visibilityWatch) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.run.visibility = w
}

// ClockOffset returns how far the database's clock was ahead of this node's when last measured.
func (s *Status) ClockOffset() time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.clock == nil {
		return 0
	}
	return s.clock.ClockOffset()
}

func (s *Status) recordCheckpoint(p source.Position) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.position = p
}

func (s *Status) recordReadBatch(b *source.Batch) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lag.recordReadBatch(b)
}

// recordPublishedBatch records that the oldest pending batch was published: its changes, their
// messages, and how long publishing took.
func (s *Status) recordPublishedBatch(b *source.Batch, msgs []kafkasync.Message, took time.Duration, now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.lag.recordPublishedBatch(now)
	if len(s.lag.pending) == 0 && s.lag.lagBytes == 0 {
		s.run.before = now
	} else if n := len(b.Changes); n > 0 {
		s.run.before = b.Changes[n-1].LocalTime()
	}

	if len(msgs) > 0 {
		s.publish.Observe(took.Seconds(), 1)
	}
	s.open = s.open.afterBatch(b)
	s.messages += uint64(len(msgs))

	// Consecutive changes usually share table, operation and transaction. Counting them in groups
	// saves a map access and a histogram update per row.
	for rest := b.Changes; len(rest) > 0; {
		first := &rest[0]
		n := leadingRunLength(rest, sameTableOpAndCommit)
		s.changes[TableOp{first.Table.Name, first.Op}] += uint64(n)
		s.age.Observe(max(0, now.Sub(first.LocalTime()).Seconds()), uint64(n))
		rest = rest[n:]
	}

	for rest := msgs; len(rest) > 0; {
		topic := rest[0].Topic
		n := leadingRunLength(rest, sameTopic)
		s.published[topic] += uint64(n)
		rest = rest[n:]
	}
}

// countBackfilledRows counts rows that were published outside the change stream, through a
// BackfillPublisher.
func (s *Status) countBackfilledRows(msgs []kafkasync.Message) {
	s.mu.Lock()
	defer s.mu.Unlock()

	for rest := msgs; len(rest) > 0; { // the rows may belong to several tables
		first := &rest[0]
		n := leadingRunLength(rest, sameTableAndOp)
		s.changes[TableOp{first.Table, first.Op}] += uint64(n)
		s.published[first.Topic] += uint64(n)
		rest = rest[n:]
	}

	s.messages += uint64(len(msgs))
}

// afterBatch returns the transaction that is in progress after batch b has been published. It
// returns the zero Transaction if b only advances the position and has no changes.
func (t Transaction) afterBatch(b *source.Batch) Transaction {
	if len(b.Changes) == 0 {
		if b.Pos != "" {
			return Transaction{}
		}
		return t
	}

	last := &b.Changes[len(b.Changes)-1]
	rows := uint64(len(b.Changes))
	// Place identifies a change's transaction. Changes are in commit order, so if the first and the
	// last have the same Place, the whole batch belongs to one transaction.
	if b.Changes[0].Place != last.Place {
		rows = 0
		for i := len(b.Changes) - 1; b.Changes[i].Place == last.Place; i-- {
			rows++
		}
	}

	if t.position == last.Place {
		rows += t.Rows
	}
	return Transaction{Rows: rows, Committed: last.Committed, position: last.Place}
}

// ChangesByTable returns how many changes of each table this process has published, without the
// rows of backfills. It omits the tables without any.
func (s *Status) ChangesByTable() map[string]uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()

	changes := map[string]uint64{}
	for key, n := range s.changes {
		if key.Op != kafkasync.Refreshed {
			changes[key.Table] += n
		}
	}
	return changes
}

func (s *Status) insertCount(table string) uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.changes[TableOp{table, kafkasync.Created}]
}

// lagDuration returns the age of the oldest change that is not published.
func (s *Status) lagDuration(now time.Time) time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	return time.Duration(s.lag.lagSeconds(now) * float64(time.Second))
}

// leadingRunLength returns the number of consecutive elements at the start of s for which alike
// reports a match with s[0]. The count includes s[0], so s must not be empty.
func leadingRunLength[T any](s []T, alike func(a, b *T) bool) int {
	n := 1
	for n < len(s) && alike(&s[0], &s[n]) {
		n++
	}
	return n
}

func sameTableOpAndCommit(a, b *source.Change) bool {
	return a.Table == b.Table && a.Op == b.Op && a.Committed.Equal(b.Committed)
}

func sameTopic(a, b *kafkasync.Message) bool { return a.Topic == b.Topic }

func sameTableAndOp(a, b *kafkasync.Message) bool { return a.Table == b.Table && a.Op == b.Op }
