package e2e_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// brokerChaos is three nodes that publish many tables to three brokers.
type brokerChaos struct {
	*testCluster

	kafka  *devstack.KafkaCluster
	db     *pgClient
	topics []string     // also the names of the tables
	rows   atomic.Int64 // committed, with the IDs from 1
}

// Narrow and wide batches alternate, so each partition keeps changing between librdkafka and
// franz-go while its leader dies.
func TestChaos_ThreeBrokers(t *testing.T) {
	tier.Set(t, tier.Soak)
	c := newBrokerChaos(t)
	seed := tier.Seed(t)

	writing, stop := context.WithCancel(t.Context())
	defer stop()
	written := make(chan error, 1)
	go func() { written <- c.write(writing, rand.New(rand.NewPCG(seed, 1))) }()

	rng := rand.New(rand.NewPCG(seed, 2))
	for round := range max(3, envInt(t, chaosMinutes, 0)/2) {
		c.addPartitions(t, partitions+round+1)
		sleep(t, time.Second+randomDuration(rng, 3*time.Second))
		broker := c.kafka.Nodes[round%3]
		noError(t, broker.Kill())

		if round%2 == 1 {
			sleep(t, randomDuration(rng, 3*time.Second))
			leader := c.leader(t)
			c.kill(t, leader)
			c.start(t, leader)
		}

		c.awaitPublished(t) // by two brokers
		noError(t, broker.Start(t.Context()))
		c.awaitReplicas(t)
	}

	stop()
	noError(t, <-written)
	c.awaitPublished(t)
	c.audit(t)
	c.logWarnings(t)
}

func newBrokerChaos(t *testing.T) *brokerChaos {
	devtest.InstallComponents(t, devstack.ComponentKafka)
	kafka, err := devstack.StartKafkaCluster(t.Context(), devstack.KafkaConfig{Settings: map[string]string{
		"broker.session.timeout.ms":               "4000",
		"broker.heartbeat.interval.ms":            "500",
		"leader.imbalance.check.interval.seconds": "3",
	}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { noError(t, kafka.Close()) })
	kafka.SetRoundTrip(2 * time.Millisecond)

	c := &brokerChaos{kafka: kafka, db: &pgClient{url: devtest.Database(t)}}
	for i := range 30 {
		c.topics = append(c.topics, fmt.Sprint("t", i))
		_, err := c.db.exec(t.Context(), "CREATE TABLE "+c.topics[i]+" (id bigint PRIMARY KEY)")
		noError(t, err)
	}

	settings := fmt.Sprintf("brokers: ['%s']\ntopics: {partitions: %d}\n"+
		"config: {topic.metadata.refresh.interval.ms: 2000, metadata.max.age.ms: 900000}",
		strings.ReplaceAll(kafka.Brokers(), ",", "', '"), partitions)
	c.testCluster = newTestCluster(t, breakableDiskRaceBuild, settings,
		pipelineText(fmt.Sprint("brokers", os.Getpid()), c.db.url, "- {match: public.*, delay: 3s}"))

	c.start(t, nodeIDs...)
	c.awaitHealthy(t)
	return c
}

// write commits transactions until ctx ends. Most have one row.
func (c *brokerChaos) write(ctx context.Context, rng *rand.Rand) error {
	db := &pgClient{url: c.db.url}
	for ctx.Err() == nil {
		var sql strings.Builder
		n := []int64{1, 1, 1, 1, 2, 5, 100}[rng.IntN(7)]
		for i := range n {
			fmt.Fprintf(&sql, "INSERT INTO %s VALUES (%d);", c.topics[rng.IntN(1+rng.IntN(len(c.topics)))],
				c.rows.Load()+i+1)
		}

		if _, err := db.exec(context.WithoutCancel(ctx), sql.String()); err != nil {
			return err
		}
		c.rows.Add(n)
		<-time.After(randomDuration(rng, 80*time.Millisecond))
	}
	return nil
}

func (c *brokerChaos) addPartitions(t *testing.T, count int) {
	client := newClient(t, c.kafka.Nodes[0].Brokers())
	defer client.Close()

	request := kmsg.NewPtrCreatePartitionsRequest()
	for _, topic := range c.topics[:5] {
		request.Topics = append(request.Topics, kmsg.CreatePartitionsRequestTopic{Topic: topic, Count: int32(count)})
	}

	response, err := request.RequestWith(t.Context(), client)
	if err != nil {
		t.Fatal(err)
	}
	noError(t, kerr.ErrorForCode(response.Topics[0].ErrorCode))
}

// awaitReplicas waits until another broker may be killed.
func (c *brokerChaos) awaitReplicas(t *testing.T) {
	client := newClient(t, c.kafka.Nodes[0].Brokers())
	defer client.Close()
	eventually(t, 3*time.Minute, func() string {
		response, err := kmsg.NewPtrMetadataRequest().RequestWith(t.Context(), client)
		if err != nil {
			return err.Error()
		}
		for _, topic := range response.Topics {
			for _, p := range topic.Partitions {
				if len(p.ISR) < 3 {
					return fmt.Sprintf("%s/%d has the in-sync replicas %v", *topic.Topic, p.Partition, p.ISR)
				}
			}
		}
		return ""
	})
}

// awaitPublished waits until the slot has confirmed what is written in the next second.
func (c *brokerChaos) awaitPublished(t *testing.T) {
	sleep(t, time.Second)
	end, err := c.db.rows(t.Context(), "SELECT 1::bigint, pg_current_wal_lsn()::text")
	noError(t, err)
	devtest.Until(t, 3*time.Minute, "the slot reaches "+end[1], func() bool {
		const sql = "SELECT FROM pg_replication_slots " +
			"WHERE database = current_database() AND confirmed_flush_lsn >= $1::text::pg_lsn"
		n, _ := c.db.exec(t.Context(), sql, end[1])
		return n == 1
	})
}

func (c *brokerChaos) audit(t *testing.T) {
	brokers := c.kafka.Nodes[0].Brokers()
	order := newOrderChecker()
	delays := newDelayChecker()
	seen := map[string]bool{}
	read := offsets{}

	eventually(t, 3*time.Minute, func() string {
		to := endOffsets(t, brokers, c.topics...)
		var delayed []message
		readBetween(t, brokers, read, to, func(r *kgo.Record) {
			m := parseRecord(t, r)
			if m.Delayed == 0 {
				lsn, err := parseLSN(m.Pos)
				noError(t, err)
				order.follow(&m, lsn)
			}

			// Added partitions move a key between its two messages.
			m.Partition = 0
			if m.Delayed != 0 {
				delayed = append(delayed, m)
				return
			}
			delays.instant(&m, 0)
			seen[string(m.Key)] = true
		})

		for i := range delayed {
			delays.delayed(&delayed[i], 0)
		}
		read = to
		if missing := delays.missing(time.Now().Add(time.Hour)); len(missing) > 0 {
			return missing[0]
		}
		return ""
	})

	p, err := c.anyNode().pipeline(t.Context())
	noError(t, err)
	problems := append(order.problems(int(p.Epoch)), delays.problems()...)

	for id := range c.rows.Load() {
		if !seen[strconv.FormatInt(id+1, 10)] {
			problems = append(problems, fmt.Sprintf("row %d is LOST", id+1))
		}
	}
	if read[c.topics[0]][partitions] == 0 {
		problems = append(problems, "an added partition has no message")
	}

	reportProblems(t, problems)
	t.Logf("%d rows, %d delay messages, %d runs", len(seen), delays.count, p.Epoch)
}
