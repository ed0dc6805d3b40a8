// Package backfill publishes the ids of existing rows, as a snapshot does: for an initial load or a
// reindex, to make up for changes that never reached Kafka (a "gap"), or to repair a consumer's
// data where the WAL or binlog cannot.
//
// It gives three guarantees:
//   - Every row that exists from the beginning of a backfill to its end is published, even if
//     nodes fail.
//   - The sequence number of each row is reserved before the row is read, so a later change has a
//     higher one.
//   - Missed changes count as repaired only once Kafka has all rows, and then the sweep. That
//     message tells consumers to check the rows that were not sent.
//
// Each backfill has a Kind, and kind.go has the table of what each kind does. Read that first, then
// schedule.go for which backfill runs, worker.go for a turn, and sweep.go and guard.go for its end.
//
// Backfills take turns of about a second, in which they read and publish pages of rows. Changes
// from the WAL or binlog have priority: a backfill pauses while they wait to be published.
//
// Small tables are published and stored together, so that thousands of them cost little more than
// their rows.
//
// If the source can tell which rows were written during a gap, its repair sends those first.
//
// A repair starts only once the changes before it are published. That of a routine gap also waits
// for its turn: see Pacing.
//
// A touch backfill republishes the rows that a change to another table affects, such as all
// products of a renamed category. It also sends the rows of partitions that come or go.
//
// The package never writes to the database, and never holds a transaction longer than one page.
// Only a Kafka error ends the pipeline's run, because it affects streamed changes too; an error
// about the content of a row does not.
package backfill

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/lib/pace"
	"github.com/kafkasync/kafkasync/source"
)

// AutoStartMode selects which backfills start automatically.
type AutoStartMode string

// The values that select which backfills start automatically.
const (
	All  AutoStartMode = "all"  // after missed changes, and for the rows that predate the pipeline
	Gaps AutoStartMode = "gaps" // only after missed changes
	Off  AutoStartMode = "off"
)

// ShouldStartBackfillFor reports whether this mode automatically starts a backfill to repair the
// given missed changes.
func (m AutoStartMode) ShouldStartBackfillFor(missed source.Gap) bool {
	if missed.Kind == source.GapInitial {
		return m == All
	}
	return m == All || m == Gaps
}

// Publisher publishes backfilled rows to Kafka. *pipeline.BackfillPublisher implements it.
type Publisher interface {
	ReserveSequenceNumbers(ctx context.Context, n int64) (int64, error)
	Publish(ctx context.Context, messages []kafkasync.Message, over time.Duration) error
	ReplicationLag() time.Duration
	// IsRowAwaitingDelayMessage asks about all rows of m's table if m has no key.
	IsRowAwaitingDelayMessage(m *kafkasync.Message) bool
	// Restarted returns when the pipeline's run began, or the zero time for its first.
	Restarted() time.Time
	// PublishedInsertCount returns the number of inserts into a table that this process has
	// published.
	PublishedInsertCount(table string) uint64

	// RowCount returns about how many rows a table has, going by the changes that Kafka has, and
	// RestartRowCounts replaces some of those counts. Both may be called beside other methods.
	RowCount(table string) source.RowCount
	RestartRowCounts(ctx context.Context, counts map[string]source.RowCount) error

	// AwaitLogEnd returns once Kafka has every change that was committed before the call, and
	// AwaitGaps once the gaps up to then are stored too. Both may be called beside other methods.
	AwaitLogEnd(ctx context.Context) error
	AwaitGaps(ctx context.Context) error
}

// Router turns a row into its messages. It is implemented by *route.Router.
type Router interface {
	Append(dst []kafkasync.Message, buf *route.Buffer, c *source.Change) ([]kafkasync.Message, error)
	// AppendTouchMessages appends a message for each row of another table that the change affects,
	// such as the changed row's parent. It appends no message for the changed row itself.
	AppendTouchMessages(dst []kafkasync.Message, buf *route.Buffer, c *source.Change) ([]kafkasync.Message, error)
	// NameRows parses the ids of a table's rows, given any row of that table.
	NameRows(sample *source.Change, ids []string) (route.NamedRows, error)
	// CombineTouchQueries merges the queries in set, which select rows to republish. It joins the
	// WHERE conditions for each table with OR.
	CombineTouchQueries(set *route.TouchQuerySet) []route.TouchQuery
	// IsUnpublishedTable reports whether a table is captured, but its own rows are never
	// published.
	IsUnpublishedTable(table string) bool
	// TablesRepublishedByChangeTo returns the tables that a table's touches affect.
	TablesRepublishedByChangeTo(table string) []string
	// HasTombstones reports whether a table's topic is compacted.
	HasTombstones(table string) bool
	// DelayOfConsumers returns the delay of a table's messages, or 0 if only stores read them.
	DelayOfConsumers(table string) time.Duration
}

