package cluster

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/kafkasync/kafkasync/bench/machine"
	"github.com/kafkasync/kafkasync/bench/program"
	"github.com/kafkasync/kafkasync/bench/report"
	"github.com/kafkasync/kafkasync/bench/rig"
	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// Comparison is the part that measures the latency and the cost of each contender in each case.
type Comparison struct{ *Options }

// Measure runs the cases.
func (c Comparison) Measure(ctx context.Context, r *rig.Rig) (string, error) {
	return c.deploy(ctx, r, (*deployment).compare)
}

// stages returns the cases, grouped by what one start of a connector can run. Tables stay, so the
// most tables come last.
func stages() [][]workload {
	const near, far = 2 * time.Millisecond, 10 * time.Millisecond
	return [][]workload{
		{
			{"one", 1, 500, 1, near},
			{"light", 30, 100, 3, near},
			{"medium", 30, 500, 3, near},
			{"heavy", 30, 1000, 10, near},
			{"far", 30, 500, 3, far},
			{"statement", 1, 0, 0, far},
		},
		{
			{"wide-light", 100, 100, 3, near},
			{"wide", 100, 500, 3, near},
		},
	}
}

func caseNames() []string {
	return slicesx.Map(slices.Concat(stages()...), func(w workload) string { return w.name })
}

func (d *deployment) compare(ctx context.Context) (string, error) {
	all := results{}
	var measured []workload

	for _, cases := range stages() {
		cases = slicesx.Filter(cases, func(w workload) bool { return rig.IsListed(d.cases, w.name) })
		if len(cases) == 0 {
			continue
		}

		if err := d.measureStage(ctx, cases, all); err != nil {
			return "", err
		}
		measured = append(measured, cases...)
	}
	return all.markdown(d.Options, measured), nil
}

// measureStage lets the contenders take turns, in another order in each round.
func (d *deployment) measureStage(ctx context.Context, cases []workload, all results) error {
	coldBrokers := len(d.topics) == 0
	for _, w := range cases {
		if err := d.addTables(ctx, w.tables); err != nil {
			return err
		}
	}

	names := slicesx.Filter(contenderNames(), func(name string) bool {
		return rig.IsListed(d.contenders, name) && (!isPeer(name) || d.rig.Peer == program.Debezium)
	})
	for round := range d.rig.Rounds {
		for i := range names {
			c := &contender{name: names[(i+round)%len(names)]}
			if c.name == withDelay {
				c.delay = d.delay
			}

			warmUp := d.Lasts
			switch {
			case coldBrokers: // three JIT compilers would slow down the contender that comes first
				warmUp *= 6
				coldBrokers = false
			case isPeer(c.name):
				warmUp *= 2
			}

			d.kafka.SetRoundTrip(0)
			if err := d.useTopics(ctx, c.partitions()); err != nil {
				return err
			}
			if err := d.with(ctx, c, func() error { return d.measureCases(ctx, c, warmUp, cases, all) }); err != nil {
				return fmt.Errorf("%s with three brokers: %w", c.name, err)
			}
		}
	}
	return nil
}

func (d *deployment) measureCases(ctx context.Context, c *contender, warmUp time.Duration, cases []workload, all results) error {
	allTables := workload{tables: len(d.topics), rate: 300, width: 10}
	if _, err := d.measure(ctx, c, d.newPlan(allTables, 0, warmUp)); err != nil {
		return fmt.Errorf("warming up: %w", err)
	}

	for _, w := range cases {
		// After a lead-in of one delay, delay messages flow at the rate of this case.
		r, err := d.measure(ctx, c, d.newPlan(w, c.delay, d.Lasts))
		if err != nil {
			return fmt.Errorf("case %s: %w", w.name, err)
		}

		d.rig.Progressf("%s, %s: %s; %s", c.name, w.name, w.formatSpeed(r), r.formatCost())
		all.add(c.name, w, r)
	}
	return nil
}

