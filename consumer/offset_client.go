package consumer

import (
	"context"
	"errors"
	"fmt"
	"time"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

const (
	// groupOffsetsTimeout limits fetchGroupOffsets and commit, including their retries.
	groupOffsetsTimeout = 10 * time.Second
	// leaderTimeout is how long fetchGroupOffsets waits for leader elections, which take a moment
	// when a broker is stopped.
	leaderTimeout = 500 * time.Millisecond
)

// fetchGroupOffsets returns the group's offsets for every partition of c.Topics, including
// leaderless ones, and the client that fetched them. The caller closes the client.
func (c Config) fetchGroupOffsets(ctx context.Context) (*offsetClient, []rdkafka.PartitionOffsets, error) {
	o, err := c.newOffsetClient()
	if err != nil {
		return nil, nil, err
	}

	asking, cancel := context.WithTimeout(ctx, groupOffsetsTimeout)
	defer cancel()
	found, err := o.fetchOffsets(asking, c.Topics)
	began := time.Now()
	for err == nil && leaderlessError(found) != nil && time.Since(began) < leaderTimeout && wait.For(ctx, barrierPollInterval) {
		if again, err := o.fetchOffsets(asking, c.Topics); err == nil {
			found = again
		}
	}

	if err != nil {
		if asking.Err() != nil && o.client != nil {
			err = pollBrieflyForAuthError(ctx, o.client, err)
		} else if asking.Err() != nil {
			err = (&kafkaBroker{o.cfg}).diagnoseTimeout(ctx, err)
		}
		o.Close()
		return nil, nil, c.explainKafkaError(err)
	}

	return o, found, nil
}

// leaderlessError returns an error that names the leaderless partitions, or nil if there are none.
func leaderlessError(found []rdkafka.PartitionOffsets) error {
	var names []string
	for i := range found {
		if p := &found[i]; p.Leaderless {
			names = append(names, fmt.Sprintf("partition %d of %s", p.Number, p.Topic))
		}
	}

	if len(names) == 0 {
		return nil
	}
	return &kafkasync.Fault{
		Class: kafkasync.Wait,
		What:  "Kafka has no leader for " + human.AbridgedList(names, 3) + ", so the partition offsets cannot be fetched",
		Fix:   "start the brokers that host these partitions",
	}
}

// offsetClient reads and sets a group's offsets without joining the group.
type offsetClient struct {
	*rdkafka.Offsets

	cfg    Config
	client *group.Kafka // nil with a pool
}

// newOffsetClient returns a client for the offsets of the group c.Name. It returns leaderless
// partitions too, so that errors can name them.
func (c Config) newOffsetClient() (*offsetClient, error) {
	if err := c.prepare(); err != nil {
		return nil, err
	}

	if c.pool != nil {
		admin := c.pooledAdminClient()
		return &offsetClient{Offsets: &rdkafka.Offsets{Admin: admin, Consumer: admin, KeepLeaderless: true}, cfg: c}, nil
	}

	client, err := c.openNonMemberClient()
	if err != nil {
		return nil, err
	}
	client.KeepLeaderless = true
	return &offsetClient{Offsets: client.Offsets, cfg: c, client: client}, nil
}

// openNonMemberClient opens a consumer for the group c.Name that does not join the group.
func (c Config) openNonMemberClient() (*group.Kafka, error) {
	admin, err := c.openAdmin()
	if err != nil {
		return nil, err
	}
	c.Instance = "" // the instance ID belongs to a real member
	return c.newKafkaGroupClient(admin, 1)
}

func (o *offsetClient) Close() {
	if o.client != nil {
		o.client.Close()
	}
}

// commit commits offsets from outside the group, which a broker accepts only while the group has no
// members.
func (o *offsetClient) commit(ctx context.Context, positions []rdkafka.Position) error {
	if o.client == nil {
		return o.cfg.pooledAdminClient().Commit(ctx, positions)
	}

	// The client's own timeout is sized for a shutdown. A commit that arrives late does no harm,
	// because its repetition has the same offsets.
	ctx, cancel := context.WithTimeout(ctx, groupOffsetsTimeout)
	defer cancel()

	for {
		err := o.client.Commit(positions, true)
		if !rdkafka.IsCode(err, ck.ErrTimedOut) || !wait.For(ctx, barrierPollInterval) {
			return err
		}
	}
}

// authTimeout is how long to wait for the brokers to report an authentication failure.
const authTimeout = 2 * time.Second

// pollBrieflyForAuthError returns the authentication or TLS error that client reports, or fallback.
func pollBrieflyForAuthError(ctx context.Context, client *group.Kafka, fallback error) error {
	for until := time.Now().Add(authTimeout); ctx.Err() == nil && time.Now().Before(until); {
		event, _ := client.Poll(barrierPollInterval)
		if kafkaErr, ok := event.(error); ok && isAuthOrTLSError(kafkaErr) {
			return &rejoinError{kafkaErr} // retriable: the brokers' settings may be about to change
		}
	}
	return fallback
}

// fetchOffsets returns the offsets of all partitions of topics. It retries transient errors until
// ctx ends, because Kafka briefly cannot answer for a new group or while a broker restarts.
func (o *offsetClient) fetchOffsets(ctx context.Context, topics []string) ([]rdkafka.PartitionOffsets, error) {
	for {
		found, err := o.FetchOffsets(ctx, topics)
		if err == nil || !rdkafka.IsTransient(err) {
			return found, err
		}
		if !wait.For(ctx, barrierPollInterval) {
			return nil, errors.Join(context.Cause(ctx), err)
		}
	}
}
