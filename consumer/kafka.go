package consumer

import (
	"context"
	"strconv"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
	"github.com/kafkasync/kafkasync/internal/kafka/tail"
)

const (
	// fetchExpansion is the ratio of a fetch's memory use to its wire size: records are compressed,
	// and librdkafka allocates a struct for each.
	fetchExpansion = 8
	// prefetchedRecordBytes is the memory use of a small prefetched record, in bytes. librdkafka
	// counts only value bytes, about ten per kafkasync message, so a byte limit alone would let it
	// prefetch the whole topic.
	prefetchedRecordBytes = 500
	minPrefetchedRecords  = 50
)

// kafkaBroker implements broker.Broker with librdkafka.
type kafkaBroker struct{ cfg Config }

// Join implements broker.Broker. It counts the partitions first, because Config.Memory is divided
// among them.
func (k *kafkaBroker) Join(ctx context.Context) (joined group.Client, missing []string, err error) {
	admin, err := k.cfg.openAdmin()
	if err != nil {
		return nil, nil, err
	}

	partitions := (&rdkafka.Offsets{Admin: admin}).ListPartitions
	if reader, ok := admin.(rdkafka.EndOffsetsReader); ok {
		partitions = reader.EndOffsets // shared with the other consumers that are starting
	}
	found, err := partitions(ctx, k.cfg.Topics)
	if err != nil {
		rdkafka.CloseWithTimeout(admin.Close)
		return nil, nil, k.diagnoseTimeout(ctx, err)
	}
	missing = k.cfg.missingTopics(found)

	if pool := k.cfg.pool; pool.IsStandalone() {
		settings := k.cfg.consumerSettings(max(1, len(found)))
		admin := pool.Admin(k.cfg.Brokers, k.cfg.Name, settings)
		standalone, err := admin.OpenStandaloneConsumer(ctx, k.cfg.Topics, found, k.cfg.Logger)
		if err != nil {
			return nil, nil, k.cfg.badPropertiesFault(err)
		}
		return standalone, missing, nil
	}

	member, err := k.cfg.newKafkaGroupClient(admin, max(1, len(found)))
	if err != nil {
		return nil, nil, err
	}

	// Keep reading the other partitions while one has no leader.
	member.KeepLeaderless = true
	member.KeepFetching = true
	return member, missing, nil
}

// Tail implements broker.Broker.
func (*kafkaBroker) Tail(ctx context.Context, o tail.Options, each func(kafkasync.Message) error) error {
	return tail.Run(ctx, o, each)
}

// diagnoseTimeout finds out why an admin request timed out. An admin client sees an authentication
// failure only as a timeout, whereas a consumer gets an error event.
func (k *kafkaBroker) diagnoseTimeout(ctx context.Context, err error) error {
	if !rdkafka.IsUnreachable(err) {
		return err
	}

	client, failed := k.cfg.openNonMemberClient()
	if failed != nil {
		return failed
	}
	defer client.Close()
	return pollBrieflyForAuthError(ctx, client, err)
}

func (c Config) openAdmin() (group.Admin, error) {
	if c.pool != nil {
		return c.pooledAdminClient(), nil
	}
	admin, err := rdkafka.NewAdmin("kafkasync-consumer", c.Brokers, c.Kafka, c.Token)
	if err != nil {
		return nil, c.badPropertiesFault(err)
	}
	return admin, nil
}

func (c Config) pooledAdminClient() *group.PoolAdmin {
	return c.pool.Admin(c.Brokers, c.Name, c.consumerSettings(1))
}

// newKafkaGroupClient creates a consumer group client, with buffers sized for the given number of
// partitions.
func (c Config) newKafkaGroupClient(admin group.Admin, partitions int) (*group.Kafka, error) {
	joined, err := group.Join(admin, c.Brokers, c.Name, partitions, c.consumerSettings(partitions), c.Logger)
	if err != nil {
		return nil, c.badPropertiesFault(err)
	}
	return joined, nil
}

// badPropertiesFault returns the Fault for properties that librdkafka does not accept.
func (c Config) badPropertiesFault(err error) error {
	return &kafkasync.Fault{
		Class: kafkasync.Stop,
		What:  "librdkafka rejects the properties in " + c.settingNames().properties,
		Fix:   "correct " + c.settingNames().properties + ": the property names are listed in librdkafka's CONFIGURATION.md",
		Err:   &configError{err},
	}
}

// configError wraps librdkafka's error for properties that it rejects.
type configError struct{ error }

func (e *configError) Unwrap() error { return e.error }

// consumerSettings returns the librdkafka properties for a consumer of this many partitions.
func (c Config) consumerSettings(partitions int) group.Settings {
	// Half of a partition's share of Config.Memory is for prefetched records, and a quarter for the
	// fetch in progress.
	share := c.Memory / partitions
	fetch := min(max(share/4/fetchExpansion, group.MinFetchBytes), group.MaxFetchBytes)

	s := group.Settings{
		Defaults: map[string]string{
			"client.id":          "kafkasync-consumer",
			"session.timeout.ms": "10000",
			// Members learn of a rebalance from heartbeat responses.
			"heartbeat.interval.ms": "1000",
			// This short wait applies only while there is a backlog. Without a backlog, the client
			// in internal/kafka/group switches to a longer wait.
			"fetch.wait.max.ms": "50",
		},
		User:  c.Kafka,
		Token: c.Token,
		Fixed: map[string]string{
			"queued.min.messages": strconv.Itoa(max(share/2/prefetchedRecordBytes, minPrefetchedRecords)),
			// This byte limit bounds prefetching when values are large. When they are small,
			// queued.min.messages bounds it.
			"queued.max.messages.kbytes": strconv.Itoa(max(share/2, group.MinFetchBytes) / 1024),
			"fetch.message.max.bytes":    strconv.Itoa(fetch),
			// librdkafka requires this to be at least message.max.bytes, whose default is just
			// below 1 MiB.
			"fetch.max.bytes": strconv.Itoa(min(max(c.Memory/4/fetchExpansion, 1<<20), 8<<20)),
		},
	}

	if c.Instance != "" {
		s.Fixed["group.instance.id"] = c.Instance
		s.Defaults["session.timeout.ms"] = "45000" // outlasts a restart, so that no partition moves
	}
	return s
}
