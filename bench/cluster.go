package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"slices"
	"strings"
	"time"
)

// partCluster measures a deployment: three brokers behind a delaying proxy, many tables, and TLS to
// the database.
const partCluster = "cluster"

// ownProgram names kafkasync beside peerDebezium, and also its pipeline.
const ownProgram = "kafkasync"

type clusterOptions struct {
	lasts  time.Duration
	cases  string // comma-separated names; "" for all
	secure bool
}

func (o *clusterOptions) addFlags(flags *flag.FlagSet) {
	flags.DurationVar(&o.lasts, "cluster-for", 15*time.Second, "how `long` each case of the part "+partCluster+" lasts; 0: leave this part out")
	flags.StringVar(&o.cases, "cluster", "", "measure these `cases` of the part "+partCluster+" alone: "+strings.Join(clusterCaseNames(), ", "))
	flags.BoolVar(&o.secure, "sasl-ssl", false, "the connectors of the part "+partCluster+" use SASL_SSL to Kafka")
}

func (o clusterOptions) validate() error {
	if o.lasts != 0 && o.lasts < time.Second {
		return fmt.Errorf("-cluster-for is %s: want 0, or at least 1s", o.lasts)
	}
	for name := range strings.SplitSeq(o.cases, ",") {
		if o.cases != "" && !slices.Contains(clusterCaseNames(), name) {
			return fmt.Errorf("-cluster has %q: want of %s", name, strings.Join(clusterCaseNames(), ", "))
		}
	}
	return nil
}

// clusterCase is one workload. Table n gets a share of 1/n of its rows.
type clusterCase struct {
	name        string
	tables      int
	rate, width int // transactions a second, and rows in each; 0 for one large statement
	roundTrip   time.Duration
	delay       time.Duration
}

// clusterStages returns the cases, grouped by what one start of a connector can run. Topics stay,
// so the most tables come last.
func clusterStages() [][]clusterCase {
	const near, far = 2 * time.Millisecond, 10 * time.Millisecond
	return [][]clusterCase{
		{
			{"one", 1, 500, 1, near, 0},
			{"light", 30, 100, 3, near, 0},
			{"medium", 30, 500, 3, near, 0},
			{"heavy", 30, 1000, 10, near, 0},
			{"far", 30, 500, 3, far, 0},
			{"statement", 1, 0, 0, far, 0},
		},
		{{"delay", 30, 500, 3, near, 3 * time.Second}},
		{{"wide", 100, 500, 3, near, 0}},
	}
}

func clusterCaseNames() (names []string) {
	for _, c := range slices.Concat(clusterStages()...) {
		names = append(names, c.name)
	}
	return names
}

// clusterResult is one measurement of a case.
type clusterResult struct {
	latency

	rowsPerSecond     float64       // of the large statement
	earliest, lateP99 time.Duration // of delay messages, from when they were due
}

// measureCluster runs the cases and returns their table.
func (b *bench) measureCluster(ctx context.Context) (report string, err error) {
	r := &clusterRig{b: b, results: map[[2]string][]clusterResult{}}
	defer func() { err = errors.Join(err, r.close(ctx)) }()
	if err := r.start(ctx); err != nil {
		return "", err
	}
	var text strings.Builder
	fmt.Fprintf(&text, "\nThree brokers, TLS to the database, SASL_SSL to Kafka: %t. From COMMIT to the consumer, p50 / p99; medians of the rounds.\n\n", b.o.cluster.secure)
	text.WriteString("| case | tables | changes/s | round trip | kafkasync | its CPU, memory | tuned Debezium | its CPU, memory | ratio |\n|---|---|---|---|---|---|---|---|---|\n")
	for _, cases := range clusterStages() {
		cases = slices.DeleteFunc(cases, func(c clusterCase) bool {
			return b.o.cluster.cases != "" && !slices.Contains(strings.Split(b.o.cluster.cases, ","), c.name)
		})
		if len(cases) == 0 {
			continue
		}
		if err := r.measureStage(ctx, cases); err != nil {
			return "", err
		}
		for _, c := range cases {
			text.WriteString(c.formatRow(r.results[[2]string{ownProgram, c.name}], r.results[[2]string{peerDebezium, c.name}]))
		}
	}
	return text.String(), nil
}

