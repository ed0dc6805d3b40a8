package demo

import (
	"context"
	"fmt"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/lib/human"
)

// showInitialLoad waits until the rows that existed before kafkasync started are in the store,
// which is empty at first. It calls startConsumer as soon as the topic exists, so that the consumer
// is reading before the later scenes measure anything.
func (d *demo) showInitialLoad(ctx context.Context, startConsumer func()) error {
	d.screen.printTitle("Initial load of the existing rows")

	ok, err := pollUntil(ctx, func() (bool, int) {
		d.screen.printWaiting("the first message")
		return d.stack.countTopicRecords() > 0, 0
	})
	if err != nil {
		return err
	}
	if !ok {
		return fmt.Errorf("waiting for the first message: nothing arrived within %s", stallTimeout)
	}

	startConsumer()
	ok, err = pollUntil(ctx, func() (bool, int) {
		rows, _, over := d.received.backfillProgress()
		d.screen.printWaiting("the existing rows to reach Kafka: %s of %s", human.WithCommas(rows), human.WithCommas(d.cfg.Rows))
		return over && rows >= d.cfg.Rows, rows
	})
	rows, first, _ := d.received.backfillProgress()
	if err == nil && !ok {
		err = fmt.Errorf("only %s of %s rows arrived, and no further message arrived for %s",
			human.WithCommas(rows), human.WithCommas(d.cfg.Rows), stallTimeout)
	}
	if err != nil {
		return fmt.Errorf("waiting for the existing rows: %w", err)
	}

	d.printMessages(first[:2], false)
	d.screen.printLine("  ... in total, %s messages with op=r, one for each existing row", human.WithCommas(rows))

	if err := d.awaitInitialLoad(ctx); err != nil {
		return err
	}
	return d.awaitDelayMessages(ctx) // pending delay messages would disturb the next measurements
}

func (d *demo) insertOneRow(ctx context.Context) error {
	d.screen.printTitle("One row")

	c, err := d.execAndPrint(ctx, "INSERT INTO products (name) VALUES ('the first change')")
	if err != nil {
		return err
	}
	if err := d.awaitMessagesForChangedRows(ctx, c); err != nil {
		return err
	}

	instant, _ := d.received.samplesOf(c)
	d.printMessages(instant, true)
	return d.screen.err
}

// showBulkUpdate runs a bulk update, which an application's ORM callbacks would not see.
func (d *demo) showBulkUpdate(ctx context.Context) error {
	d.screen.printTitle("A bulk update, which ORM callbacks would miss")

	c, err := d.execAndPrint(ctx, "UPDATE products SET featured = true WHERE on_stock")
	if err != nil {
		return err
	}
	if err := d.awaitMessagesForChangedRows(ctx, c); err != nil {
		return err
	}

	instant, _ := d.received.samplesOf(c)
	d.printMessages(instant, true)
	d.screen.printLine("  ... and the rest: all %s rows arrived within %s of the commit",
		human.WithCommas(len(c.rows)), formatDuration(d.received.timeToReceiveAllRows(c)))
	return d.screen.err
}

// showDelayMessages waits for the delayed second copy of each message, and prints a few.
func (d *demo) showDelayMessages(ctx context.Context) error {
	d.screen.printTitle("Delay messages: each id is sent again after " + delay.String() +
		", to repair a consumer's missed or stale writes")
	if err := d.awaitDelayMessages(ctx); err != nil {
		return err
	}

	_, delayed := d.received.samplesOf(d.changes[len(d.changes)-1])
	d.printMessages(delayed, true)
	delayMessages, _ := d.received.delayCounts()
	d.screen.printLine("  ... in total, %s delay messages for %s original messages",
		human.WithCommas(delayMessages), human.WithCommas(d.received.messageCount()))
	return d.screen.err
}

// execAndPrint runs a statement, and prints it and its result as the database's client does.
func (d *demo) execAndPrint(ctx context.Context, sql string) (*change, error) {
	d.screen.printLine("  %s", d.screen.formatCommandLine(d.stack.kind.prompt, sql+";"))

	c, err := d.stack.db.execChange(ctx, sql)
	if err != nil {
		return nil, err
	}

	d.changes = append(d.changes, c)
	d.screen.printLine("  %s", c.tag)
	return c, d.screen.err
}

func (d *demo) printMessages(messages []receivedMessage, showLatency bool) {
	for _, m := range messages {
		var after, delayMessage string
		if showLatency {
			after = "   " + formatDuration(m.after) + " after commit"
		}
		if m.Delayed != 0 {
			delayMessage = fmt.Sprintf("  delayed=%d", m.Delayed.Milliseconds())
		}

		d.screen.printLine("  %s  %-13s op=%s  seq=%d%s%s",
			d.screen.green(m.Topic), m.Value, m.Op, m.Seq, delayMessage, d.screen.dim(after))
	}
}

// killAt is the fraction of the bulk update that must be in Kafka before the leader is killed.
const killAt = 0.25

