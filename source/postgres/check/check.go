// Package check implements kafkasync check for Postgres. It tests the conditions that a run depends
// on with the code of the run, and reports each problem with a fix. checker.run lists the checks.
package check

import (
	"context"
	"log/slog"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/finding"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/faults"
	"github.com/kafkasync/kafkasync/source/findings"
	"github.com/kafkasync/kafkasync/source/postgres/capture"
	"github.com/kafkasync/kafkasync/source/postgres/catalog"
	"github.com/kafkasync/kafkasync/source/postgres/server"
	"github.com/kafkasync/kafkasync/source/postgres/slot"
)

// Options holds the facts about a pipeline that Run needs in addition to the Config.
type Options struct {
	Pipeline string // the pipeline's name, used in the CLI commands that Run suggests
	// Checkpoint asks a running node for the pipeline's position, which is "" if there is none yet.
	// Checkpoint is nil if no node is running, because only nodes know the position.
	Checkpoint func(context.Context) (source.Position, error)
	// ClaimedSlot is the slot that the running node's pipeline has claimed, or "" if it has claimed
	// none. It is nil if that is unknown.
	ClaimedSlot *string
	// Pipelines and Slots hold the names of all pipelines in the config file, and of their slots.
	Pipelines, Slots []string
	// Backfill is set if existing rows are published too, so the role must be able to read the
	// tables.
	Backfill bool
}

// Run checks the server, the tables that sel captures, the publication and the slot. Its only
// write is a heartbeat message to the WAL, if the slot exists, to test that the slot delivers it.
//
// Errors and warnings come first, in the order above, each with a fix. One finding follows for each
// passed check, possibly with a hint. If the connection fails or the server is unsupported, that is
// the last finding and the remaining checks are skipped.
//
// A Fix that begins with SQL is entirely SQL, with remarks as SQL comments. If our role lacks the
// privileges for it, a superuser or the table's owner has to run it.
func Run(ctx context.Context, cfg server.Config, sel source.Selector, opts Options) []kafkasync.Finding {
	c := &checker{sel: sel, opts: opts}

	dialer, err := server.NewDialer(cfg, "kafkasync check")
	if c.failed(finding.ReplicationRole, err) {
		return c.All()
	}

	c.dialer = dialer
	c.settings = dialer.Settings
	c.own = slot.New(cfg.Slot, opts.Pipeline, opts.Slots, dialer, slog.New(slog.DiscardHandler))
	c.publisher = capture.NewPublisher(cfg, c.settings, sel)

	c.run(ctx)
	return c.All()
}

// checker holds the state of one Run call: what it has read from the server, and its findings.
// Each check is a function that takes it.
type checker struct {
	findings.List

	conn      *pgx.Conn // to the primary
	dialer    *server.Dialer
	settings  *pgx.ConnConfig // of the dialer
	own       *slot.Slot
	publisher *capture.Publisher
	sel       source.Selector
	opts      Options

	server         server.Facts
	serverPosition server.Position // of the server, with the end of its WAL
	tables         []catalog.Table // all tables in the database
	captured       []catalog.Table
	// publishedPartitions are the partitions that the publication lists by name.
	publishedPartitions []catalog.Table
	pub                 *capture.Publication // nil: none
	slot                *slot.State          // nil if missing, or if there is a slotConflict
	// slotConflict is set if a slot with our name belongs to another plugin, database or program.
	slotConflict    *kafkasync.Fault
	adoptsSlot      bool // the first start will adopt the slot that Patroni has created
	advisesCreation bool // of the publication, which our role may not create
	heldByStandby   bool // the server sends no changes until a standby is back
}

func (c *checker) run(ctx context.Context) {
	conn, err := c.dialer.Connect(ctx)
	if err != nil {
		c.reportConnectError(err)
		return
	}
	defer server.Close(ctx, conn)
	c.conn = conn

	if !c.loadServerState(ctx) || !checkReplicationConnection(ctx, c) {
		return
	}

	checkSettings(c)
	checkReplicationLimits(c)
	checkRetention(c)
	hintIfSuperuser(c)

	checkTableRules(ctx, c)
	checkPublication(c) // first, because the fixes of tables may alter the publication
	checkTables(c)
	checkHypertables(ctx, c)
	checkSelectPrivilege(ctx, c)
	checkPaginationIndexes(ctx, c)
	hintIfCannotPublishNewTables(ctx, c)

	checkSlot(c)
	checkPipelineCanResume(ctx, c)

	checkFailover(ctx, c)
	checkPatroni(c)

	checkDecodingSpill(ctx, c)
	checkHeartbeatDelivery(ctx, c)
	checkOtherReadersOfHeartbeats(ctx, c)

	checkOpenTransactions(ctx, c)
	checkInactiveSlots(ctx, c)
	checkSyncReplication(ctx, c)
	checkClock(ctx, c)
}

// loadServerState reads what the checks need, and reports whether they can run.
func (c *checker) loadServerState(ctx context.Context) bool {
	var err error
	if c.server, err = server.Inspect(ctx, c.conn); c.failed(finding.PostgresVersion, err) {
		return false
	}
	if !checkIsSupportedPrimary(c) {
		return false
	}

	if _, c.tables, err = catalog.List(ctx, c.conn, func(string) bool { return true }); c.failed(finding.CapturedTables, err) {
		return false
	}
	if c.pub, err = c.publisher.Find(ctx, c.conn); c.failed(finding.Publication, err) {
		return false
	}

	isTable := slicesx.Set(catalog.Names(c.tables))
	c.publishedPartitions, err = c.pub.ListPartitionsAmongMembers(ctx, c.conn, func(name string) bool { return isTable[name] })
	if c.failed(finding.Publication, err) {
		return false
	}

	if _, err := c.publisher.FollowFamilies(ctx, c.conn); c.failed(finding.CapturedTables, err) {
		return false
	}

	c.pub.AllowPublishedGeneratedColumns(c.tables) // before the tables are copied to c.captured
	c.captured = slicesx.Filter(c.tables, func(t catalog.Table) bool { return c.sel.Captures(t.Name) })
	c.captured = c.publisher.WithoutExtensionTables(c.pub, c.captured)

	if c.slot, err = c.own.Find(ctx, c.conn); c.failed(finding.SlotOwner, err) {
		return false
	}
	if c.slot != nil {
		c.slotConflict = c.own.RequireCompatible(c.slot)
		if c.slotConflict != nil {
			c.slot = nil
		} else {
			checkSlotOwner(ctx, c)
		}
	}
	return true
}

// failed adds err to the findings, and reports whether it is non-nil. The error means either that a
// check could not run, or that the pipeline would not start.
func (c *checker) failed(id string, err error) bool {
	if err == nil {
		return false
	}

	c.ReportFailure(id, err, func(fix string) string {
		if source.IsLostLog(err) && c.opts.Backfill {
			fix = "no action is needed if kafkasync is running: the pipeline resumes automatically after a minute. " +
				"If the pipeline's recover setting is manual: " + fix
		}
		return faults.InsertPipelineName(fix, c.opts.Pipeline)
	})
	return true
}

// reportFaultIfAny is failed for a Fault, which may be nil.
func (c *checker) reportFaultIfAny(id string, f *kafkasync.Fault) bool {
	return f != nil && c.failed(id, f)
}