func (r *clusterRig) measureStage(ctx context.Context, cases []clusterCase) error {
	coldBrokers := len(r.topics) == 0
	if err := r.addTables(ctx, slices.MaxFunc(cases, func(a, b clusterCase) int { return cmp.Compare(a.tables, b.tables) }).tables); err != nil {
		return err
	}
	programs := []string{ownProgram}
	if r.b.o.peer == peerDebezium && cases[0].delay == 0 {
		programs = append(programs, peerDebezium)
	}
	for round := range r.b.o.rounds {
		for i := range programs {
			program, warmUp := programs[(i+round)%len(programs)], r.b.o.cluster.lasts
			if coldBrokers { // three JIT compilers would slow down the program that comes first
				warmUp, coldBrokers = 6*warmUp, false
			} else if program == peerDebezium {
				warmUp *= 2
			}
			if err := r.measureProgram(ctx, program, warmUp, cases); err != nil {
				return fmt.Errorf("%s with three brokers: %w", program, err)
			}
		}
	}
	return nil
}

func (r *clusterRig) measureProgram(ctx context.Context, program string, warmUp time.Duration, cases []clusterCase) (err error) {
	r.kafka.SetRoundTrip(0)
	run, err := r.startConnector(ctx, program, cases[0].delay)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, run.end(context.WithoutCancel(ctx))) }()
	if _, err := r.measure(ctx, run, clusterCase{tables: len(r.topics), rate: 300, width: 10, delay: cases[0].delay}, warmUp); err != nil {
		return fmt.Errorf("warming up: %w", err)
	}
	for _, c := range cases {
		result, err := r.measure(ctx, run, c, r.b.o.cluster.lasts)
		if err != nil {
			return fmt.Errorf("case %s: %w", c.name, err)
		}
		r.b.progressf("%s, %s: %s", program, c.name, c.formatCells([]clusterResult{result}))
		r.results[[2]string{program, c.name}] = append(r.results[[2]string{program, c.name}], result)
	}
	return nil
}

// medianResult returns the median of each figure, and the earliest delay message of all rounds.
func medianResult(rounds []clusterResult) (m clusterResult) {
	median := func(f func(clusterResult) float64) float64 { return medianOfSorted(sortedValues(rounds, f)) }
	m.p50 = time.Duration(median(func(r clusterResult) float64 { return float64(r.p50) }))
	m.p99 = time.Duration(median(func(r clusterResult) float64 { return float64(r.p99) }))
	m.lateP99 = time.Duration(median(func(r clusterResult) float64 { return float64(r.lateP99) }))
	m.peakBytes = int64(median(func(r clusterResult) float64 { return float64(r.peakBytes) }))
	m.cpu = median(func(r clusterResult) float64 { return r.cpu })
	m.rate = median(func(r clusterResult) float64 { return r.rate })
	m.rowsPerSecond = median(func(r clusterResult) float64 { return r.rowsPerSecond })
	m.earliest = time.Duration(sortedValues(rounds, func(r clusterResult) float64 { return float64(r.earliest) })[0])
	return m
}

func (c clusterCase) formatCells(rounds []clusterResult) string {
	if len(rounds) == 0 {
		return "|"
	}
	m := medianResult(rounds)
	text := fmt.Sprintf("%.1f / %.0f ms", milliseconds(m.p50), milliseconds(m.p99))
	switch {
	case c.rate == 0:
		text = fmt.Sprintf("%.0f rows/s", m.rowsPerSecond)
	case c.delay > 0:
		text += fmt.Sprintf("; delay messages from %.0f ms late, p99 %.0f ms", milliseconds(m.earliest), milliseconds(m.lateP99))
	}
	if m.rate < 0.95*float64(c.rate) {
		text += fmt.Sprintf(" (the database reached only %.0f changes/s)", m.rate*float64(c.width))
	}
	return fmt.Sprintf("%s | %.0f%%, %.0f MB", text, 100*m.cpu, megabytes(m.peakBytes))
}

func (c clusterCase) formatRow(own, peer []clusterResult) string {
	var ratio string
	if len(peer) > 0 {
		a, b := medianResult(own), medianResult(peer)
		if ratio = fmt.Sprintf("%.2f / %.2f", a.p50.Seconds()/b.p50.Seconds(), a.p99.Seconds()/b.p99.Seconds()); c.rate == 0 {
			ratio = fmt.Sprintf("%.2f", a.rowsPerSecond/b.rowsPerSecond)
		}
	}
	return fmt.Sprintf("| `%s` | %d | %.0d | %s | %s | %s | %s |\n", c.name, c.tables, c.rate*c.width, c.roundTrip, c.formatCells(own), c.formatCells(peer), ratio)
}