// killLeader kills the leader while it publishes a large transaction, and leaves it down.
func (d *demo) killLeader(ctx context.Context) error {
	d.screen.printTitle("kill -9 of the leader, in the middle of a larger update")

	// The leader must be killed while the UPDATE below is only partly published. Track the progress
	// by counting the records in the broker. Counting in the demo's consumer would not work: it may
	// lag so far that publishing has finished by the time it sees enough messages. Delay
	// messages of the UPDATE do not distort the count, because none is due yet.
	before := d.stack.countTopicRecords()
	bulk, err := d.execAndPrint(ctx, "UPDATE products SET price = price * 0.9")
	if err != nil {
		return err
	}
	d.bulk = bulk

	if err := d.awaitPartOfBulkUpdate(ctx, before); err != nil {
		return err
	}

	// Look up the leader just before the kill: on a very busy machine, leadership may have moved.
	leader, held, err := d.stack.awaitLeader(ctx)
	if err != nil {
		return err
	}

	d.received.recordPositionBeforeKill(d.bulk.to)
	inKafka := d.stack.countTopicRecords() - before
	pid := leader.PID()
	killed := time.Now()
	if err := leader.Kill(); err != nil {
		return err
	}
	d.killed = leader

	d.screen.printLine("  %s   node %s, the leader; %s of %s messages are in Kafka",
		d.screen.formatCommandLine("$", fmt.Sprintf("kill -9 %d", pid)),
		leader.Name(), human.WithCommas(inKafka), human.WithCommas(len(d.bulk.rows)))
	return d.awaitLeaderFailover(ctx, killed, held)
}

// awaitPartOfBulkUpdate waits until the fraction killAt of the bulk update is in Kafka.
func (d *demo) awaitPartOfBulkUpdate(ctx context.Context, recordsBefore int) error {
	ok, err := pollUntil(ctx, func() (bool, int) {
		n := d.stack.countTopicRecords() - recordsBefore
		d.screen.printWaiting("part of the update to reach Kafka: %s messages so far", human.WithCommas(n))
		return float64(n) >= killAt*float64(len(d.bulk.rows)), n
	})

	if err == nil && !ok {
		err = fmt.Errorf("%s of %s messages are in Kafka, and no new message has arrived for %s",
			human.WithCommas(d.stack.countTopicRecords()-recordsBefore), human.WithCommas(len(d.bulk.rows)), stallTimeout)
	}
	if err != nil {
		return fmt.Errorf("waiting for the bulk update: %w", err)
	}
	return nil
}

// awaitLeaderFailover waits until another node has published the rest of the bulk update and one
// more change.
func (d *demo) awaitLeaderFailover(ctx context.Context, killed time.Time, killedLeaderEpoch uint64) error {
	// Make one more change, so that the new leader has something to publish even if the old leader
	// finished the bulk update before it was killed.
	meanwhile, err := d.execAndPrint(ctx, "INSERT INTO products (name) VALUES ('while no node leads')")
	if err != nil {
		return err
	}

	ok, err := pollUntil(ctx, func() (bool, int) {
		d.screen.printWaiting("another node to take over")
		first := d.received.failoverTime()
		d.failover = first.Sub(killed)
		return !first.IsZero(), d.received.messageCount()
	})
	if err != nil {
		return fmt.Errorf("waiting for another node to take over: %w", err)
	}
	if !ok {
		return fmt.Errorf("no other node took over within %s after the leader was killed", stallTimeout)
	}

	leader, epoch, err := d.stack.awaitLeader(ctx)
	if err != nil {
		return err
	}
	d.screen.printLine("  node %s has taken over automatically: the next message arrived %s after the kill",
		leader.Name(), formatDuration(d.failover))
	if epoch != killedLeaderEpoch+1 {
		d.screen.printRemark("  (leadership has changed hands %d times since the kill: this machine is very busy)", epoch-killedLeaderEpoch)
	}

	for _, c := range []*change{d.bulk, meanwhile} {
		if err := d.awaitMessagesForChangedRows(ctx, c); err != nil {
			return err
		}
	}
	d.screen.printLine("  all %s rows arrived while node %s was down", human.WithCommas(len(d.bulk.rows)+len(meanwhile.rows)), d.killed.Name())
	return d.screen.err
}

// awaitDelayMessagesAfterLeaderKill waits for the delay message of the bulk update's messages,
// which may be late. The nodes share the resending through a consumer group, and Kafka reassigns
// the killed node's partitions only after its session times out.
func (d *demo) awaitDelayMessagesAfterLeaderKill(ctx context.Context) error {
	if err := d.awaitDelayMessages(ctx); err != nil {
		return err
	}
	d.screen.printLine("  every row also got its delay message. Some took longer than %s, because Kafka reassigns a killed node's", delay)
	d.screen.printLine("  partitions only after a session timeout of 15s")
	return d.screen.err
}

func (d *demo) restartKilledNode(ctx context.Context) error {
	began := time.Now()
	if err := d.killed.Start(ctx); err != nil {
		return err
	}

	leader, err := d.awaitNodeJoined(ctx, d.killed)
	if err != nil {
		return err
	}

	as := "as a follower of node " + leader
	if leader == d.killed.Name() { // on a very busy machine
		as = "and is the leader again"
	}
	command := d.screen.formatCommandLine("$", "KAFKASYNC_NODE="+d.killed.Name()+" kafkasync run")
	d.screen.printLine("  %s   process %d: up after %s, %s", command, d.killed.PID(), formatDuration(time.Since(began)), as)
	return d.screen.err
}

// awaitNodeJoined waits until a node is a follower or the leader, and returns which node leads.
func (d *demo) awaitNodeJoined(ctx context.Context, node *devstack.Program) (leader string, err error) {
	role := ""
	ok, err := pollUntil(ctx, func() (bool, int) {
		if response, ok := d.stack.status(ctx); ok {
			leader = response.Cluster.Leader
			role = response.role(node.Name())
		}
		d.screen.printWaiting("node %s to come back", node.Name())
		return role == "follower" || role == "leader", 0
	})

	if err == nil && !ok {
		err = fmt.Errorf("timed out after %s; the node's role is still %q", stallTimeout, role)
	}
	if err != nil {
		return "", fmt.Errorf("waiting for node %s to come back: %w", node.Name(), err)
	}
	return leader, nil
}
