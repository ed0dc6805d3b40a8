package pipeline

import (
	"errors"
	"maps"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/histogram"
	"github.com/kafkasync/kafkasync/source"
)

// State is the activity of a pipeline.
type State string

// The states of a pipeline.
const (
	Streaming State = "streaming" // reading the log, also while nothing changes
	Starting  State = "starting"  // preparing the server, opening the log
	Waiting   State = "waiting"   // between two runs; Snapshot.Err says why
	Paused    State = "paused"    // until an operator's command; Snapshot.Err says since when
	Stopped   State = "stopped"   // until an operator decides how to go on; Snapshot.Err says why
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
	Epoch uint64 // of the lease that it runs under, or last ran under
	// Position is the newest one that was committed.
	Position source.Position
	// LagBytes is the approximate size of the log that is known not to be published: the changes that were read and
	// not published, and the log that the server has after them. It is -1 while that is not known: another node runs
	// the pipeline, or the log is not open.
	LagBytes int64
	// LagSeconds is the age of the oldest change that was read and not published, since its commit. If there is none,
	// but more log is known to follow, or nothing is known because the log is not open, it is the time since
	// everything was last known to be published, or since this node got the lease. Otherwise it is 0. Changes that an
	// interrupted run had read count until the next run reads again, so an outage shows. It is -1 while another node
	// runs the pipeline.
	LagSeconds float64
	Err        error              // that ended the last run, or for which the run waits; nil if there is none
	Changes    map[TableOp]uint64 // published changes, since the process started
	Published  map[string]uint64  // published messages by topic, since the process started
	Restarts   map[string]uint64  // by cause, since the process started
	// Loss says which WAL or binlog the server has lost, if Err is due to a source.LostError; "" otherwise.
	Loss string
	// Transaction is the one of which a part is published and more may follow; zero if there is none.
	Transaction Transaction
	// PublishSeconds has one observation for each batch, CommitToPublishSeconds one for each change.
	PublishSeconds, CommitToPublishSeconds histogram.Histogram
}

// Transaction is a transaction of the database that is being published.
type Transaction struct {
	Rows      uint64 // changes published so far
	Committed time.Time

	place string // of the transaction in the log
}

// Pulse holds those fields of a Snapshot that are read every few seconds for the charts. It is made without copying
// the counters of every table.
type Pulse struct {
	Messages   uint64 // published, since the process started
	LagBytes   int64
	LagSeconds float64
}

// Status collects the data of a Snapshot. It is updated once for each batch, never for each row. Its methods may be
// called from any goroutine. Counters grow as long as the Status lives; a new run does not reset them.
type Status struct {
	mu        sync.Mutex
	name      string
	state     State
	err       error
	loss      string // see Snapshot.Loss
	stall     error  // why the run waits for its sink; nil while it does not
	epoch     uint64
	position  source.Position
	changes   map[TableOp]uint64
	published map[string]uint64
	messages  uint64 // the sum of published
	restarts  map[string]uint64
	publish   histogram.Histogram
	age       histogram.Histogram // from commit to publish
	lag       lag
	open      Transaction // the newest one of which changes were published; zero once its end was read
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

// SetState sets the state and the error that caused it; nil clears the error. A run sets Starting, Streaming and,
// when it ends, Waiting; only its caller knows when the pipeline is Stopped.
func (s *Status) SetState(state State, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.state, s.err, s.loss, s.stall = state, nil, "", nil
	if err != nil {
		_, fault := kafkasync.FaultOf(err) // the log has which step has failed
		s.err = &fault
	}
	if lost, ok := errors.AsType[*source.LostError](err); ok {
		_, fault := kafkasync.FaultOf(lost)
		s.loss = fault.What
	}
}

// Stalled shows Waiting, with the error, while a run waits for its sink; nil shows the run's own state again. That
// may be Starting: Streaming promises that the log is being read, so that no change committed from then on is missed.
func (s *Status) Stalled(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stall = err
}

// starting shows a new run, and keeps the error that ended the last one: otherwise the error of a run that fails
// again and again would hardly ever be visible.
func (s *Status) starting() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.state, s.stall = Starting, nil
}

// Restarted counts a run that ended and will be followed by another one. The cause becomes the label of a metric, so
// it must be one of a few words, never an error's text.
func (s *Status) Restarted(cause string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.restarts[cause]++
}

// Snapshot returns the status at the time now.
func (s *Status) Snapshot(now time.Time) Snapshot {
	s.mu.Lock()
	defer s.mu.Unlock()
	state, err := s.state, s.err
	if s.stall != nil {
		state, err = Waiting, s.stall
	}
	return Snapshot{
		Name:                   s.name,
		State:                  state,
		Epoch:                  s.epoch,
		Position:               s.position,
		LagBytes:               s.lag.bytes(),
		LagSeconds:             s.lag.seconds(now),
		Err:                    err,
		Loss:                   s.loss,
		Changes:                maps.Clone(s.changes),
		Published:              maps.Clone(s.published),
		Restarts:               maps.Clone(s.restarts),
		Transaction:            s.open,
		PublishSeconds:         s.publish.Clone(),
		CommitToPublishSeconds: s.age.Clone(),
	}
}

