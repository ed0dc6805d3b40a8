package group

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"

	"github.com/kafkasync/kafkasync/internal/rdkafka"
)

// Settings are the properties of librdkafka for a member. Of the same property in several fields, the one in the last field wins.
type Settings struct {
	Defaults map[string]string
	User     map[string]string // from the user's configuration; it may also have properties that only a producer needs
	Fixed    map[string]string // those that the caller relies on

	Token rdkafka.TokenFunc // nil: the properties have the login
}

// The limits of what one fetch brings of a partition, in bytes on the wire. With less, librdkafka asks the broker for every few
// records; more makes nothing faster.
const (
	LeastFetch = 16 << 10
	MaxFetch   = 256 << 10
)

// properties returns the properties for the member of a group.
func (s Settings) properties(brokers []string, group string) map[string]string {
	m := rdkafka.Defaults("kafkasync")
	maps.Copy(m, map[string]string{
		"socket.timeout.ms":      "10000", // then a connection that does not answer is opened again, and a commit that waits for it ends
		"fetch.queue.backoff.ms": "20",    // how long a partition with enough fetched ahead is left out of fetches; the default is a second
		// How soon a new partition is noticed. The interval must be much longer than brokers take to answer. Before the leader of a group
		// divides the partitions, it asks for the topics. If the answer to a refresh comes first, librdkafka ignores the leader's answer and
		// joins again: with refreshes that follow each other closely, no member ever gets a partition.
		"topic.metadata.refresh.interval.ms": "10000",
		// The messages of kafkasync are in no transaction, and must not wait for open transactions of other producers.
		"isolation.level": "read_uncommitted",
	})
	maps.Copy(m, s.Defaults)
	maps.Copy(m, s.User)
	delete(m, "group.instance.id") // without it, the partitions of a member that ends move to the others at once
	delete(m, "message.max.bytes") // for producers; librdkafka refuses one above fetch.max.bytes
	maps.Copy(m, map[string]string{
		"bootstrap.servers":             strings.Join(brokers, ","),
		"group.id":                      group,
		"partition.assignment.strategy": "cooperative-sticky",
		"allow.auto.create.topics":      "false",
		"enable.auto.commit":            "false",
		"enable.auto.offset.store":      "false",
		"auto.offset.reset":             "error", // the member decides where to go on
		"enable.partition.eof":          "true",  // see rdkafka.Records.End
	})
	maps.Copy(m, s.Fixed)
	// librdkafka refuses a max.poll.interval.ms that is shorter than the session.
	poll, err := strconv.Atoi(m["max.poll.interval.ms"])
	session, err2 := strconv.Atoi(m["session.timeout.ms"])
	if err == nil && err2 == nil && poll < session {
		m["max.poll.interval.ms"] = m["session.timeout.ms"]
	}
	return m
}

// Kafka is the Member of a group of Kafka.
type Kafka struct {
	*rdkafka.Consumer
	*rdkafka.Offsets

	admin      *rdkafka.Admin
	token      rdkafka.TokenFunc
	log        *slog.Logger
	name       string
	properties map[string]string
	size       int
	pace       *pace
	backoff    time.Duration // fetch.queue.backoff.ms during a backlog
}

// Join opens a membership for about size partitions. It does not wait for a broker. The membership closes admin, also if Join fails.
func Join(admin *rdkafka.Admin, brokers []string, group string, size int, s Settings, log *slog.Logger) (*Kafka, error) {
	properties := s.properties(brokers, group)
	consumer, err := rdkafka.NewConsumer(properties)
	if err != nil {
		rdkafka.Release(admin.Close)
		return nil, err
	}
	consumer.UseTokens(s.Token)
	const wait = "fetch.wait.max.ms"
	ms, _ := strconv.Atoi(properties[wait]) // librdkafka has accepted it
	backoff, _ := strconv.Atoi(properties["fetch.queue.backoff.ms"])
	chosen := s.User[wait] != "" && s.Fixed[wait] == ""
	return &Kafka{
		Consumer: consumer, Offsets: &rdkafka.Offsets{Admin: admin, Consumer: consumer}, log: log, name: group, size: size,
		admin: admin, token: s.Token, properties: properties, pace: newPace(time.Duration(ms)*time.Millisecond, chosen),
		backoff: time.Duration(backoff) * time.Millisecond,
	}, nil
}

