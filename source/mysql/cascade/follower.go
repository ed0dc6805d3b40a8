package cascade

import (
	"context"
	"time"

	"github.com/go-mysql-org/go-mysql/replication"

	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql/binlog"
	"github.com/kafkasync/kafkasync/source/mysql/history"
	"github.com/kafkasync/kafkasync/source/mysql/server"
)

// Cascades must be found without stalling the binlog stream, and without letting the checkpoint
// pass a parent whose children are not published. So row events only queue work. Between
// transactions, the queue is worked off in rounds of batched lookups, with pauses that bound the
// load on the server. The stream holds its checkpoint while any work is left.

// Limits bounds what following costs. Whatever exceeds one of them is a miss.
type Limits struct {
	Rows        int           // children in one round of lookups
	RoundBytes  int           // their size
	RoundTime   time.Duration // spent on finding them, and again on reading them by key
	MemoryBytes int           // of the children that were written since the oldest view began
	LockTime    time.Duration // see view
	NoticeRows  int64         // for a larger table, a rule's "notices" can decline the gap
}

// DefaultLimits returns the limits that the manual lists.
func DefaultLimits() Limits {
	return Limits{
		Rows:        50_000,
		RoundBytes:  32 << 20,
		RoundTime:   server.QueryTimeout,
		MemoryBytes: 64 << 20,
		LockTime:    time.Second,
		NoticeRows:  1_000_000,
	}
}

const (
	// maxQueued is how many changes of parents have their children looked up together.
	maxQueued = 10_000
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
}

// History knows the columns of each table at the stream's position: see history.Tables.
type History interface {
	Describe(ctx context.Context, table string, m *replication.TableMapEvent, needed ...string) (*history.Description, error)
	Keep(ctx context.Context, tables []string)
	IsTooNew(s history.Stamp) bool
	IsAhead(s history.Stamp) bool
}

// Coverage keeps the list of captured tables, and their gaps.
type Coverage interface {
	CapturedTables() []string
	// Exists reports whether a captured table is known to exist.
	Exists(table string) bool
	// IsStored reports whether a table is captured, and needs no gap for being new.
	IsStored(table string) bool
	// Publishes reports whether a table is captured, and is not skipped.
	Publishes(table string) bool
	QueueGapOfKind(ctx context.Context, kind source.GapKind, cause string, tables ...string)
}

// Notices stores notices.
type Notices interface {
	AddNotices(ctx context.Context, notices []source.Notice) error
}

// Record is what outlasts a stream: see definition.Set.
type Record interface {
	WatchesCascades() bool
	SetWatchesCascades(watches bool)
	IsCascading(table string) bool
	SetCascading(table string, is bool)
	CascadingTables() []string
}

// Options holds what a Follower needs.
type Options struct {
	Server server.Pinned
	// Connect opens a connection for the catalog, which the Follower closes at once.
	Connect  func(context.Context) (*server.Session, error)
	Selector source.Selector
	Cursor   Cursor
	History  History
	Coverage Coverage
	Notices  Notices
	Record   Record
	Status   *Status
	Limits   Limits

	// Insists is for "cascades: follow". The Follower then takes its connections even if they are
	// scarce, and a cascade that it cannot follow is always a miss.
	Insists bool
	// NoBackfills means that no gap is ever repaired, so that detecting cascades is of no use.
	NoBackfills bool
}

// Follower follows the cascades of one stream. It never fails the stream for want of a setting, a
// privilege or a connection. Only Run and Probe may be called beside the other methods.
type Follower struct {
	Options

	gate       *gate
	pool       *pool
	connection connection
	schema     schema
	deltas     deltas
	misses     misses
	notices    notices

	number  uint64 // of the last change that was observed
	settled uint64 // what number was when the last transaction ended
	// since is the number of the row change after which the deltas begin. It is noViews while no
	// read views are used.
	since uint64
	// invalidated are the components whose delta is missing rows of the open transaction, so that
	// they need a read view from after its commit.
	invalidated []*component
	wanted      uint64 // see watermark
	markedAt    time.Time

	round   round
	nextAt  time.Time       // when the next round may begin
	commit  source.Commit   // the last transaction, if there was work when it ended
	changes []source.Change // that no batch has taken yet
}