// Pulse returns the pulse at the time now.
func (s *Status) Pulse(now time.Time) Pulse {
	s.mu.Lock()
	defer s.mu.Unlock()
	return Pulse{Messages: s.messages, LagBytes: s.lag.bytes(), LagSeconds: s.lag.seconds(now)}
}

// Left records that another node will run the pipeline. The lag is no longer known, and the last error is cleared.
func (s *Status) Left() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.state, s.err, s.stall = Starting, nil, nil
	s.lag, s.open = lag{}, Transaction{}
}

// begin records the start of a run.
func (s *Status) begin(epoch uint64, at source.Position, now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lag.begin(epoch == s.epoch+1, now)
	s.epoch, s.position, s.open = epoch, at, Transaction{}
}

// Rest records that the pipeline holds its lease without reading, and why. The lag grows meanwhile.
func (s *Status) Rest(l Lease, now time.Time, why error) {
	s.begin(l.Epoch(), l.Position(), now)
	s.SetState(Paused, why)
}

// PublishedUntil returns a time before which all changes are published; the zero time if this node knows none.
func (s *Status) PublishedUntil(now time.Time) time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.lag.leased || !s.lag.measured() {
		return time.Time{}
	}
	return now.Add(-time.Duration(s.lag.seconds(now) * float64(time.Second)))
}

// watch sets the stream that is asked how much log is left, if it can tell; nil if no stream is open.
func (s *Status) watch(stream source.Stream, now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	watched, _ := stream.(source.Watched)
	s.lag.watch(watched, now)
}

// committed records a checkpoint.
func (s *Status) committed(p source.Position) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.position = p
}

// reading records a batch that was read.
func (s *Status) reading(b *source.Batch) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lag.read(b)
}

// publishedBatch records that the oldest pending batch was published: its changes, their messages, and how long publishing took.
func (s *Status) publishedBatch(b *source.Batch, msgs []kafkasync.Message, took time.Duration, now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lag.published(now)
	if len(msgs) > 0 {
		s.publish.Observe(took.Seconds(), 1)
	}
	s.open = s.open.after(b)
	s.messages += uint64(len(msgs))
	// Neighbours mostly share table, operation and transaction. Counting each run of equal ones at once saves a map
	// access and a histogram update per row.
	for rest := b.Changes; len(rest) > 0; {
		first, n := &rest[0], runLength(rest, sameKind)
		s.changes[TableOp{first.Table.Name, first.Op}] += uint64(n)
		s.age.Observe(max(0, now.Sub(first.Committed).Seconds()), uint64(n))
		rest = rest[n:]
	}
	for rest := msgs; len(rest) > 0; {
		topic, n := rest[0].Topic, runLength(rest, sameTopic)
		s.published[topic] += uint64(n)
		rest = rest[n:]
	}
}

// publishedRows counts rows that were published without a change.
func (s *Status) publishedRows(msgs []kafkasync.Message) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for rest := msgs; len(rest) > 0; { // those of touched rows can be about several tables
		first, n := &rest[0], runLength(rest, sameTable)
		s.changes[TableOp{first.Table, first.Op}] += uint64(n)
		s.published[first.Topic] += uint64(n)
		rest = rest[n:]
	}
	s.messages += uint64(len(msgs))
}

// after returns the open transaction after a batch was published. A batch without changes only moves the position, so
// no transaction is open after it.
func (t Transaction) after(b *source.Batch) Transaction {
	if len(b.Changes) == 0 {
		if b.Pos != "" {
			return Transaction{}
		}
		return t
	}
	last, rows := &b.Changes[len(b.Changes)-1], uint64(len(b.Changes))
	if b.Changes[0].Place != last.Place { // in commit order, so else the whole batch belongs to one transaction
		rows = 0
		for i := len(b.Changes) - 1; b.Changes[i].Place == last.Place; i-- {
			rows++
		}
	}
	if t.place == last.Place {
		rows += t.Rows
	}
	return Transaction{Rows: rows, Committed: last.Committed, place: last.Place}
}

func (s *Status) created(table string) uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.changes[TableOp{table, kafkasync.Created}]
}

// behind returns the age of the oldest change that is not published.
func (s *Status) behind(now time.Time) time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	return time.Duration(s.lag.seconds(now) * float64(time.Second))
}

// runLength counts the elements at the start of s that are like the first one; s is not empty.
func runLength[T any](s []T, alike func(a, b *T) bool) int {
	n := 1
	for n < len(s) && alike(&s[0], &s[n]) {
		n++
	}
	return n
}

func sameKind(a, b *source.Change) bool {
	return a.Table == b.Table && a.Op == b.Op && a.Committed.Equal(b.Committed)
}

func sameTopic(a, b *kafkasync.Message) bool { return a.Topic == b.Topic }

func sameTable(a, b *kafkasync.Message) bool { return a.Table == b.Table && a.Op == b.Op }
