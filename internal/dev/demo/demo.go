// Package demo shows the whole system on this machine: a real Postgres, MySQL or MariaDB, an
// embedded Kafka, three nodes in separate processes, a consumer that counts messages, and a store
// in a real Redis or OpenSearch.
//
// All figures that it prints are measured, or counted from the messages that have arrived. It fails
// if the message of a single changed row is missing or if the store differs from the tables. No
// server or node that it has started outlives it, even if it is killed, and it never touches other
// servers.
package demo

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/lib/human"
)

// DefaultRows is the number of rows of the bulk update.
const DefaultRows = 30_000

// MinRows is the smallest table size. It makes the bulk update large enough for the demo to kill
// the leader halfway through.
const MinRows = 1000

// Config holds the settings of the demo.
type Config struct {
	// Executable is the binary that runs a node with `run -c FILE`, and the store with `stores -c
	// FILE`.
	Executable string
	Source     string // Source is postgres (the default), mysql or mariadb.

	// Store is redis or opensearch. The default is OpenSearch if it is installed, and otherwise
	// Redis.
	Store string

	Call string // Call is how the user invokes the binary, for the commands that are printed.
	Rows int    // Rows is the size of the bulk update, at least MinRows.
	Keep bool   // Keep leaves everything running after the demo, until ctx ends.
	Out  io.Writer
}

// demo is one run of the demo.
type demo struct {
	cfg      Config
	screen   *screen
	stack    *stack
	received *messageLog
	changes  []*change // all changes of the table so far

	began    cpuUsage // CPU usage before the first scene
	bulk     *change
	killed   *devstack.Program // the leader that was killed
	failover time.Duration     // from the kill until the first message from another node
	stored   storeComparison   // the final comparison of the store with the tables
}

// Run runs the demo, and returns nil if the messages of all changed rows arrived. If cfg.Keep is
// set, Run waits for ctx to end before returning. If ctx ends before the demo is complete, Run
// returns an error.
func Run(ctx context.Context, cfg Config) (err error) {
	if cfg.Rows < MinRows {
		return fmt.Errorf("starting the demo: the row count %d is too low: the minimum is %d", cfg.Rows, MinRows)
	}

	k, err := databaseKindByName(cfg.Source)
	if err != nil {
		return err
	}
	t, err := targetKindByName(cfg.Store)
	if err != nil {
		return err
	}

	d := &demo{cfg: cfg, screen: newScreen(cfg.Out), received: newMessageLog(k.parsePosition)}
	d.screen.printLine("%s: a real %s, an embedded Kafka, three kafkasync nodes and a real %s,",
		d.screen.bold("kafkasync demo"), k.name, t.name)
	d.screen.printLine("in temporary directories. All of them stop when the demo exits.")

	if err := devstack.Install(ctx, cfg.Out, k.component, t.component); err != nil {
		return replaceErrorIfInterrupted(ctx, err)
	}

	d.stack, err = d.startStackAndPrintAddresses(ctx, k, t)
	if err != nil {
		return replaceErrorIfInterrupted(ctx, err)
	}
	defer func() { err = errors.Join(err, d.stack.close()) }()

	d.began = readCPUUsage()
	shown := d.runDemoStepsWithConsumer(ctx)
	if shown == nil {
		// Change the joined tables only now that the demo's consumer has stopped. That consumer can
		// verify only messages that result from changes to the products table itself.
		shown = d.showUpdatesToJoinedTables(ctx)
	}

	if shown != nil && !errors.Is(shown, errMissing) {
		return replaceErrorIfInterrupted(ctx, d.stack.addLogsToError(shown))
	}
	if err := cmp.Or(d.printSummary(), shown); err != nil {
		return d.stack.addLogsToError(err)
	}

	if cfg.Keep {
		return d.superviseNodesUntilCanceled(ctx)
	}

	d.screen.printLine("")
	d.screen.printLine("%s keeps the servers and nodes running so that you can experiment.", d.screen.bold(cfg.Call+" demo --keep"))
	return d.screen.err
}

// runDemoStepsWithConsumer runs the steps (scenes) of the demo, while a consumer counts messages.
func (d *demo) runDemoStepsWithConsumer(ctx context.Context) error {
	ctx, cancel := context.WithCancelCause(ctx)
	var consumer sync.WaitGroup
	var failed error
	err := d.runDemoSteps(ctx, func() {
		consumer.Go(func() {
			failed = d.stack.consume(ctx, d.received)
			cancel(failed) // aborts the scene that is waiting for messages
		})
	})

	if err != nil && ctx.Err() != nil {
		err = context.Cause(ctx)
	}

	cancel(errDone)
	consumer.Wait()
	if err == nil && !errors.Is(failed, errDone) {
		return failed
	}
	return err
}

// errDone is the cancellation cause that stops the Kafka consumer after the demo's last step.
var errDone = errors.New("the demo is over")

func (d *demo) runDemoSteps(ctx context.Context, startConsumer func()) error {
	for _, scene := range []func(context.Context) error{
		func(ctx context.Context) error { return d.showInitialLoad(ctx, startConsumer) },
		d.insertOneRow,
		d.showBulkUpdate,
		d.showDelayMessages,
		d.killLeader,
		d.awaitDelayMessagesAfterLeaderKill,
		d.restartKilledNode,
	} {
		if err := scene(ctx); err != nil {
			return err
		}
	}
	return d.awaitCheckpointCaughtUp(ctx)
}

// startStackAndPrintAddresses starts the servers and the nodes, and prints their addresses.
func (d *demo) startStackAndPrintAddresses(ctx context.Context, k databaseKind, t targetKind) (*stack, error) {
	d.screen.printTitle("Starting")
	d.screen.printRemark("  waiting for %s with %s rows, for %s and for the nodes", k.name, human.WithCommas(d.cfg.Rows), t.name)

	began := time.Now()
	s, err := startStack(ctx, d.cfg, k, t)
	if err != nil {
		return nil, err
	}

	leader, _, err := s.awaitLeader(ctx)
	if err != nil {
		return nil, errors.Join(s.addLogsToError(err), s.close())
	}

	db := s.db.info()
	d.screen.printLine("  %-16s %-26s database shop: %s products, their categories and variants",
		k.name+" "+db.version, db.addr, human.WithCommas(d.cfg.Rows))
	d.screen.printLine("  Kafka            %-26s embedded in this program, empty", s.brokers())
	d.screen.printLine("  %-16s %-26s empty", t.name, s.target.info().addr)

	for _, n := range s.nodes.All {
		role := "follower"
		if n == leader {
			role = "leader: streams changes from " + k.name
		}
		d.screen.printLine("  kafkasync %s      %-26s process %d, %s", n.Name(), statusPageURL(n), n.PID(), role)
	}
	d.screen.printLine("  %-43s process %d, loads %s and keeps it in sync", "kafkasync stores", s.stores.All[0].PID(), t.name)

	d.screen.printRemark("  up after %s; each node's URL serves a status page of the whole cluster", formatDuration(time.Since(began)))
	if k.seconds {
		d.screen.printRemark("  %s records commit times in whole seconds, so the latencies below may be up to a second too high", k.name)
	}
	return s, d.screen.err
}

// replaceErrorIfInterrupted returns err unchanged while ctx is live. Once ctx has ended, it returns
// an error saying that the demo was interrupted.
func replaceErrorIfInterrupted(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return errors.New("the demo was interrupted, and has stopped its servers and nodes")
	}
	return err
}
