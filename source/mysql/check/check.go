// Package check implements kafkasync check for MySQL and MariaDB.
package check

import (
	"context"
	"log/slog"
	"math"
	"math/rand/v2"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/finding"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/faults"
	"github.com/kafkasync/kafkasync/source/findings"
	"github.com/kafkasync/kafkasync/source/mysql/dump"
	"github.com/kafkasync/kafkasync/source/mysql/resume"
	"github.com/kafkasync/kafkasync/source/mysql/server"
)

// Options holds the pipeline settings that Run needs in addition to Config.
type Options struct {
	// Pipeline is the pipeline's name, as passed to `kafkasync recover`.
	Pipeline string
	// Application is the name under which the server lists the binlog readers of the pipeline's
	// nodes.
	Application string
	// Nodes is the cluster size. The nodes use consecutive server ids, starting at Config.ServerID.
	Nodes int
	// Checkpoint fetches the pipeline's position from a running node, and returns "" if there is
	// none yet. It is nil if no node is running.
	Checkpoint func(context.Context) (source.Position, error)
	// Backfill means that existing rows are published too, so the user needs SELECT on the tables.
	Backfill bool
}

// Run examines the servers in the URL, then the tables that sel captures. It changes nothing, but
// briefly opens the binlog under a server id of its own.
//
// The result lists errors and warnings first, each with its fix. Then comes one finding for each
// check that passed; such a finding may include a hint. If the connection fails or the server is
// unsupported, Run reports that as its last finding and skips the remaining checks.
//
// If a Fix begins with SQL, the whole Fix is SQL, and its remarks are SQL comments. An
// administrator must run that SQL if the database user lacks the privileges.
func Run(ctx context.Context, cfg server.Config, sel source.Selector, opts Options) []kafkasync.Finding {
	r := &report{opts: opts}
	c := &checker{report: r, settings: settingsChecker{r}, sel: sel, serverID: cfg.ServerID}

	c.run(ctx, cfg)
	return r.All()
}

// report collects the findings of one Run.
type report struct {
	findings.List

	dialer *server.Dialer
	opts   Options
}

// checker runs the checks that ask the server.
type checker struct {
	*report

	settings settingsChecker
	sel      source.Selector
	serverID uint32 // of the pipeline's first node

	// dumps uses a random server_id. With the pipeline's server_id, the check would disconnect the
	// binlog stream of a running pipeline.
	dumps   *dump.Dumper
	servers *resume.Chooser

	conn   *server.Session
	server checkedServer
	// resumeErr is why none of the URL's servers can resume from the checkpoint. It is nil if one
	// can, or if that is unknown.
	resumeErr error
}

func (c *checker) run(ctx context.Context, probe server.Config) {
	// MariaDB disconnects a binlog reader when another one connects with the same server id.
	probe.ServerID = math.MaxUint32 - rand.Uint32N(1<<20)

	var err error
	if c.dialer, err = server.NewDialer(probe, c.opts.Pipeline, "kafkasync check", slog.New(slog.DiscardHandler)); err != nil {
		c.reportFailure(finding.MySQLConfig, err)
		return
	}
	c.dumps = dump.NewDumper(c.dialer, probe.ServerID, "")
	c.servers = resume.NewChooser(c.dialer, c.dumps)

	if !c.connect(ctx) {
		return
	}
	defer c.conn.Close()

	c.checkNetwork(ctx)
	c.settings.checkBinlogSettings(c.server)
	c.settings.checkGTIDSettings(c.server)

	// The error is ignored: checkBinlogAccess reports why the binlog cannot be read.
	c.server.oldestBinlogAge, _ = c.oldestBinlogAge(ctx)
	c.settings.checkRetention(c.server)

	c.settings.checkReceivesChanges(c.server)
	c.checkReplica(ctx)
	c.settings.checkGaleraNode(c.server)
	c.settings.checkSemiSync(c.server)

	c.checkServerIDConflicts(ctx)
	c.checkCompressionAndXAUse(ctx)

	tables := &tableChecker{report: c.report, sel: c.sel, server: c.server}
	if err := tables.load(ctx, c.conn); err != nil {
		c.reportFailure(finding.CapturedTables, err)
		return
	}

	tables.checkTableRules()
	tables.checkTables()
	tables.checkRowImages()
	tables.checkCascades(ctx, c.conn)
	tables.checkKeyEquality() // after the cascades, which matter more

	c.checkExcessPrivileges(ctx)
	c.checkBinlogAccess(ctx, tables.captured)
	if c.server.VariableIs("log_bin", "ON", "1") { // otherwise this check would only repeat M03
		tables.checkBackfillAccess(ctx)
	}
}

// reportFailure reports a check that could not be carried out.
func (r *report) reportFailure(id string, err error) { r.ReportFailure(id, err, r.withPipelineName) }

// withPipelineName inserts the pipeline's name into the text of a suggested remedy.
func (r *report) withPipelineName(remedy string) string {
	return faults.InsertPipelineName(remedy, r.opts.Pipeline)
}

// chooseByFlavour returns ofMariaDB for a MariaDB server, and ofMySQL otherwise. Some checks have a
// different id for each flavour.
func (r *report) chooseByFlavour(ofMySQL, ofMariaDB string) string {
	if r.dialer.MariaDB {
		return ofMariaDB
	}
	return ofMySQL
}