// measure inserts the rows of a plan, and waits for their instant messages. What happens during the
// lead-in does not count.
func (d *deployment) measure(ctx context.Context, c *contender, p *plan) (result, error) {
	d.kafka.SetRoundTrip(p.roundTrip)

	a := newArrivals(p.base, p.rowCount())
	stopReading, err := d.read(ctx, c, d.topics[:p.tables], a)
	if err != nil {
		return result{}, err
	}
	defer stopReading()

	var before usage
	var beforeErr error
	writes := p.writes()
	writes.AfterCommit = func(tx int) {
		if tx == p.firstMeasured {
			before, beforeErr = d.readUsage(c)
		}
		if c.name == ownWriter {
			d.publish(ctx, c.producer, p.rows(tx))
		}
	}

	committed, took, err := writes.Run(ctx, d.db)
	if err != nil {
		return result{}, err
	}
	if err := c.awaitArrivals(ctx, &a.instant, p.rowCount()); err != nil {
		return result{}, err
	}

	after, err := d.readUsage(c)
	if err := errors.Join(beforeErr, err); err != nil {
		return result{}, err
	}
	stopReading()

	delays := p.delays(committed, a)
	elapsed := after.at.Sub(before.at).Seconds()
	return result{
		p50:           report.PercentileMillis(delays, 50),
		p99:           report.PercentileMillis(delays, 99),
		rate:          float64(p.transactions) / took.Seconds(),
		rowsPerSecond: float64(p.rowCount()) / slices.Max(delays).Seconds(),
		late:          a.lateness(0, p.rowCount(), c.delay),
		cpu:           100 * (after.connector - before.connector).Seconds() / elapsed,
		brokerCPU:     100 * (after.brokers - before.brokers).Seconds() / elapsed,
		peak:          report.Megabytes(after.peak),
	}, nil
}

// read records the topics' new messages with the contender's kind of consumer.
func (d *deployment) read(ctx context.Context, c *contender, topics []string, a *arrivals) (stop func(), err error) {
	if c.name == withLibrary {
		return a.readWithLibrary(ctx, d.plainBrokers(), topics)
	}

	ends, err := d.admin.Ends(ctx, topics...)
	if err != nil {
		return nil, err
	}
	return a.readWithFranz(ctx, d.plainBrokers(), ends)
}

// publish does the work of a connector. A failure shows as a missing message.
func (d *deployment) publish(ctx context.Context, producer *kgo.Client, rows iter.Seq2[int, int]) {
	for table, id := range rows {
		key := strconv.Itoa(id)
		producer.Produce(ctx, &kgo.Record{Topic: d.topics[table-1], Key: []byte(key), Value: []byte(`{"id":` + key + `}`)}, nil)
	}
}

// usage holds what processes have used until some moment.
type usage struct {
	at                 time.Time
	connector, brokers time.Duration // CPU time
	peak               int64         // the connector's memory
}

func (d *deployment) readUsage(c *contender) (u usage, err error) {
	u.at = time.Now()
	u.brokers, err = machine.CPUTime(slicesx.Map(d.kafka.Nodes, (*devstack.Kafka).PID)...)
	if err != nil || c.name == ownWriter {
		return u, err
	}

	if u.connector, err = machine.CPUTime(c.PID()); err != nil {
		return u, err
	}
	u.peak, err = machine.PeakMemory(c.PID())
	return u, err
}

// delays returns the time from commit to consumer of each row. It leaves out the lead-in, and the
// first fifth of the other rows, during which a consumer may still be connecting.
func (p *plan) delays(committed []int64, a *arrivals) (delays []time.Duration) {
	leadIn := (p.firstMeasured - 1) * p.width
	for i := leadIn + (len(a.seen)-leadIn)/5; i < len(a.seen); i++ {
		delays = append(delays, time.Duration(a.seen[i]-committed[i/p.width+1]))
	}
	return delays
}
