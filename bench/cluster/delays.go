package cluster

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/kafkasync/kafkasync/bench/database"
	"github.com/kafkasync/kafkasync/bench/poll"
	"github.com/kafkasync/kafkasync/bench/report"
	"github.com/kafkasync/kafkasync/bench/rig"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

const (
	delaysTables = 30
	// The busy partition gets busyRate transactions of busyWidth rows a second.
	busyRate, busyWidth = 200, 10
	// backlogDelay is long enough for the large statement to be published before it is due.
	backlogDelay = 30 * time.Second
)

// Delays is the part that measures how late delay messages are, on three nodes.
type Delays struct{ *Options }

// Measure runs the cases for each delay, and then drains a backlog.
func (d Delays) Measure(ctx context.Context, r *rig.Rig) (string, error) {
	return d.deploy(ctx, r, (*deployment).measureDelays)
}

func (d *deployment) measureDelays(ctx context.Context) (string, error) {
	if err := d.addTables(ctx, delaysTables); err != nil {
		return "", err
	}
	if err := d.useTopics(ctx, rig.Partitions); err != nil {
		return "", err
	}
	d.kafka.SetRoundTrip(2 * time.Millisecond)

	var text strings.Builder
	fmt.Fprintf(&text, "\nThree nodes, three brokers and %d partitions. How late delay messages are, by the brokers' timestamps:\n\n",
		delaysTables*rig.Partitions)
	text.WriteString(report.Header("delay", "case", "messages", "least ms", "p99 ms", "most ms"))

	run := func(delay time.Duration, measure func(*delayRun, context.Context) (string, error)) error {
		r := &delayRun{deployment: d, nodes: &contender{name: withDelay, delay: delay, nodes: []string{"a", "b", "c"}}}

		return d.with(ctx, r.nodes, func() (err error) {
			r.base = d.lastID
			if r.from, err = d.admin.Ends(ctx, d.topics...); err != nil {
				return err
			}

			lines, err := measure(r, ctx)
			d.rig.Progressf("%s", lines)
			text.WriteString(lines)
			return err
		})
	}

	for _, delay := range d.delays {
		if err := run(delay, (*delayRun).measureLateness); err != nil {
			return "", fmt.Errorf("a delay of %s: %w", delay, err)
		}
	}
	if err := run(backlogDelay, (*delayRun).measureDrain); err != nil {
		return "", fmt.Errorf("a backlog of delay messages: %w", err)
	}
	return text.String(), nil
}

// delayRun is one start of three nodes. It writes rows, and reads their messages only at the end,
// so that no consumer competes with the nodes.
type delayRun struct {
	*deployment

	nodes *contender
	from  rig.Offsets // the ends of the topics at the beginning
	base  int         // the last ID before the first row
	rows  int         // written so far
}

// measureLateness runs the workloads one after the other, and returns their rows of the table.
func (r *delayRun) measureLateness(ctx context.Context) (string, error) {
	delay := r.nodes.delay

	// The nodes first form their consumer group, and share out the partitions. A delay that is
	// longer than the group's start needs no wait for that.
	err := r.writeToAllTables(ctx)
	if err == nil && delay <= poll.StallTimeout {
		err = r.awaitRecords(ctx, 2*r.rows)
	}
	if err != nil {
		return "", fmt.Errorf("warming up: %w", err)
	}

	cases := []struct {
		name  string
		write func(context.Context) error
	}{
		{"one busy partition", r.writeToOnePartition},
		{"one statement", r.writeStatement},
		{"all tables, after the statement", r.writeToAllTables},
	}
	bounds := []int{r.lastID - r.base} // of each case's rows
	for _, c := range cases {
		if err := c.write(ctx); err != nil {
			return "", fmt.Errorf("%s: %w", c.name, err)
		}
		bounds = append(bounds, r.lastID-r.base)
	}

	if err := wait.Sleep(ctx, delay); err != nil {
		return "", err
	}
	a, err := r.readAll(ctx)
	if err != nil {
		return "", err
	}

	var text strings.Builder
	for i, c := range cases {
		l := a.lateness(bounds[i], bounds[i+1], delay)
		fmt.Fprintf(&text, "| %s | %s | %d | %.0f | %.0f | %.0f |\n", delay, c.name, l.messages, l.least, l.p99, l.most)
	}
	return text.String(), nil
}