// NewFollower returns a Follower. It does not connect.
func NewFollower(o Options) *Follower {
	g := &gate{insists: o.Insists, server: o.Server.Server}

	return &Follower{
		Options:    o,
		gate:       g,
		pool:       newPool(o.Server, o.Limits.LockTime, g),
		connection: connection{server: o.Server},
		schema:     schema{graph: newGraph(), entries: entries{}},
		deltas:     deltas{byComponent: map[*component]*delta{}},
		notices:    notices{addedAt: map[string]time.Time{}},
		since:      noViews,
		round:      newRound(o.Limits),
		nextAt:     time.Now(),
	}
}

// Start reads the foreign keys of the captured tables on c, and opens the first view. On a server
// that logs its cascades, it leaves that to the first event that shows otherwise.
func (f *Follower) Start(ctx context.Context, c *server.Session, serverLogsCascades bool) {
	f.Status.attach(f.pool, f.Insists)
	if serverLogsCascades {
		return
	}

	f.activate(ctx, c)
	f.Probe(ctx, c)
	f.advanceWatermark()
	_ = f.pool.tend(ctx) // Run tries again, and the status shows the error

	if f.notePermanentCauses(); !f.misses.detectsFrom.IsZero() {
		f.misses.detectsFrom = time.Now() // the stores have never relied on this stream
	}
}

// Run keeps the views open until ctx ends.
func (f *Follower) Run(ctx context.Context) { f.pool.run(ctx) }

// Probe must be called every second or so, with a connection that is open anyway. It decides
// whether the server allows read views.
func (f *Follower) Probe(ctx context.Context, c *server.Session) { f.gate.probeIfDue(ctx, c) }

// Close ends the views and closes the connections. Run must have returned.
func (f *Follower) Close() {
	f.pool.close()
	f.connection.close()
}

// IsBusy reports whether some cascades of the transactions read so far are in no batch yet. The
// checkpoint must not advance then.
func (f *Follower) IsBusy() bool {
	return len(f.round.work) > 0 || len(f.changes) > 0 || !f.misses.empty() || len(f.notices.pending) > 0
}

// Deadline returns when Settle has more to do, or else the zero time.
func (f *Follower) Deadline() time.Time {
	switch {
	case len(f.invalidated) > 0:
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
		if idle || len(f.invalidated) > 0 || time.Since(f.markedAt) >= markInterval {
			f.advanceWatermark()
		}
		return false, nil
	}

	if len(f.changes) == 0 {
		if time.Now().Before(f.nextAt) && len(f.invalidated) == 0 {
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
	f.collectAll(ctx)

	began := time.Now()
	if len(f.round.work) > 0 {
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
	f.advanceWatermark()
	return nil
}

// advanceWatermark tells the pool that the cascades of all transactions read so far are found, and
// shrinks the deltas.
func (f *Follower) advanceWatermark() {
	usesViews := f.schema.graph.links > 0 && f.gate.isOpen()
	if !usesViews && f.since == noViews && len(f.invalidated) == 0 {
		return
	}

	if len(f.invalidated) > 0 || f.since == noViews {
		f.wantNewView()
	}
	for _, p := range f.invalidated {
		p.since = f.number
	}
	f.invalidated = nil

	switch {
	case !usesViews:
		f.since = noViews
		f.deltas = deltas{byComponent: map[*component]*delta{}}
		f.connection.close()
	case f.since == noViews:
		f.since = f.number
	}

	f.markedAt = time.Now()
	seen := f.pool.advance(watermark{number: f.number, at: f.Cursor.ReadPosition().Clone(), needed: f.since, wanted: f.wanted})
	f.deltas.shrink(f.number, seen)
}

// wantNewView makes the next watermark ask for a view at once.
func (f *Follower) wantNewView() {
	f.number++
	f.wanted = f.number
}

// sinceOf returns the last row change that a read view must see, to be of use for a component.
func (f *Follower) sinceOf(p *component) uint64 { return max(f.since, p.since) }

// forget is called if the tables of a component may have changed without a row event that the
// Follower could decode. For that component, it invalidates the read views that do not see the open
// transaction.
func (f *Follower) forget(ctx context.Context, p *component, why error) {
	if f.sinceOf(p) == noViews {
		return
	}

	f.collect(ctx, p)
	f.deltas.drop(p)
	f.invalidateViews(p, why)
}

func (f *Follower) invalidateViews(p *component, why error) {
	if p.since != noViews {
		p.since = noViews
		f.invalidated = append(f.invalidated, p)
	}
	p.invalidatedBy, p.invalidatedAt = why, time.Now()
}
