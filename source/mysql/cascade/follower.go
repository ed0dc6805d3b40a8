package cascade

import (
	"context"
	"errors"
	"time"

	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql/binlog"
	"github.com/kafkasync/kafkasync/source/mysql/server"
)

// Limits bounds what following costs. Whatever exceeds one of them is a miss.
type Limits struct {
	Rows        int           // children in one round of lookups
	RoundBytes  int           // their size
	RoundTime   time.Duration // spent on finding them, and again on reading them by key
	MemoryBytes int           // of the children that were written since the oldest view began
	LockTime    time.Duration // see view
	ResendRows  int64         // a larger table gets a notice instead of a gap
}

// DefaultLimits returns the limits that the manual lists.
func DefaultLimits() Limits {
	return Limits{
		Rows:        50_000,
		RoundBytes:  32 << 20,
		RoundTime:   server.QueryTimeout,
		MemoryBytes: 64 << 20,
		LockTime:    time.Second,
		ResendRows:  1_000_000,
	}
}

const (
	// maxQueued is how many changes of parents are traced together.
	maxQueued = 2000
	// After a round, the next one waits for pauseFactor times as long, within these bounds. Other
	// tables flow meanwhile, and the server gets fewer and larger lookups.
	pauseFactor        = 4
	minPause, maxPause = 20 * time.Millisecond, 500 * time.Millisecond
	// markInterval is how often a busy stream tells the pool of its progress.
	markInterval = 10 * time.Millisecond
)

// Cursor is the stream's place in the binlog.
type Cursor interface {
	// ReadPosition returns the end of the last complete transaction.
	ReadPosition() binlog.Position
	// CurrentTransaction returns a position that holds only the open transaction.
	CurrentTransaction() binlog.Position
}

// Coverage keeps the list of captured tables, and their gaps.
type Coverage interface {
	CapturedTables() []string
	// Publishes reports whether a table is captured, and is not skipped.
	Publishes(table string) bool
	QueueGapOfKind(ctx context.Context, kind source.GapKind, cause string, tables ...string)
}

// Notices stores notices.
type Notices interface {
	AddNotices(ctx context.Context, notices []source.Notice) error
}

// Options holds what a Follower needs.
type Options struct {
	Server   server.Pinned
	Selector source.Selector
	Cursor   Cursor
	Coverage Coverage
	Notices  Notices
	Status   *Status
	Limits   Limits
}

// Follower follows the cascades of one stream. Only Run may be called beside the other methods.
type Follower struct {
	Options

	pool       *pool
	connection connection
	schema     schema
	memory     memory
	misses     misses

	number  uint64 // of the last change that was observed
	settled uint64 // what number was when the last transaction ended
	// blind means that the memory lacks a part of the open transaction, so that no view is of use.
	blind    bool
	markedAt time.Time

	round   round
	nextAt  time.Time       // when the next round may begin
	commit  source.Commit   // the last transaction, if there was work when it ended
	changes []source.Change // that no batch has taken yet
}

// round is the work for the cascades of some consecutive transactions.
type round struct {
	queued []parentChange  // not traced yet
	before binlog.Position // the stream's position before the first of those

	candidates []candidate
	traced     int // the number of changes that the candidates are for
	left       budget
	took       time.Duration
}

func newRound(l Limits) round { return round{left: budget{l.Rows, l.RoundBytes}} }

// NewFollower returns a Follower. It does not connect.
func NewFollower(o Options) *Follower {
	f := &Follower{
		Options:    o,
		pool:       newPool(o.Server, o.Limits.LockTime),
		connection: connection{server: o.Server},
		schema:     schema{graph: &graph{}, definitions: definitions{}},
	}

	f.round = newRound(o.Limits)
	f.nextAt = time.Now()
	return f
}

// Start reads the foreign keys of the captured tables, and opens the first view. On a server that
// logs its cascades, it leaves that to the first event that shows otherwise.
func (f *Follower) Start(ctx context.Context, serverLogsCascades bool) error {
	f.Status.attach(f.pool)
	if serverLogsCascades {
		f.Status.setGraph(f.schema.graph, nil)
		return nil
	}

	if err := f.activate(ctx); err != nil {
		return err
	}

	f.mark()
	_ = f.pool.tend(ctx) // Run tries again, and the status shows the error
	return nil
}

// Run keeps the views open until ctx ends.
func (f *Follower) Run(ctx context.Context) { f.pool.run(ctx) }

// Close ends the views and closes the connections. Run must have returned.
func (f *Follower) Close() {
	f.pool.close()
	f.connection.close()
}

// IsBusy reports whether some cascades of the transactions read so far are in no batch yet. The
// checkpoint must not advance then.
func (f *Follower) IsBusy() bool { return f.round.hasWork() || len(f.changes) > 0 || !f.misses.empty() }

func (r *round) hasWork() bool { return len(r.queued) > 0 || r.traced > 0 }

// Deadline returns when Settle has more to do, or else the zero time.
func (f *Follower) Deadline() time.Time {
	switch {
	case f.blind:
		return time.Now()
	case f.IsBusy():
		return f.nextAt
	}
	return time.Time{}
}

