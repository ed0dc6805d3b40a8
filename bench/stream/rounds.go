// Package stream measures the way from a changed row to Kafka, on one broker and one table. Its
// parts take turns in each round, so that their figures can be compared with each other.
package stream

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"slices"

	"github.com/kafkasync/kafkasync/bench/database"
	"github.com/kafkasync/kafkasync/bench/rig"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// The names of the parts, in their order within a round.
const (
	PartReaders  = "readers"
	PartCommit   = "commit"
	PartBackfill = "backfill"
	PartLatency  = "latency"
)

// Rounds is the benchmark of these parts.
type Rounds struct {
	txs int
}

// AddFlags declares the flags.
func (rs *Rounds) AddFlags(flags *flag.FlagSet) {
	flags.IntVar(&rs.txs, "txs", 200_000, "`transactions` of one row each; 0: leave this part out")
}

// Validate checks the flags.
func (rs *Rounds) Validate(o *rig.Options) error {
	if rs.txs < 0 {
		return errors.New("sizes must be positive")
	}

	updates := o.LatencyUpdates()
	if o.Runs(PartReaders) && rs.txs > o.Rows || (o.Runs(PartLatency) || o.Runs(PartBackfill)) && updates >= o.Rows {
		return fmt.Errorf("-txs (%d) and -rate times -latency (%d) take one row each: want more -rows than %d", rs.txs, updates, o.Rows)
	}
	return nil
}

// part runs once in each round.
type part struct {
	name    string
	measure func(context.Context, round) error
}

// Measure runs the selected parts once per round. Each round first measures the baseline: a Kafka
// producer without a database.
func (rs *Rounds) Measure(ctx context.Context, r *rig.Rig) (string, error) {
	products, err := newPipeline(ctx, r, database.Name, rig.Topic)
	if err != nil {
		return "", err
	}

	rivals := newContenders(products)
	baseline := bareProducer{r}
	parts := slicesx.Filter([]part{
		{PartReaders, readers{products, rs.txs}.measure},
		{PartCommit, commit{rivals}.measure},
		{PartBackfill, backfills{products}.measure},
		{PartLatency, latencies{rivals}.measure},
	}, func(p part) bool { return r.Runs(p.name) })

	if err := baseline.warmKafka(ctx); err != nil {
		return "", err
	}

	// Round 0 warms up the broker's JIT compiler, which occupies a core while it compiles. The bulk
	// producing in warmKafka is not enough, because streaming sends other kinds of request.
	warmUp := slicesx.Filter(parts, func(p part) bool { return p.name != PartCommit })
	if err := (round{r, newResults(), 0}).run(ctx, warmUp); err != nil {
		return "", err
	}

	got := newResults()
	parts = slices.Insert(parts, 0, part{bareLabel, baseline.measure})
	for n := 1; n <= r.Rounds; n++ {
		if err := (round{r, got, n}).run(ctx, parts); err != nil {
			return "", err
		}
	}
	return got.markdown(slicesx.Map(rivals, func(c contender) string { return c.name })), nil
}

// round takes the measurements of one round.
type round struct {
	*rig.Rig
	*results

	number int
}

func (r round) run(ctx context.Context, parts []part) error {
	for _, p := range parts {
		if err := p.measure(ctx, r); err != nil {
			return fmt.Errorf("round %d of %s: %w", r.number, p.name, err)
		}
	}
	return nil
}

// measureSample measures a reader on a workload, once the machine is idle.
func (r round) measureSample(ctx context.Context, workload, reader string, measure func() (sample, error)) error {
	if err := r.AwaitIdle(ctx); err != nil {
		return err
	}

	s, err := measure()
	if err != nil {
		return fmt.Errorf("%s: %s: %w", workload, reader, err)
	}

	r.Progressf("round %d: %s: %s: %s", r.number, workload, reader, s)
	r.addSample(workload, reader, s)
	return nil
}

// measureLatency starts a contender, and runs a probe under a condition of the report.
func (r round) measureLatency(ctx context.Context, c contender, condition string, probe Probe) error {
	return c.run(ctx, func(p *Publisher) error {
		l, err := probe.Measure(ctx, p)
		if err != nil {
			return fmt.Errorf("the latency%s: %w", condition, err)
		}

		r.Progressf("round %d: %s: latency%s: %s", r.number, c.name, condition, l)
		r.addLatency(c.name, condition, l)
		return nil
	})
}
