package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"iter"
	"os"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
)

// contender is a running way to get the rows of partCluster into Kafka.
type contender struct {
	name  string
	delay time.Duration
	run   *publisherRun // nil for ownWriter

	producer *kgo.Client // only for ownWriter
	topics   []string
}

func (r *clusterRig) startContender(ctx context.Context, name string) (who *contender, err error) {
	who = &contender{name: name, topics: r.topics}
	if name == withDelay {
		who.delay = r.b.o.cluster.delay
	}

	switch name {
	case ownWriter:
		who.producer, err = r.openProducer()
	case peerDebezium:
		who.run, err = r.startDebezium(ctx)
	default:
		who.run, err = r.startKafkasync(ctx, who.delay)
	}
	return who, err
}

// openProducer returns a producer that waits for all replicas, and does not linger.
func (r *clusterRig) openProducer() (*kgo.Client, error) {
	if !r.b.o.cluster.secure {
		return kgo.NewClient(kgo.SeedBrokers(r.brokers()...), kgo.ProducerLinger(0))
	}

	pem, err := os.ReadFile(r.kafka.CA())
	if err != nil {
		return nil, fmt.Errorf("reading the brokers' CA: %w", err)
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(pem)

	return kgo.NewClient(
		kgo.SeedBrokers(strings.Split(r.kafka.SecureBrokers(), ",")...),
		kgo.ProducerLinger(0),
		kgo.DialTLSConfig(&tls.Config{RootCAs: roots, MinVersion: tls.VersionTLS12}),
		kgo.SASL(plain.Auth{User: devstack.KafkaUser, Pass: devstack.KafkaUser}.AsMechanism()),
	)
}

// afterCommit publishes the rows of a transaction, unless a connector does. A failure shows as a
// missing message.
func (c *contender) afterCommit(ctx context.Context, rows iter.Seq[clusterRow]) {
	if c.producer == nil {
		return
	}

	for row := range rows {
		id := strconv.Itoa(row.id)
		c.producer.Produce(ctx, &kgo.Record{Topic: c.topics[row.table-1], Key: []byte(id), Value: []byte(`{"id":` + id + `}`)}, nil)
	}
}

// await waits until a count of messages is complete.
func (c *contender) await(ctx context.Context, count *atomic.Int64, want int) error {
	ctx, cancel := context.WithTimeout(ctx, 3*stallTimeout)
	defer cancel()

	err := pollEvery(ctx, 10*time.Millisecond, func() (bool, error) {
		if c.run != nil {
			if err := c.run.checkAlive(); err != nil {
				return false, err
			}
		}
		return count.Load() >= int64(want), nil
	})
	if err == nil {
		return nil
	}

	var log string
	if c.run != nil {
		log = c.run.Tail(30)
	}
	return fmt.Errorf("waiting for %d messages, of which %d came: %w\n%s", want, count.Load(), err, log)
}

func (c *contender) end(ctx context.Context) error {
	if c.producer != nil {
		c.producer.Close()
		return nil
	}
	return c.run.end(ctx)
}