// measureDrain freezes the nodes until the delay messages of a large statement are all due, and
// reports how many of them are then sent in a second.
func (r *delayRun) measureDrain(ctx context.Context) (string, error) {
	if err := r.writeStatement(ctx); err != nil {
		return "", err
	}
	if err := r.awaitRecords(ctx, r.rows); err != nil {
		return "", err
	}

	if err := r.nodes.Signal(syscall.SIGSTOP); err != nil {
		return "", err
	}
	wait.For(ctx, backlogDelay)
	thawed := time.Now().UnixNano()
	if err := r.nodes.Signal(syscall.SIGCONT); err != nil {
		return "", err
	}

	a, err := r.readAll(ctx)
	if err != nil {
		return "", err
	}
	sent := slices.DeleteFunc(a.repeated, func(at int64) bool { return at < thawed })
	if len(sent) < r.rows/2 {
		return "", fmt.Errorf("only %d of %d delay messages had to wait: want a smaller -statement", len(sent), r.rows)
	}

	// The nodes have lost their sessions, so the first and last messages are sent between
	// rebalances. The middle ones show the rate.
	slices.Sort(sent)
	middle := sent[len(sent)/10 : len(sent)*9/10+1]
	took := max(time.Duration(middle[len(middle)-1]-middle[0]), time.Millisecond)
	return fmt.Sprintf("\nA backlog of %d delay messages drains at %.0f a second.\n", r.rows, float64(len(middle))/took.Seconds()), nil
}

func (r *delayRun) writeToAllTables(ctx context.Context) error {
	return r.write(ctx, workload{tables: delaysTables, rate: 100, width: 3})
}

func (r *delayRun) writeStatement(ctx context.Context) error {
	return r.write(ctx, workload{tables: 1})
}

func (r *delayRun) write(ctx context.Context, w workload) error {
	p := r.newPlan(w, 0, r.Lasts)
	r.rows += p.rowCount()

	_, _, err := p.writes().Run(ctx, r.db)
	return err
}

// writeToOnePartition inserts rows whose keys all belong to the first partition of t1's topic.
func (r *delayRun) writeToOnePartition(ctx context.Context) error {
	txs := int(r.Lasts.Seconds() * busyRate)
	partitioner := kgo.StickyKeyPartitioner(nil).ForTopic(r.topics[0])

	var values []string
	for len(values) < txs*busyWidth {
		r.lastID++
		id := strconv.Itoa(r.lastID)
		if partitioner.Partition(&kgo.Record{Key: []byte(id)}, rig.Partitions) == 0 {
			values = append(values, "("+id+", 'x')")
		}
	}
	r.rows += len(values)

	insert := func(tx int) string {
		return "INSERT INTO t1 VALUES " + strings.Join(values[(tx-1)*busyWidth:tx*busyWidth], ", ")
	}
	_, _, err := database.Writes{Count: txs, Rate: busyRate, SQL: insert}.Run(ctx, r.db)
	return err
}

// awaitRecords waits until the topics have grown by n records.
func (r *delayRun) awaitRecords(ctx context.Context, n int) error {
	return r.nodes.awaitCount(ctx, time.Second, n, func(ctx context.Context) (int, error) {
		now, err := r.admin.Count(ctx, r.topics...)
		return now - r.from.Sum(), err
	})
}

// readAll waits for both messages of every row, and returns their timestamps.
func (r *delayRun) readAll(ctx context.Context) (*arrivals, error) {
	if err := r.awaitRecords(ctx, 2*r.rows); err != nil {
		return nil, err
	}

	a := newArrivals(r.base, r.lastID-r.base)
	stop, err := a.readWithFranz(ctx, r.plainBrokers(), r.from)
	if err != nil {
		return nil, err
	}
	defer stop()

	return a, r.nodes.awaitArrivals(ctx, &a.delayed, r.rows)
}
