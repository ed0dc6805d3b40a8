package mysql

import (
	"context"
	"log/slog"
	"math"
	"math/rand/v2"
	"slices"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/faults"
	"github.com/kafkasync/kafkasync/source/findings"
)

// CheckOptions holds the pipeline settings that Check needs in addition to Config.
type CheckOptions struct {
	// Pipeline is the pipeline's name, as passed to `kafkasync recover`.
	Pipeline string
	// Application is the Options.Application of the pipeline's nodes. The server lists their binlog
	// readers under this name.
	Application string
	// Nodes is the cluster size. The nodes use consecutive server ids, starting at Config.ServerID.
	Nodes int
	// Checkpoint fetches the pipeline's position from a running node, and returns "" if there is
	// none yet. It is nil if no node is running.
	Checkpoint func(context.Context) (source.Position, error)
	// Backfill means that existing rows are published too, so the user needs SELECT on the tables.
	Backfill bool
}

// Check examines the servers in the URL, then the tables that sel captures. It changes nothing, but
// briefly opens the binlog under a server id of its own.
//
// The result lists errors and warnings first, each with its fix. Then comes one finding for each
// check that passed; such a finding may include a hint. If the connection fails or the server is
// unsupported, Check reports that as its last finding and skips the remaining checks.
//
// If a Fix begins with SQL, the whole Fix is SQL, and its remarks are SQL comments. An
// administrator must run that SQL if the database user lacks the privileges.
func Check(ctx context.Context, cfg Config, sel source.Selector, opts CheckOptions) []kafkasync.Finding {
	c := &checker{cfg: cfg, sel: sel, opts: opts}
	c.run(ctx)
	return c.All()
}

// checker holds the state of one Check: the properties of the server and its tables, and the
// findings.
type checker struct {
	findings.List

	cfg    Config
	sel    source.Selector
	opts   CheckOptions
	dialer *dialer
	// dumps uses a random server_id. With the pipeline's server_id, the check would disconnect the
	// binlog stream of a running pipeline.
	dumps   *dumper
	servers *chooser

	conn   *session
	server serverFacts
	// resumeErr is why none of the URL's servers can resume from the checkpoint. It is nil if one
	// can, or if that is unknown.
	resumeErr error
	tables    []*Table // all tables visible to the user
	captured  []*Table
	// transactionalEngines are the storage engines of the server that support transactions.
	transactionalEngines []string
}

func (c *checker) run(ctx context.Context) {
	probe := c.cfg
	// MariaDB disconnects a binlog reader when another one connects with the same server id.
	probe.ServerID = math.MaxUint32 - rand.Uint32N(1<<20)

	var err error
	if c.dialer, err = newDialer(probe, c.opts.Pipeline, "kafkasync check", slog.New(slog.DiscardHandler)); err != nil {
		c.reportFailure("M27", err)
		return
	}
	c.dumps = newDumper(c.dialer, probe.ServerID, "")
	c.servers = newChooser(c.dialer, c.dumps)

	if !c.connect(ctx) {
		return
	}
	defer c.conn.close()
	c.checkNetwork(ctx)
	c.checkBinlogSettings(c.server)
	c.checkGTIDSettings(c.server)
	// The error is ignored: checkBinlogAccess reports why the binlog cannot be read.
	c.server.oldestBinlogAge, _ = c.oldestBinlogAge(ctx)
	c.checkRetention(c.server)
	c.checkReceivesChanges(c.server)
	c.checkReplica(ctx)
	c.checkGaleraNode(c.server)
	c.checkSemiSync(c.server)
	c.checkServerIDConflicts(ctx)
	c.checkCompressionAndXAUse(ctx)
	if err := c.loadTables(ctx); err != nil {
		c.reportFailure("T01", err)
		return
	}
	c.checkTableRules()
	c.checkTables()
	c.checkRowImages()
	c.checkCascades()
	c.checkExcessPrivileges(ctx)
	c.checkBinlogAccess(ctx)
	c.checkBackfillAccess(ctx)
}

func (c *checker) loadTables(ctx context.Context) (err error) {
	if c.tables, c.captured, err = List(ctx, c.conn, c.sel); err != nil {
		return err
	}

	engines, err := c.conn.queryStrings(ctx, "inspecting the tables", "SELECT ENGINE FROM information_schema.ENGINES WHERE TRANSACTIONS = 'YES'")
	c.transactionalEngines = slices.Concat(engines...)
	return err
}

// reportFailure reports a check that could not be carried out.
func (c *checker) reportFailure(id string, err error) { c.ReportFailure(id, err, c.withPipelineName) }

// withPipelineName inserts the pipeline's name into the text of a suggested remedy.
func (c *checker) withPipelineName(remedy string) string {
	return faults.InsertPipelineName(remedy, c.opts.Pipeline)
}

func (c *checker) mariaDB() bool { return c.cfg.Flavour == MariaDB }
