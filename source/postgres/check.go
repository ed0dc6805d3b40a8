package postgres

import (
	"context"
	"log/slog"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/findings"
)

// CheckOptions holds what Check needs of a pipeline besides its Config.
type CheckOptions struct {
	Pipeline string // as `kafkasync recover` wants it
	// Checkpoint asks a running node for the pipeline's position, "" if there is
	// none yet. It is nil if no node runs: only nodes know the position.
	Checkpoint func(context.Context) (source.Position, error)
	// Pipelines and Slots hold the names of all pipelines in the configuration file, and of their slots.
	Pipelines, Slots []string
	Backfill         bool // the rows that exist are published too, so the role has to read the tables
}

// Check checks the server, the tables that sel captures, the publication and
// the slot. It changes nothing, except that it writes one empty message to the log if
// there is a slot, to see whether it comes out. The findings come in that
// order, errors and warnings first, each with a fix; then one for each
// passed check, which may still have a hint. If the connection fails, or the
// server is of an unsupported kind, that is the last finding and the remaining
// checks are left out.
//
// A Fix that begins with SQL is SQL to its end, with remarks as comments. If our
// role lacks the privileges for it, a superuser or the table's owner has to run it.
func Check(ctx context.Context, cfg Config, sel source.Selector, opts CheckOptions) []kafkasync.Finding {
	c := &checkup{sel: sel, opts: opts}
	var err error
	c.source, err = New(cfg, Options{
		Pipeline: opts.Pipeline, Application: "kafkasync check", Selector: sel, Logger: slog.New(slog.DiscardHandler), Slots: opts.Slots,
	})
	if err != nil {
		c.failed("P04", err)
	} else {
		c.run(ctx)
	}
	return c.All()
}

// checkup is one run of Check: the facts that it has read, and its findings.
type checkup struct {
	findings.List

	source *Source // whose conditions for a run are checked
	sel    source.Selector
	opts   CheckOptions

	server        serverFacts
	identity      place   // of the server, with the end of its log
	tables        []table // all of the database
	captured      []table
	pub           *publication     // nil: none
	slot          *slotState       // nil: none, or one of another plugin or database
	taken         *kafkasync.Fault // of a slot with our slot's name, but of another plugin or database; nil: none
	heldByStandby bool             // the server sends no changes until a standby is back
}

func (c *checkup) run(ctx context.Context) {
	conn, err := connect(ctx, c.source.conn)
	if err != nil {
		c.unreached(err)
		return
	}
	defer hangUp(ctx, conn)
	if !c.load(ctx, conn) || !c.checkReplication(ctx) {
		return
	}
	c.checkSettings()
	c.checkLimits()
	c.checkKeeping()
	c.checkRole()
	c.checkRules(ctx, conn)
	c.checkTables()
	c.checkInherited(ctx, conn)
	c.checkSelect(ctx, conn)
	c.checkOrder()
	c.checkPublication()
	c.hintOwners(ctx, conn)
	c.checkSlot()
	c.checkCheckpoint(ctx, conn)
	c.checkFailover(ctx, conn)
	c.checkPatroni()
	c.checkSpill(ctx, conn)
	c.checkHeartbeat(ctx, conn)
	c.checkTransactions(ctx, conn)
	c.checkUnread(ctx, conn)
	c.checkSynchronous(ctx, conn)
}

// load reads what the checks need, and reports whether they can run.
func (c *checkup) load(ctx context.Context, conn *pgx.Conn) bool {
	var err error
	if c.server, err = inspectServer(ctx, conn); err != nil {
		c.failed("P01", err)
		return false
	}
	if !c.checkServer() {
		return false
	}
	if c.tables, err = tables(ctx, conn, func(string) bool { return true }); err != nil {
		c.failed("T01", err)
		return false
	}
	if c.pub, err = findPublication(ctx, conn, c.source.cfg.Publication); err != nil {
		c.failed("P07", err)
		return false
	}
	c.pub.clearUnsent(c.tables) // before they are copied
	for _, t := range c.tables {
		if c.sel.Captures(t.Name) {
			c.captured = append(c.captured, t)
		}
	}
	if c.slot, err = findSlot(ctx, conn, c.source.cfg.Slot); err != nil {
		c.failed("P15", err)
		return false
	}
	if c.slot != nil {
		if c.taken = c.source.requireCompatible(c.slot); c.taken != nil {
			c.slot = nil
		}
	}
	return true
}

// failed reports that a check could not be made, or that a run would not start.
func (c *checkup) failed(id string, err error) {
	c.Failed(id, err, func(fix string) string {
		if source.IsLost(err) && c.opts.Backfill {
			fix = "no action is needed if kafkasync is running: the pipeline resumes automatically after a minute. " +
				"If the pipeline's recover setting is manual: " + fix
		}
		return c.command(fix)
	})
}

// refused reports the Fault with which a run would wait or stop, and returns whether there is one.
func (c *checkup) refused(id string, f *kafkasync.Fault) bool {
	if f != nil {
		c.failed(id, f)
	}
	return f != nil
}