// ObserveCommit names the transaction that has just ended. It is needed only while IsBusy.
func (f *Follower) ObserveCommit(c source.Commit) { f.commit = c }

// Settle must be called between transactions, and idle says that no further one has arrived. If a
// round is due, it adds the cascaded changes to the batch, and returns true. Those that do not fit
// follow at the next call, which must come before the stream reads on.
func (f *Follower) Settle(ctx context.Context, b *source.Batch, idle bool) (settled bool, err error) {
	defer func() { f.settled = f.number }()

	if !f.IsBusy() {
		if idle || f.blind || time.Since(f.markedAt) >= markInterval {
			f.mark()
		}
		return false, nil
	}

	if len(f.changes) == 0 {
		if time.Now().Before(f.nextAt) && !f.blind {
			return false, nil
		}
		if err := f.finishRound(ctx, b); err != nil {
			return false, err
		}
	}

	for len(f.changes) > 0 && !b.IsFull() {
		c := f.changes[0]
		c.Old, c.New = b.CopyRow(c.Old), b.CopyRow(c.New)
		b.Changes = append(b.Changes, c)
		f.changes = f.changes[1:]
	}
	if len(f.changes) == 0 {
		f.changes = nil
	}

	return true, nil
}

func (f *Follower) finishRound(ctx context.Context, b *source.Batch) error {
	f.collect(ctx)

	began := time.Now()
	if f.round.traced > 0 {
		f.confirm(ctx)
	}
	if ctx.Err() != nil { // the stream ends, and reads these transactions again
		return context.Cause(ctx)
	}
	if err := f.reportMisses(ctx, b); err != nil {
		return err
	}

	took := f.round.took + time.Since(began)
	f.nextAt = time.Now().Add(min(max(pauseFactor*took, minPause), maxPause))
	f.round = newRound(f.Limits)
	f.commit = source.Commit{}
	f.mark()
	return nil
}

// mark tells the pool that everything read so far is traced, and shrinks the memory.
func (f *Follower) mark() {
	if f.blind {
		f.blind = false
		f.number++
		f.memory = memory{after: f.number}
	}
	if !f.schema.active {
		return
	}

	needed := f.memory.after
	if !f.usesViews() {
		needed = noViews
	}

	f.markedAt = time.Now()
	seen := f.pool.advance(mark{f.number, f.Cursor.ReadPosition().Clone()}, needed)
	f.memory.shrink(f.number, seen)
}

// usesViews is false if there is nothing to follow, or no way to tell what a view shows.
func (f *Follower) usesViews() bool { return len(f.schema.graph.tables) > 0 && f.Server.Server.GTID }

// forget is called if the tables of the graph may have changed in a way that the Follower has not
// seen. It makes all views useless that do not show the open transaction.
func (f *Follower) forget(ctx context.Context) {
	f.collect(ctx)
	f.blind = true
	f.memory = memory{after: noViews}
}

var (
	errNoView  = errors.New("no read view from before it was open, as after a restart, DDL or a long lag")
	errTooSlow = errors.New("finding its rows took too long")
)

// collect turns the queued changes into candidates.
func (f *Follower) collect(ctx context.Context) {
	queued := f.round.queued
	if len(queued) == 0 {
		return
	}
	f.round.queued = nil

	began := time.Now()
	r, err := f.traceInView(ctx, queued)
	f.round.took += time.Since(began)

	if err != nil {
		for _, c := range queued {
			f.miss(ctx, c.effect, err)
		}
		if errors.Is(err, errTooLarge) || errors.Is(err, errTooSlow) { // spare the server the rest
			f.forget(ctx)
		}
		return
	}

	f.round.traced += len(queued)
	f.round.left = r.left
	for _, c := range r.candidates {
		if c.table.published != nil {
			f.round.candidates = append(f.round.candidates, c)
		}
	}

	for t, derived := range r.derived.byTable {
		for _, v := range derived {
			f.memory.add(t, v)
		}
	}
	for _, e := range r.untraced {
		f.miss(ctx, e, errors.New(e.problem))
	}
}

func (f *Follower) traceInView(ctx context.Context, queued []parentChange) (*replay, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, f.Limits.RoundTime-f.round.took, errTooSlow)
	defer cancel()

	for {
		v := f.pool.take(f.memory.after, f.round.before)
		if v == nil {
			return nil, errNoView
		}

		wasLocked := !v.lockedSince.IsZero()
		r, err := trace(ctx, queued, &f.memory, lookups{v, collations{&f.connection}, f.Status}, f.round.left)
		f.pool.giveBack(v, err != nil)

		// A view of MariaDB that an earlier round has used had little time left.
		if err == nil || !wasLocked || ctx.Err() != nil || errors.Is(err, errTooLarge) {
			return r, err
		}
	}
}

// lookups implements oldRows, and counts the rows.
type lookups struct {
	view *view
	weigher
	status *Status
}

func (l lookups) children(ctx context.Context, of *link, values []row, b *budget) ([]row, error) {
	before := b.rows
	defer func() { l.status.rowsRead.Add(uint64(before - b.rows)) }()

	return l.view.children(ctx, of, values, b)
}
