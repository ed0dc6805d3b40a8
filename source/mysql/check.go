package mysql

import (
	"context"
	"log/slog"
	"math"
	"math/rand/v2"

	"github.com/go-mysql-org/go-mysql/client"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/faults"
	"github.com/kafkasync/kafkasync/source/findings"
)

// CheckOptions holds what Check needs to know of a pipeline besides its Config.
type CheckOptions struct {
	Pipeline    string // its name, as `kafkasync recover` takes it
	Application string // as the nodes give it to New: the server lists our own readers under this name
	Nodes       int    // of the cluster; their server ids are consecutive, from Config.ServerID on
	// Checkpoint asks a running node for the pipeline's position, "" if there is none yet. It is nil if no node runs.
	Checkpoint func(context.Context) (source.Position, error)
	Backfill   bool // the rows that exist are published too, so the user has to read the tables
}

// Check examines the servers of the URL, then the tables that sel captures. It changes nothing; it opens the log for a
// moment, under a server id of its own. Errors and warnings come first, each with its fix; then one finding for each
// check that passed, which may still have a hint. If no connection can be made, or the server cannot be followed, that
// is the last finding, and the remaining checks are left out.
//
// A Fix that begins with SQL is SQL to its end, with remarks as SQL comments. If our user lacks the privileges for it,
// an administrator has to run it.
func Check(ctx context.Context, cfg Config, sel source.Selector, opts CheckOptions) []kafkasync.Finding {
	c := &checkup{cfg: cfg, sel: sel, opts: opts}
	c.run(ctx)
	return c.All()
}

// checkup is one run of Check: the properties of the server and its tables, and the findings.
type checkup struct {
	findings.List

	cfg    Config
	sel    source.Selector
	opts   CheckOptions
	source *Source // has a server id of its own, so that it does not disconnect a running reader

	conn   *client.Conn
	server facts
	// unfollowed is why none of several servers goes on from the checkpoint; nil if one does, or that is not known.
	unfollowed error
	tables     []checkedTable // all that the user sees
	captured   []checkedTable
	// transactionalEngines are the storage engines of the server that support transactions.
	transactionalEngines []string
}

func (c *checkup) run(ctx context.Context) {
	probe := c.cfg
	// MariaDB ends the connection of a reader when another one with the same server id connects.
	probe.ServerID = math.MaxUint32 - rand.Uint32N(1<<20)
	var err error
	c.source, err = New(probe, Options{
		Pipeline: c.opts.Pipeline, Application: "kafkasync check", Selector: c.sel, Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		c.failed("M27", err)
		return
	}
	if !c.connect(ctx) {
		return
	}
	defer hangUp(c.conn)
	c.checkNetwork(ctx)
	c.checkLog(c.server)
	c.checkPositions(c.server)
	c.server.purgedAt, _ = c.source.purgedAt(ctx, c.conn, c.server.host) // checkReading reports why the log cannot be read
	c.checkRetention(c.server)
	c.checkReplica(ctx)
	c.checkCluster(c.server)
	c.checkSemiSync(c.server)
	c.checkReaders(ctx)
	c.checkTransactions(ctx)
	if err := c.inspect(ctx); err != nil {
		c.failed("T01", err)
		return
	}
	c.checkRules()
	c.checkTables()
	c.checkImages()
	c.checkCascades()
	c.checkRole(ctx)
	c.checkReading(ctx)
	c.checkRows(ctx)
}

// failed reports a check that could not be carried out.
func (c *checkup) failed(id string, err error) { c.Failed(id, err, c.command) }

// command returns a fix as an operator types it, with the pipeline's name.
func (c *checkup) command(fix string) string { return faults.Command(fix, c.opts.Pipeline) }

func (c *checkup) mariaDB() bool { return c.cfg.Flavour == MariaDB }