// Config holds the dependencies and settings of a Runner. Rate, Pacing, Again, Children,
// SweepIsGuarded, Held, PageRead, Wake, Horizons, Dependents and Timing are optional.
type Config struct {
	Source     source.Readable
	Router     Router
	Names      FormerNames // may be nil
	Repository Repository
	Mode       AutoStartMode
	Rate       int // maximum rows per second of the whole pipeline; 0: no limit
	Pacing     Pacing

	// Refresh returns the interval at which all rows of a table are republished; 0: never.
	Refresh func(table string) time.Duration
	// Again reports whether an error from Publish means that the rows must be read again.
	Again func(error) bool

	// Children reports whether a backfill for the given consumer group must include the rows of
	// child tables (Postgres table inheritance). Those rows are needed if the group feeds a search
	// index or cache whose SQL query returns them.
	Children func(consumer string) bool
	// SweepIsGuarded reports whether all consumers of a table have a delete guard of their own for
	// a sweep, which then is never postponed.
	SweepIsGuarded func(table string) bool

	// Held reports whether a backfill must wait before its next page, as for a throttle.
	Held func(*Backfill) bool
	// PageRead is called with the number of rows of each page, and the time that reading it took.
	PageRead func(b *Backfill, rows int, took time.Duration)
	// Wake signals that a backfill was stored and can start immediately. If Wake is nil, the
	// backfill starts at the next poll.
	Wake <-chan struct{}

	// Horizons and Dependents serve the first stage of a repair; see RecentStage.
	Horizons   HorizonStore
	Dependents Dependents
	Logger     *slog.Logger
	Timing     Timing
}

func (c *Config) isHeld(b *Backfill) bool { return c.Held != nil && c.Held(b) }

// Timing holds the waiting periods of a Runner. A zero duration means one minute.
type Timing struct {
	// QuietFor delays the sweep from a recreated table, because a restore from a dump
	// may still be loading those rows. The sweep waits until the table has had no inserts for this
	// long.
	QuietFor time.Duration
	// RetryRefusedAfter is the delay before retrying a backfill that needs an operator's action.
	RetryRefusedAfter time.Duration
	// Unguarded disables two safeguards: the delay before a risky sweep (see
	// guard.go), and the cooldown between two automatic backfills of a table.
	Unguarded bool
}

// Runner runs the backfills of one pipeline.
type Runner struct{ cfg Config }

// New validates the configuration; it starts nothing.
func New(cfg Config) (*Runner, error) {
	if cfg.Source == nil || cfg.Router == nil || cfg.Repository == nil ||
		cfg.Refresh == nil || cfg.Logger == nil || cfg.Mode == "" {
		return nil, errors.New("backfill: source, router, store, mode, refresh and logger must be set")
	}

	if cfg.Again == nil {
		cfg.Again = func(error) bool { return false }
	}
	cfg.Timing.QuietFor = cmp.Or(cfg.Timing.QuietFor, time.Minute)
	cfg.Timing.RetryRefusedAfter = cmp.Or(cfg.Timing.RetryRefusedAfter, time.Minute)
	return &Runner{cfg: cfg}, nil
}

const (
	// pollInterval is how often the Runner checks the Raft state for new or changed backfills, and
	// for missed changes that need one.
	pollInterval = 500 * time.Millisecond
	// pollPausePerBackfill prolongs that interval if thousands of backfills are unfinished, because
	// a poll visits them all.
	pollPausePerBackfill = 100 * time.Microsecond
	// reloadInterval is how often, at most, a poll examines a Raft state that has not changed.
	reloadInterval = 10 * time.Second
	// idleTimeout is how long an unused connection stays open.
	idleTimeout = 10 * time.Second
)

// Run runs backfills until ctx ends, and then returns context.Cause(ctx).
func (r *Runner) Run(ctx context.Context, out Publisher) error {
	c := &copier{Config: r.cfg, out: out, lastRepairs: map[string]time.Time{}}
	defer c.disconnect()

	s := &schedule{
		Config:           r.cfg,
		estimateRowCount: c.estimateRowCount,
		backfills:        map[backfillKey]*activeBackfill{},
		readiness:        &readiness{waiter: newTxWaiter(r.cfg.Source, out, r.cfg.Logger)},
		backoffs:         map[string]backoff{},
		scanCooldowns:    map[string]time.Time{},
		recentScans:      pace.NewAccount(recentShare),
	}
	w := &worker{Config: r.cfg, schedule: s, copier: c, unindexed: map[string]time.Time{}}
	w.gapWatch = newGapWatch(out, r.cfg.Logger)

	var settling sync.WaitGroup
	defer settling.Wait()
	settling.Go(func() { s.readiness.waiter.run(ctx) })
	settling.Go(func() { w.gapWatch.run(ctx) })
	settling.Go(func() { (&estimator{Config: r.cfg, out: out}).run(ctx) })

	var lastTurn time.Time
	for ctx.Err() == nil {
		if time.Since(s.lastPoll) >= s.pollPause() {
			w.flushBatch(ctx)
			s.poll(ctx)
		}

		// The reader may have looked up a table before the DDL that has caused its new gap. It
		// would then close that gap with rows under their old key.
		if s.readiness.takeBecameReady() {
			c.disconnect()
		}

		if w.sendSecondSweep(ctx) {
			lastTurn = time.Now()
		}

		b := s.pickNextBackfill(time.Now())
		if b == nil && !w.batch.isEmpty() {
			w.flushBatch(ctx)
			continue
		}
		if b == nil && !s.isSecondSweepDue() {
			// A sweep that waits for the gapWatch takes a turn at each poll. If the user may open no
			// further connection, the two would wait for each other.
			if time.Since(lastTurn) > idleTimeout || w.gapWatch.failing.Load() {
				c.disconnect()
			}
			s.awaitWork(ctx)
			continue
		}

		if b != nil {
			w.runTurnInBatch(ctx, b)
			lastTurn = time.Now()
		}
	}
	return context.Cause(ctx)
}
