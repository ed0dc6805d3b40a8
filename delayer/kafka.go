package delayer

import (
	"strconv"
	"time"

	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
)

const (
	// sessionTimeout is how long a member keeps its partitions without a heartbeat, at the least.
	// It must exceed 8 s: brokers on busy machines have been seen to stall for that long, which made
	// all members lose their partitions.
	sessionTimeout = 15 * time.Second
	// maxPrefetchedRecords is how many records librdkafka prefetches across all partitions: enough
	// to keep a node busy, and about 25 MB. The last fetch of each partition may exceed the limit.
	maxPrefetchedRecords = 16_000
	maxPrefetchedBytes   = 8 << 20
)

// SessionTimeout returns the session timeout of a delayer with these librdkafka properties. They can
// lengthen it for brokers that demand that, but cannot shorten it.
func SessionTimeout(properties map[string]string) time.Duration {
	chosen, _ := strconv.ParseInt(properties["session.timeout.ms"], 10, 32) // librdkafka reports a bad value
	return max(sessionTimeout, time.Duration(chosen)*time.Millisecond)
}

// joinConsumerGroup joins the consumer group, with buffers sized for about this many partitions.
func (c Config) joinConsumerGroup(partitions int) (GroupClient, error) {
	admin, err := rdkafka.NewAdmin("kafkasync-delayer", c.Brokers, c.Properties, c.Token)
	if err != nil {
		return nil, c.badSettingsFault(err)
	}

	member, err := group.Join(admin, c.Brokers, ConsumerGroupName(c.Name, c.Delay), partitions, c.consumerSettings(partitions), c.Logger)
	if err != nil {
		return nil, c.badSettingsFault(err)
	}
	member.KeepLeaderless = true // other partitions must not wait for an offline broker
	return member, nil
}

// badSettingsFault returns the Fault for properties that librdkafka does not accept.
func (c Config) badSettingsFault(err error) error {
	files := rdkafka.HashCredentialFiles(c.Properties)
	return files.InvalidConfigError("librdkafka cannot create a consumer with the settings under kafka.config", err)
}

// consumerSettings returns the librdkafka properties for a consumer of this many partitions.
func (c Config) consumerSettings(partitions int) group.Settings {
	share := max(maxPrefetchedBytes/partitions, group.MinFetchBytes)
	return group.Settings{
		Defaults: map[string]string{"client.id": "kafkasync-delayer"},
		User:     c.Properties,
		Token:    c.Token,
		Fixed: map[string]string{
			"session.timeout.ms":    strconv.FormatInt(SessionTimeout(c.Properties).Milliseconds(), 10),
			"heartbeat.interval.ms": "500", // members learn of a rebalance from heartbeat responses
			// These values repeat the defaults of package group, so that the user's kafka.config
			// cannot override them for the delayer.
			"topic.metadata.refresh.interval.ms": "10000",
			"isolation.level":                    "read_uncommitted",
			"fetch.queue.backoff.ms":             "20",
			// Prefetched records stay in memory until their delay has passed.
			"queued.min.messages":        strconv.Itoa(max(maxPrefetchedRecords/partitions, 50)),
			"queued.max.messages.kbytes": strconv.Itoa(share / 1024),
			"fetch.message.max.bytes":    strconv.Itoa(min(share, group.MaxFetchBytes)),
			"fetch.max.bytes":            strconv.Itoa(4 << 20),
			// This short fetch wait applies while there is a backlog; otherwise package group sets
			// a longer one.
			"fetch.wait.max.ms": "20",
			"fetch.min.bytes":   "1",
		},
	}
}
