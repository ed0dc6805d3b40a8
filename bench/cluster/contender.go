package cluster

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/kafkasync/kafkasync/bench/database"
	"github.com/kafkasync/kafkasync/bench/poll"
	"github.com/kafkasync/kafkasync/bench/program"
	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/sink/kafka"
)

// The names of the contenders. kafkasync and the writer have the partitions of a wildcard's topics.
const (
	withDelay    = "default"  // kafkasync with delay messages, in their steady state
	withoutDelay = "no-delay" // kafkasync with delay: 0
	withLibrary  = "library"  // the same, read through package consumer instead of franz-go
	ownWriter    = "limit"    // no connector: the writer publishes after its COMMIT

	peerWithTwelve = "debezium-12"
	peerWithEqual  = "debezium-3"
	peerWithOne    = "debezium-1" // the brokers' default
)

// ownPipeline is the name of kafkasync's pipeline.
const ownPipeline = "kafkasync"

func contenderNames() []string {
	return []string{withDelay, withoutDelay, withLibrary, ownWriter, peerWithEqual, peerWithOne, peerWithTwelve}
}

// contender is a way to get the rows into Kafka.
type contender struct {
	name  string
	delay time.Duration
	nodes []string // the IDs of a kafkasync cluster; none for a single node

	// While it runs.
	*program.Program             // has no process for ownWriter
	producer         *kgo.Client // only for ownWriter
}

func isPeer(contender string) bool {
	return contender == peerWithTwelve || contender == peerWithEqual || contender == peerWithOne
}

// partitions returns the number of partitions in each of the contender's topics.
func (c *contender) partitions() int32 {
	switch c.name {
	case peerWithTwelve:
		return kafka.DefaultPartitions
	case peerWithOne:
		return 1
	default:
		return kafka.SmallPartitions
	}
}

// with starts a contender without state, calls do once it has published a change, and ends it.
func (d *deployment) with(ctx context.Context, c *contender, do func() error) (err error) {
	if c.name == ownWriter {
		c.Program = &program.Program{}
		if c.producer, err = d.openProducer(); err != nil {
			return err
		}
		defer c.producer.Close()
		return do()
	}

	pipeline := ownPipeline
	if isPeer(c.name) {
		pipeline = program.Debezium
		c.Program, err = d.newDebezium(ctx)
	} else {
		c.Program, err = d.newKafkasync(ctx, c)
	}
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.Kill(), d.db.RemovePipeline(context.WithoutCancel(ctx), pipeline)) }()

	if err := d.startConnector(ctx, c); err != nil {
		return err
	}
	return do()
}

func (d *deployment) startConnector(ctx context.Context, c *contender) error {
	if err := d.db.EndSenders(ctx); err != nil {
		return err
	}
	before, err := d.admin.Count(ctx, d.topics[0])
	if err != nil {
		return err
	}

	if len(c.nodes) == 0 {
		err = c.Start(ctx)
	}
	for _, id := range c.nodes {
		err = errors.Join(err, c.Start(ctx, "--node", id))
	}
	if err != nil {
		return err
	}

	ctx, cancel := context.WithTimeout(ctx, 5*poll.StallTimeout)
	defer cancel()

	err = c.Await(ctx, 500*time.Millisecond, func() (bool, error) {
		now, err := d.admin.Count(ctx, d.topics[0])
		d.lastID++
		return now > before, errors.Join(err, d.db.Exec(ctx, fmt.Sprintf("INSERT INTO t1 VALUES (%d, 'x')", d.lastID)))
	})
	if err != nil {
		return fmt.Errorf("waiting for the first message: %w", err)
	}
	return nil
}

func (d *deployment) newKafkasync(ctx context.Context, c *contender) (*program.Program, error) {
	security := program.Keys{}
	if d.secure {
		security = program.Keys{
			"security.protocol": "SASL_SSL",
			"ssl.ca.location":   d.kafka.CA(),
			"sasl.mechanism":    "PLAIN",
			"sasl.username":     devstack.KafkaUser,
			"sasl.password":     devstack.KafkaUser,
		}
	}

	schema := d.db.Labels().Schema
	k, err := program.NewKafkasync(ctx, d.rig.Binary, d.rig.Dir, program.Config{
		Name:  fmt.Sprint("cluster", d.lastID),
		Nodes: c.nodes,
		Kafka: program.Keys{"brokers": d.brokers(), "config": security},
		Pipeline: program.Keys{
			"name":     ownPipeline,
			"source":   d.db.Source(database.Name),
			"backfill": "off",
			"tables": []program.Keys{
				{"match": schema + "t*", "topic": d.topicPrefix + "." + schema + "{table}", "shared": true, "delay": c.delay.String()},
			},
		},
	})
	if err != nil {
		return nil, err
	}

	k.Args = []string{"run"}
	return &k.Program, nil
}

const debeziumSecurity = `
%[1]ssecurity.protocol=SASL_SSL
%[1]sssl.truststore.type=PEM
%[1]sssl.truststore.location=%[2]s
%[1]ssasl.mechanism=PLAIN
%[1]ssasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required username=%[3]q password=%[3]q;
`

func (d *deployment) newDebezium(ctx context.Context) (*program.Program, error) {
	config := program.DebeziumConfig{
		Tables: d.db.Labels().Schema + "t[0-9]+",
		Tuned:  true,
		Worker: "bootstrap.servers=" + strings.Join(d.brokers(), ","),
		// Java's producer allocates a whole batch for each partition, out of 32 MiB.
		Connector: "producer.override.batch.size=65536\ntopic.prefix=" + d.topicPrefix + "\n" + d.db.DebeziumConfig(),
	}

	if d.secure {
		for _, prefix := range []string{"", "producer."} {
			config.Worker += fmt.Sprintf(debeziumSecurity, prefix, d.kafka.CA(), devstack.KafkaUser)
		}
	}
	return program.NewDebezium(ctx, d.rig.Dir, config)
}

// openProducer returns a producer that waits for all replicas, and does not linger.
func (d *deployment) openProducer() (*kgo.Client, error) {
	options := []kgo.Opt{kgo.SeedBrokers(d.brokers()...), kgo.ProducerLinger(0)}

	if d.secure {
		pem, err := os.ReadFile(d.kafka.CA())
		if err != nil {
			return nil, fmt.Errorf("reading the brokers' CA: %w", err)
		}
		roots := x509.NewCertPool()
		roots.AppendCertsFromPEM(pem)

		options = append(options,
			kgo.DialTLSConfig(&tls.Config{RootCAs: roots, MinVersion: tls.VersionTLS12}),
			kgo.SASL(plain.Auth{User: devstack.KafkaUser, Pass: devstack.KafkaUser}.AsMechanism()))
	}
	return kgo.NewClient(options...)
}

// awaitCount polls until count reports the wanted number of messages.
func (c *contender) awaitCount(ctx context.Context, interval time.Duration, want int, count func(context.Context) (int, error)) error {
	ctx, cancel := context.WithTimeout(ctx, 3*poll.StallTimeout)
	defer cancel()

	var got int
	err := c.Await(ctx, interval, func() (_ bool, err error) {
		got, err = count(ctx)
		return got >= want, err
	})
	if err != nil {
		return fmt.Errorf("waiting for %d messages, of which %d came: %w", want, got, err)
	}
	return nil
}

// awaitArrivals waits until a counter of arrivals is complete.
func (c *contender) awaitArrivals(ctx context.Context, counter *atomic.Int64, want int) error {
	return c.awaitCount(ctx, 10*time.Millisecond, want, func(context.Context) (int, error) { return int(counter.Load()), nil })
}
