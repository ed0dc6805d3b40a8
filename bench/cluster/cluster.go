// Package cluster measures a deployment: three brokers behind a delaying proxy, many tables, and
// TLS to the database.
package cluster

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync/bench/database"
	"github.com/kafkasync/kafkasync/bench/rig"
	"github.com/kafkasync/kafkasync/internal/dev/devstack"
)

// Options holds the flags of both parts. AddFlags documents them.
type Options struct {
	Lasts         time.Duration
	statementRows int
	secure        bool

	// Of Comparison.
	delay             time.Duration
	cases, contenders string // comma-separated names; "" for all

	// Of Delays.
	delays []time.Duration
}

// AddFlags declares the flags.
func (o *Options) AddFlags(flags *flag.FlagSet) {
	flags.DurationVar(&o.Lasts, "cluster-for", 15*time.Second,
		"how `long` each case of the parts cluster and delays lasts; 0: leave these parts out")
	flags.IntVar(&o.statementRows, "statement", 500_000, "`rows` of the large statement in the parts cluster and delays")
	flags.BoolVar(&o.secure, "sasl-ssl", false, "the connectors of the part cluster use SASL_SSL to Kafka")

	flags.DurationVar(&o.delay, "cluster-delay", 45*time.Second,
		"the `delay` in the part cluster; each case runs that long before it is measured. Topics take full turns only with 5m")
	flags.StringVar(&o.cases, "cluster", "", "measure these `cases` of the part cluster alone: "+strings.Join(caseNames(), ", "))
	flags.StringVar(&o.contenders, "contenders", "",
		"measure these `contenders` of the part cluster alone: "+strings.Join(contenderNames(), ", "))

	rig.ListFlag(flags, &o.delays, "delays", "1s,5m", "the `delays` of the part delays, which runs only if -only names it",
		parseDelay, "a duration of at least 1s")
}

func parseDelay(text string) (time.Duration, bool) {
	delay, err := time.ParseDuration(text)
	return delay, err == nil && delay >= time.Second
}

// Validate checks the flags.
func (o *Options) Validate() error {
	switch {
	case o.statementRows < 1:
		return errors.New("sizes must be positive")
	case o.Lasts != 0 && o.Lasts < time.Second:
		return fmt.Errorf("-cluster-for is %s: want 0, or at least 1s", o.Lasts)
	case o.delay < time.Second:
		return fmt.Errorf("-cluster-delay is %s: want at least 1s", o.delay)
	}
	return errors.Join(rig.CheckNames("-cluster", o.cases, caseNames()), rig.CheckNames("-contenders", o.contenders, contenderNames()))
}

// deployment holds the servers of a part.
type deployment struct {
	*Options

	rig   *rig.Rig
	kafka *devstack.KafkaCluster
	admin rig.Admin
	db    database.Server

	tables      int
	topics      []string // of the tables t1, t2, ...
	topicPrefix string
	lastID      int // no two rows have the same ID
}

// deploy starts the servers, and returns the report of measure.
func (o *Options) deploy(
	ctx context.Context, r *rig.Rig, measure func(*deployment, context.Context) (string, error),
) (_ string, err error) {
	d := &deployment{Options: o, rig: r}

	r.Progressf("starting three brokers")
	d.kafka, err = devstack.StartKafkaCluster(ctx, devstack.KafkaConfig{
		Heap: "1g",
		Java: []string{"-XX:+UseParallelGC"},
		Settings: map[string]string{
			"log.message.timestamp.type":  "LogAppendTime",
			"broker.session.timeout.ms":   "30000",
			"log.segment.delete.delay.ms": "100", // or deleted topics would be removed during a later case
		},
	})
	if err != nil {
		return "", err
	}
	defer func() { err = errors.Join(err, d.kafka.Close()) }()

	if d.admin, err = rig.NewAdmin(d.plainBrokers()...); err != nil {
		return "", err
	}
	defer d.admin.Close()

	if d.db, err = database.Kinds()[r.Source].Start(ctx, true); err != nil {
		return "", err
	}
	defer func() { err = errors.Join(err, d.db.Close(ctx)) }()

	numbers := append([]string{"CREATE TABLE numbers (n bigint PRIMARY KEY); INSERT INTO numbers VALUES (1)"},
		database.Doubling("INSERT INTO numbers SELECT n + %d FROM numbers WHERE n <= %d", o.statementRows)...)
	if err := d.db.Exec(ctx, numbers...); err != nil {
		return "", err
	}
	return measure(d, ctx)
}

// plainBrokers returns the addresses for the benchmark's own clients.
func (d *deployment) plainBrokers() []string { return strings.Split(d.kafka.Brokers(), ",") }

// brokers returns the addresses for the contenders.
func (d *deployment) brokers() []string {
	if d.secure {
		return strings.Split(d.kafka.SecureBrokers(), ",")
	}
	return d.plainBrokers()
}

// addTables creates tables until there are n.
func (d *deployment) addTables(ctx context.Context, n int) error {
	for d.tables < n {
		d.tables++
		if err := d.db.Exec(ctx, fmt.Sprintf("CREATE TABLE t%d (id bigint PRIMARY KEY, name text)", d.tables)); err != nil {
			return err
		}
	}
	return nil
}

// useTopics gives each table a topic with that many partitions. Other topics are deleted, because
// even idle partitions slow down the brokers.
func (d *deployment) useTopics(ctx context.Context, partitions int32) error {
	if len(d.topics) == d.tables && d.admin.Partitions == partitions {
		return nil
	}

	if len(d.topics) > 0 {
		if err := d.admin.DeleteTopics(ctx, d.topics...); err != nil {
			return err
		}
	}

	d.admin.Partitions = partitions
	d.topicPrefix = fmt.Sprint("from", d.lastID)
	d.topics = nil
	for n := range d.tables {
		d.topics = append(d.topics, fmt.Sprintf("%s.%st%d", d.topicPrefix, d.db.Labels().Schema, n+1))
	}

	return d.admin.CreateTopics(ctx, d.topics...)
}
