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

// ownProgram is the name of kafkasync's pipeline.
const ownProgram = "kafkasync"

// The contenders of partCluster, beside peerDebezium.
const (
	withDelay    = "default"  // kafkasync with delay messages, in their steady state
	withoutDelay = "no-delay" // kafkasync with delay: 0
	withLibrary  = "library"  // the same, read through package consumer instead of franz-go
	ownWriter    = "limit"    // no connector: the writer publishes after its COMMIT
)

func clusterContenders() []string {
	return []string{withDelay, withoutDelay, withLibrary, peerDebezium, ownWriter}
}

type clusterOptions struct {
	lasts      time.Duration
	delay      time.Duration
	cases      string // comma-separated names; "" for all
	contenders string // likewise
	secure     bool
}

func (o *clusterOptions) addFlags(flags *flag.FlagSet) {
	flags.DurationVar(&o.lasts, "cluster-for", 15*time.Second, "how `long` each case of the parts "+partCluster+" and "+partDelays+" lasts; 0: leave these parts out")
	flags.DurationVar(&o.delay, "cluster-delay", 45*time.Second, "the `delay` in the part "+partCluster+"; each case runs that long before it is measured")
	flags.StringVar(&o.cases, "cluster", "", "measure these `cases` of the part "+partCluster+" alone: "+strings.Join(clusterCaseNames(), ", "))
	flags.StringVar(&o.contenders, "contenders", "", "measure these `contenders` of the part "+partCluster+" alone: "+strings.Join(clusterContenders(), ", "))
	flags.BoolVar(&o.secure, "sasl-ssl", false, "the connectors of the part "+partCluster+" use SASL_SSL to Kafka")
}

func (o clusterOptions) validate() error {
	if o.lasts != 0 && o.lasts < time.Second {
		return fmt.Errorf("-cluster-for is %s: want 0, or at least 1s", o.lasts)
	}
	if o.delay < time.Second {
		return fmt.Errorf("-cluster-delay is %s: want at least 1s", o.delay)
	}
	return errors.Join(
		checkNames("-cluster", o.cases, clusterCaseNames()),
		checkNames("-contenders", o.contenders, clusterContenders()),
	)
}

// checkNames returns an error if a flag's comma-separated list has an unknown name.
func checkNames(flagName, list string, known []string) error {
	for name := range strings.SplitSeq(list, ",") {
		if list != "" && !slices.Contains(known, name) {
			return fmt.Errorf("%s has %q: want of %s", flagName, name, strings.Join(known, ", "))
		}
	}
	return nil
}

// isListed reports whether a flag's comma-separated list has the name. An empty list has all.
func isListed(list, name string) bool {
	return list == "" || slices.Contains(strings.Split(list, ","), name)
}

// clusterCase is one workload. Table n gets a share of 1/n of its rows.
type clusterCase struct {
	name        string
	tables      int
	rate, width int // transactions a second, and rows in each; 0 for one large statement
	roundTrip   time.Duration
}

// clusterStages returns the cases, grouped by what one start of a connector can run. Topics stay,
// so the most tables come last.
func clusterStages() [][]clusterCase {
	const near, far = 2 * time.Millisecond, 10 * time.Millisecond
	return [][]clusterCase{
		{
			{"one", 1, 500, 1, near},
			{"light", 30, 100, 3, near},
			{"medium", 30, 500, 3, near},
			{"heavy", 30, 1000, 10, near},
			{"far", 30, 500, 3, far},
			{"statement", 1, 0, 0, far},
		},
		{{"wide", 100, 500, 3, near}},
	}
}

func clusterCaseNames() (names []string) {
	for _, c := range slices.Concat(clusterStages()...) {
		names = append(names, c.name)
	}
	return names
}

// measureCluster runs the cases and returns their tables.
func (b *bench) measureCluster(ctx context.Context) (report string, err error) {
	r := &clusterRig{b: b}
	defer func() { err = errors.Join(err, r.close(ctx)) }()
	if err := r.start(ctx); err != nil {
		return "", err
	}

	results := clusterResults{}
	var measured []clusterCase
	for _, cases := range clusterStages() {
		cases = slices.DeleteFunc(cases, func(c clusterCase) bool { return !isListed(b.o.cluster.cases, c.name) })
		if len(cases) == 0 {
			continue
		}
		if err := r.measureStage(ctx, cases, results); err != nil {
			return "", err
		}
		measured = append(measured, cases...)
	}
	return results.markdown(b.o.cluster, measured), nil
}

// measureStage lets the contenders take turns, in another order in each round.
func (r *clusterRig) measureStage(ctx context.Context, cases []clusterCase, results clusterResults) error {
	o := r.b.o
	coldBrokers := len(r.topics) == 0
	widest := slices.MaxFunc(cases, func(a, b clusterCase) int { return cmp.Compare(a.tables, b.tables) })
	if err := r.addTables(ctx, widest.tables); err != nil {
		return err
	}

	contenders := slices.DeleteFunc(clusterContenders(), func(name string) bool {
		return !isListed(o.cluster.contenders, name) || name == peerDebezium && o.peer != peerDebezium
	})
	for round := range o.rounds {
		for i := range contenders {
			name := contenders[(i+round)%len(contenders)]

			warmUp := o.cluster.lasts
			switch {
			case coldBrokers: // three JIT compilers would slow down the contender that comes first
				warmUp *= 6
				coldBrokers = false
			case name == peerDebezium:
				warmUp *= 2
			}

			if err := r.measureContender(ctx, name, warmUp, cases, results); err != nil {
				return fmt.Errorf("%s with three brokers: %w", name, err)
			}
		}
	}
	return nil
}

func (r *clusterRig) measureContender(ctx context.Context, name string, warmUp time.Duration, cases []clusterCase, results clusterResults) (err error) {
	r.kafka.SetRoundTrip(0)
	who, err := r.startContender(ctx, name)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, who.end(context.WithoutCancel(ctx))) }()

	allTables := clusterCase{tables: len(r.topics), rate: 300, width: 10}
	if _, err := r.measure(ctx, who, allTables, 0, warmUp); err != nil {
		return fmt.Errorf("warming up: %w", err)
	}

	for _, c := range cases {
		// After a lead-in of one delay, delay messages flow at the rate of this case.
		result, err := r.measure(ctx, who, c, who.delay, r.b.o.cluster.lasts)
		if err != nil {
			return fmt.Errorf("case %s: %w", c.name, err)
		}
		r.b.progressf("%s, %s: %s; %s", name, c.name, c.formatSpeed(result), result.formatCost())
		results.add(name, c, result)
	}
	return nil
}
