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
	// maxQueued is how many changes of parents are traced together.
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
	memories   memories
	misses     misses
	notices    notices

	number  uint64 // of the last change that was observed
	settled uint64 // what number was when the last transaction ended
	// since is the number of the change after which the memories begin. It is noViews while no
	// views are used.
	since uint64
	// blinded are the parts whose memory lacks some of the open transaction.
	blinded  []*part
	wanted   uint64 // see mark
	markedAt time.Time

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
		memories:   memories{byPart: map[*part]*memory{}},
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
	f.mark()
	_ = f.pool.tend(ctx) // Run tries again, and the status shows the error

	if f.noteLacks(); !f.misses.detectsFrom.IsZero() {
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
	case len(f.blinded) > 0:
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
		if idle || len(f.blinded) > 0 || time.Since(f.markedAt) >= markInterval {
			f.mark()
		}
		return false, nil
	}

	if len(f.changes) == 0 {
		if time.Now().Before(f.nextAt) && len(f.blinded) == 0 {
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
	f.mark()
	return nil
}

// mark tells the pool that everything read so far is traced, and shrinks the memories.
func (f *Follower) mark() {
	usesViews := f.schema.graph.links > 0 && f.gate.isOpen()
	if !usesViews && f.since == noViews && len(f.blinded) == 0 {
		return
	}

	if len(f.blinded) > 0 || f.since == noViews {
		f.wantNewView()
	}
	for _, p := range f.blinded {
		p.since = f.number
	}
	f.blinded = nil

	switch {
	case !usesViews:
		f.since = noViews
		f.memories = memories{byPart: map[*part]*memory{}}
		f.connection.close()
	case f.since == noViews:
		f.since = f.number
	}

	f.markedAt = time.Now()
	seen := f.pool.advance(mark{number: f.number, at: f.Cursor.ReadPosition().Clone(), needed: f.since, wanted: f.wanted})
	f.memories.shrink(f.number, seen)
}

// wantNewView makes the next mark ask for a view at once.
func (f *Follower) wantNewView() {
	f.number++
	f.wanted = f.number
}

// sinceOf returns the number up to which a view must show the changes, to be of use for a part.
func (f *Follower) sinceOf(p *part) uint64 { return max(f.since, p.since) }

// forget is called if the tables of a part may have changed in a way that the Follower has not
// seen. For that part, it makes all views useless that do not show the open transaction.
func (f *Follower) forget(ctx context.Context, p *part, why error) {
	if f.sinceOf(p) == noViews {
		return
	}

	f.collect(ctx, p)
	f.memories.drop(p)
	f.blind(p, why)
}

func (f *Follower) blind(p *part, why error) {
	if p.since != noViews {
		p.since = noViews
		f.blinded = append(f.blinded, p)
	}
	p.blindedBy, p.blindedAt = why, time.Now()
}