// Poll implements Events. It drops the events of librdkafka that do not concern a member.
func (k *Kafka) Poll(limit time.Duration) (event any, err error) {
	if wait, changed := k.pace.next(time.Now()); changed {
		backoff := k.backoff
		if k.pace.isIdle() {
			backoff = max(backoff, idleBackoff)
		}
		if err := k.SetFetchPace(wait, backoff); err != nil {
			return nil, err
		}
	}
	switch e := k.Consumer.Poll(limit).(type) {
	case ck.Error:
		if e.IsFatal() {
			return nil, e
		}
		return e, nil
	case ck.LogEvent:
		k.log.Debug("librdkafka log message", "text", e.Message)
		return nil, nil //nolint:nilnil // there was nothing to tell
	case rdkafka.Assigned, rdkafka.Revoked, rdkafka.Committed:
		return e, nil
	default:
		return nil, nil //nolint:nilnil // as above
	}
}

// WaitLonger implements Client.
func (k *Kafka) WaitLonger() { k.pace.remoteUntil = time.Now().Add(remoteFor) }

// Size implements Events.
func (k *Kafka) Size() int { return k.size }

// Unclaimed implements Claims. It opens a client for the call: the call is rare, and is made when the member's own client is in doubt.
func (k *Kafka) Unclaimed(ctx context.Context, places []rdkafka.Place) ([]rdkafka.Place, error) {
	admin, err := rdkafka.NewGroupAdmin(k.properties, k.token)
	if err != nil {
		return nil, err
	}
	defer admin.Close()
	described, err := admin.Describe(ctx, k.name)
	if err != nil {
		return nil, fmt.Errorf("listing the members of group %s: %w", k.name, err)
	}
	if !described.Stable {
		return nil, nil
	}
	self := k.MemberID()
	return slices.DeleteFunc(slices.Clone(places), func(p rdkafka.Place) bool {
		owner, assigned := described.Owners[p.Key()]
		return assigned && owner != self
	}), nil
}

// Wake implements Member.
func (k *Kafka) Wake() { k.Interrupt() }

// Close implements Member.
func (k *Kafka) Close() {
	rdkafka.Release(func() {
		k.admin.Close()
		k.Consumer.Close()
	})
}

// Assign implements Holder.
func (k *Kafka) Assign(places []rdkafka.Place) ([]Feed, error) {
	partitions, err := k.Consumer.Assign(places)
	if err != nil {
		return nil, err
	}
	feeds := make([]Feed, len(partitions))
	for i, p := range partitions {
		feeds[i] = &kafkaFeed{Partition: p, pace: k.pace}
	}
	return feeds, nil
}

// kafkaFeed is the Feed for Kafka.
type kafkaFeed struct {
	*rdkafka.Partition

	pace   *pace
	record Record // the current one; a field, so that its headers are allocated only once
}

// Take implements Feed.
func (f *kafkaFeed) Take(buffer *rdkafka.Records, maxRecords, size int, each func(*Record)) error {
	if err := f.Partition.Take(buffer, maxRecords, size); err != nil {
		return err
	}
	r, taken := &f.record, 0
	for i := range buffer.Len() {
		r.Offset, r.Key, r.Value, r.Headers = buffer.Offset(i), buffer.Key(i), buffer.Value(i), r.Headers[:0]
		r.Written, r.Appended = buffer.Timestamp(i)
		for name, value := range buffer.Headers(i) {
			r.Headers = append(r.Headers, Header{name, value})
		}
		taken += recordWeight + len(r.Value)
		each(r)
	}
	if taken > 0 {
		f.pace.taken.Add(int64(taken))
	}
	return nil
}
