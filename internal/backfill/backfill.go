// Package backfill publishes the ids of existing rows, as a snapshot does: for an initial load or a reindex, to close a gap, or to
// repair a consumer's data where the WAL or binlog cannot.
//
// It gives three guarantees. Every row that exists from the beginning of a backfill to its end is published, even if nodes fail. The
// sequence number of each row is reserved before the row is read, so a later change has a higher one. Gaps are closed only when all
// rows are durable, followed by the sweep: the message that tells consumers to check the rows that the backfill did not send. Changes
// from the WAL or binlog have priority: a backfill pauses while they wait to be published.
//
// It never writes to the database, and never holds a transaction longer than one page. Only a Kafka error ends the pipeline's run,
// because it affects streamed changes too; an error about the content of a row does not.
package backfill

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/route"
	"github.com/kafkasync/kafkasync/internal/wait"
	"github.com/kafkasync/kafkasync/source"
)

// Mode selects the backfills that begin without an operator's order.
type Mode string

// The modes.
const (
	All  Mode = "all"  // gaps, and the rows that exist when a pipeline first starts
	Gaps Mode = "gaps" // gaps only
	Off  Mode = "off"
)

// Closes reports whether a backfill closes the gap without an operator's order.
func (m Mode) Closes(g source.Gap) bool {
	return m == All || m == Gaps && g.Cause != source.Existing
}

// Outlet publishes rows. *pipeline.Outlet is one.
type Outlet interface {
	Number(ctx context.Context, n int64) (int64, error)
	Publish(ctx context.Context, messages []kafkasync.Message, over time.Duration) error
	Behind() time.Duration
	Changed(m *kafkasync.Message) bool
	// Created returns how many rows of a table were created, as far as this process has published that.
	Created(table string) uint64
}

// Router turns a row into its messages. *route.Router is one.
type Router interface {
	Append(dst []kafkasync.Message, buf *route.Buffer, c *source.Change) ([]kafkasync.Message, error)
	// AppendTouched appends only the messages of the rows that a change touches.
	AppendTouched(dst []kafkasync.Message, buf *route.Buffer, c *source.Change) ([]kafkasync.Message, error)
	// Needed returns the lookups of rows that are touched, and that only the database can name.
	Needed(l *route.Lookups) []route.Lookup
	// Unpublished reports whether the rows of a table have no messages.
	Unpublished(table string) bool
}

// Config holds the parts and settings of a Runner. All but Rate, Again, Children, Wake and Timing must be set.
type Config struct {
	Pipeline string // its name, for the commands in texts
	Source   source.Readable
	Router   Router
	Store    Store
	Mode     Mode
	Rate     int // maximum rows per second of the whole pipeline; 0: no limit
	// Refresh returns the time within which all rows of a table are published again; 0: never.
	Refresh func(table string) time.Duration
	// Again reports whether an error of Publish means that the rows have to be read again.
	Again func(error) bool
	// Children reports whether a backfill for a consumer includes the rows of inheriting tables.
	Children func(consumer string) bool
	// Wake tells that a backfill was stored and can begin at once. May be nil: then it begins a little later.
	Wake   <-chan struct{}
	Logger *slog.Logger
	Timing Timing
}

// Timing holds the policy intervals of a Runner. Zero means one minute.
type Timing struct {
	// QuietFor is how long a table that is being loaded must go without a new row before its sweep.
	QuietFor time.Duration
	// RetryRefusedAfter is the pause before a backfill that needs an operator is tried again.
	RetryRefusedAfter time.Duration
	// Unguarded lets no sweep wait, and no table rest between two repairs.
	Unguarded bool
}

// Runner runs the backfills of one pipeline.
type Runner struct{ cfg Config }

// New validates the configuration; it starts nothing.
func New(cfg Config) (*Runner, error) {
	if cfg.Pipeline == "" || cfg.Source == nil || cfg.Router == nil || cfg.Store == nil || cfg.Refresh == nil || cfg.Logger == nil || cfg.Mode == "" {
		return nil, errors.New("backfill: pipeline, source, router, store, mode, refresh and logger must be set")
	}
	if cfg.Again == nil {
		cfg.Again = func(error) bool { return false }
	}
	cfg.Timing.QuietFor, cfg.Timing.RetryRefusedAfter = cmp.Or(cfg.Timing.QuietFor, time.Minute), cmp.Or(cfg.Timing.RetryRefusedAfter, time.Minute)
	return &Runner{cfg: cfg}, nil
}

const (
	// pollEvery is the pause between two reads of the stored backfills and gaps.
	pollEvery = 500 * time.Millisecond
	// idleFor is how long an unused connection is kept.
	idleFor = 10 * time.Second
	// readyEvery is the pause between two checks whether all nodes were upgraded.
	readyEvery = 5 * time.Second
)

// Run runs backfills until ctx ends, and returns its cause.
func (r *Runner) Run(ctx context.Context, out Outlet) error {
	c := &copier{Config: r.cfg, out: out}
	defer c.disconnect()
	s := &schedule{Config: r.cfg, count: c.total, backfills: map[string]*active{}, settler: newSettler(r.cfg.Source, r.cfg.Logger), closable: map[source.Gap]bool{}, rests: map[string]rest{}}
	w := &worker{Config: r.cfg, schedule: s, copier: c, unindexed: map[string]time.Time{}}
	var settling sync.WaitGroup
	defer settling.Wait()
	settling.Go(func() { s.settler.run(ctx) })
	ready, lastTurn := false, time.Time{}
	for ctx.Err() == nil {
		if time.Since(s.lastPoll) >= pollEvery {
			s.poll(ctx)
		}
		b := s.pick(time.Now())
		if b == nil {
			if time.Since(lastTurn) > idleFor {
				c.disconnect()
			}
			s.awaitWork(ctx)
			continue
		}
		if !ready {
			ready = r.awaitReady(ctx)
			continue // the backfill may have changed during the wait
		}
		w.serve(ctx, b)
		lastTurn = time.Now()
	}
	return context.Cause(ctx)
}

// awaitReady waits until every node of the cluster can read the stored state of backfills; it returns false if ctx ends first.
func (r *Runner) awaitReady(ctx context.Context) bool {
	logged := false
	for {
		err := r.cfg.Store.Ready(ctx, false)
		if err == nil || ctx.Err() != nil {
			return ctx.Err() == nil
		}
		if !logged {
			r.cfg.Logger.InfoContext(ctx, "backfills cannot start yet", "err", err)
			logged = true
		}
		wait.For(ctx, readyEvery)
	}
}
