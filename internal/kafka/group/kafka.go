package group

import (
	"context"
	"log/slog"
	"maps"
	"strconv"
	"strings"
	"time"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"

	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// Settings are a member's librdkafka properties. Fixed overrides User, which overrides Defaults.
type Settings struct {
	Defaults map[string]string
	User     map[string]string // from the user's config; may include producer properties
	Fixed    map[string]string // those that the caller relies on

	Token rdkafka.TokenFunc // nil if the credentials are in the properties
}

// Bounds on the bytes fetched per partition and request. Smaller fetches cost a request for every
// few records, and larger ones are no faster.
const (
	MinFetchBytes = 16 << 10
	MaxFetchBytes = 256 << 10
)

// properties returns the properties for the member of a group.
func (s Settings) properties(brokers []string, group string) map[string]string {
	m := rdkafka.DefaultProperties("kafkasync")
	maps.Copy(m, map[string]string{
		// Reconnect if a broker does not respond for this long. That also ends a commit that is
		// waiting for the broker.
		"socket.timeout.ms": "10000",
		// How long a partition with a full queue is left out of fetches. The default is a second.
		"fetch.queue.backoff.ms": "20",
		// The default. parseFetchSettings needs a value.
		"queued.min.messages": "100000",
		// How soon a new partition is noticed. The interval must be much longer than the brokers'
		// response time. The group leader requests metadata before it assigns partitions, and if
		// the response to a periodic refresh arrives first, librdkafka ignores the leader's
		// response and rejoins. With frequent refreshes, no member would ever get a partition.
		"topic.metadata.refresh.interval.ms": "10000",
		// kafkasync's messages are not transactional, and must not wait for other producers' open
		// transactions.
		"isolation.level": "read_uncommitted",
	})

	maps.Copy(m, s.Defaults)
	maps.Copy(m, s.User)

	// Disable static membership, so that an exiting member's partitions are reassigned immediately.
	delete(m, "group.instance.id")
	delete(m, "message.max.bytes") // for producers; librdkafka refuses one above fetch.max.bytes

	maps.Copy(m, map[string]string{
		"bootstrap.servers":             strings.Join(brokers, ","),
		"group.id":                      group,
		"partition.assignment.strategy": "cooperative-sticky",
		"allow.auto.create.topics":      "false",
		"enable.auto.commit":            "false",
		"enable.auto.offset.store":      "false",
		"auto.offset.reset":             "error", // the member chooses where to resume
		"enable.partition.eof":          "true",  // see rdkafka.Records.PartitionEndOffset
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

// Admin is the admin client of a member: an *rdkafka.Admin or a *PoolAdmin.
type Admin interface {
	rdkafka.TopicAdmin
	Close()
}

// Kafka implements Client with librdkafka.
type Kafka struct {
	*rdkafka.Consumer
	*rdkafka.Offsets

	// KeepFetching keeps the partitions readable during a slow rebalance. See detour.
	KeepFetching bool

	detour             detour
	admin              Admin
	token              rdkafka.TokenFunc
	log                *slog.Logger
	name               string
	properties         map[string]string
	expectedPartitions int
	fetchWait          *fetchWaitTuner
	fetchSettings      rdkafka.FetchSettings // those in effect
}

var _ Identified = (*Kafka)(nil)

// Join creates a group member. size is the expected number of partitions, for sizing the prefetch
// buffers. Join does not wait for a broker. It takes ownership of admin, and closes admin on
// failure.
func Join(admin Admin, brokers []string, group string, size int, s Settings, log *slog.Logger) (*Kafka, error) {
	properties := s.properties(brokers, group)
	consumer, err := rdkafka.NewConsumer(properties)
	if err != nil {
		rdkafka.CloseWithTimeout(admin.Close)
		return nil, err
	}
	consumer.UseTokens(s.Token)

	const wait = "fetch.wait.max.ms"
	chosen := s.User[wait] != "" && s.Fixed[wait] == ""
	fetch := parseFetchSettings(properties)
	tuner := newFetchWaitTuner(fetch, chosen)

	offsets := &rdkafka.Offsets{Admin: admin, Consumer: consumer}
	if pooled, ok := admin.(*PoolAdmin); ok {
		offsets.Consumer = throttledCommitReader{pooled.pool.memberRequests, consumer}
		tuner.mayBeDormant = !chosen
	}

	return &Kafka{
		Consumer:           consumer,
		Offsets:            offsets,
		log:                log,
		name:               group,
		expectedPartitions: size,
		admin:              admin,
		token:              s.Token,
		properties:         properties,
		fetchWait:          tuner,
		fetchSettings:      fetch,
		detour:             detour{readers: map[rdkafka.PartitionKey]*kafkaPartitionReader{}},
	}, nil
}

// parseFetchSettings reads properties that librdkafka has accepted.
func parseFetchSettings(properties map[string]string) rdkafka.FetchSettings {
	wait, _ := strconv.Atoi(properties["fetch.wait.max.ms"])
	backoff, _ := strconv.Atoi(properties["fetch.queue.backoff.ms"])
	minBytes, _ := strconv.Atoi(properties["fetch.min.bytes"])
	queue, _ := strconv.Atoi(properties["queued.min.messages"])

	return rdkafka.FetchSettings{
		Wait:     time.Duration(wait) * time.Millisecond,
		Backoff:  time.Duration(backoff) * time.Millisecond,
		MinBytes: max(1, minBytes),
		Queue:    max(1, queue),
	}
}

// SetFetchMode changes how the member fetches, starting with the next Poll.
func (k *Kafka) SetFetchMode(mode FetchMode) { k.fetchWait.mode = mode }

// tuneFetches passes the tuner's settings to librdkafka, if they have changed.
func (k *Kafka) tuneFetches(now time.Time) error {
	k.fetchWait.observe(now)
	next := k.fetchWait.settings(now)
	if k.fetchWait.mode == FetchUrgent {
		next.Queue = lendQueueRoom(next.Queue, k.expectedPartitions, k.queueLengths())
	}
	if next == k.fetchSettings {
		return nil
	}

	k.fetchSettings = next
	return k.SetFetchSettings(next)
}

// Poll implements Subscriber. It drops the events of librdkafka that do not concern a member.
func (k *Kafka) Poll(limit time.Duration) (event any, err error) {
	if err := k.tuneFetches(time.Now()); err != nil {
		return nil, err
	}

	k.driveDetour()
	switch e := k.Consumer.Poll(limit).(type) {
	case ck.Error:
		if e.IsFatal() {
			return nil, e
		}
		return e, nil
	case ck.LogEvent:
		k.log.Debug("librdkafka log message", "text", e.Message)
	case rdkafka.Assigned, rdkafka.Revoked:
		if revoked, _ := e.(rdkafka.Revoked); k.KeepFetching && !revoked.Lost {
			k.detour.due = time.Now().Add(slowAfter)
		}
		return e, nil
	case rdkafka.Committed:
		return e, nil
	}
	return nil, nil //nolint:nilnil // no event
}

// AllowSlowTieredStorageReads implements Client.
func (k *Kafka) AllowSlowTieredStorageReads() {
	k.fetchWait.tieredStorageUntil.Store(time.Now().Add(tieredStoragePeriod).UnixNano())
}

// ExpectedPartitionCount implements Subscriber.
func (k *Kafka) ExpectedPartitionCount() int { return k.expectedPartitions }

// ExcludePartitionsOfOthers returns positions without the partitions that other members of the
// group own. It asks the coordinator through a new Kafka client, because calls are rare and are
// made when k's own client may be broken.
func (k *Kafka) ExcludePartitionsOfOthers(ctx context.Context, positions []rdkafka.Position) ([]rdkafka.Position, error) {
	described, err := k.describeWithNewClient(ctx)
	if err != nil || !described.Stable {
		return nil, err
	}
	self := k.MemberID()
	return slicesx.WithoutFunc(positions, func(p rdkafka.Position) bool {
		owner, assigned := described.Owners[p.Key()]
		return assigned && owner != self
	}), nil
}

// InterruptPoll implements Member.
func (k *Kafka) InterruptPoll() { k.Interrupt() }

// Close implements Member.
func (k *Kafka) Close() {
	k.detour.end(nil)
	rdkafka.CloseWithTimeout(func() {
		k.admin.Close()
		k.Consumer.Close()
	})
}
