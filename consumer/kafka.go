package consumer

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strconv"
	"sync"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/internal/kafka/group/broker"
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
		standalone, err := pool.Admin(k.cfg.Brokers, k.cfg.Name, settings).OpenStandaloneConsumer(ctx, k.cfg.Topics, found, k.cfg.Logger)
		if err != nil {
			return nil, nil, k.cfg.badPropertiesFault(err)
		}
		return standalone, missing, nil
	}
	member, err := k.cfg.newKafkaGroupClient(admin, max(1, len(found)))
	if err != nil {
		return nil, nil, err
	}
	member.KeepLeaderless, member.KeepFetching = true, true // keep reading the other partitions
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
		Class: kafkasync.Stop, What: "librdkafka rejects the properties in Config.Kafka",
		Fix: "correct Config.Kafka: the property names are listed in librdkafka's CONFIGURATION.md", Err: &configError{err},
	}
}

// configError wraps librdkafka's error for properties that it rejects.
type configError struct{ error }

func (u *configError) Unwrap() error { return u.error }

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

// kafkaSender implements broker.Sender with librdkafka.
type kafkaSender struct {
	cfg   Config
	topic string

	// Send may be called during or after Close, because shutdown waits for a running handler only
	// up to Config.Drain. The mutex makes Close wait for a Send in progress. After Close, Send
	// returns an error.
	mu       sync.RWMutex
	closed   bool
	producer *producer
}

// producer is a Kafka producer whose default event channel is drained and ignored.
// produceAndAwaitAcks receives the delivery reports on a channel of its own.
type producer struct {
	*ck.Producer

	files      rdkafka.CredentialFiles // certificate files as of the producer's creation
	stopTokens func()
}

// OpenSender implements broker.Broker.
func (k *kafkaBroker) OpenSender(ctx context.Context, topic string) (broker.Sender, error) {
	if err := k.cfg.checkTopicExists(ctx, topic); err != nil {
		return nil, k.cfg.explainProducerError(topic, k.diagnoseTimeout(ctx, err))
	}
	p, err := k.cfg.newProducer()
	if err != nil {
		return nil, err
	}
	return &kafkaSender{cfg: k.cfg, topic: topic, producer: p}, nil
}

func (c Config) newProducer() (*producer, error) {
	m := rdkafka.Config("kafkasync-consumer", c.Brokers, c.Kafka)
	maps.Copy(m, ck.ConfigMap{
		"acks":               "all",
		"enable.idempotence": "true",
		// With several requests in flight, a new partition leader may lose the first request
		// (KAFKA-15591). See internal/kafka/rdkafka/topic.h.
		"max.in.flight.requests.per.connection": "1",
		"partitioner":                           "murmur2_random",
		"message.timeout.ms":                    "20000", // then Send fails, and the worker retries
		"linger.ms":                             "5",
	})
	files := rdkafka.HashCredentialFiles(c.Kafka)
	opened, err := ck.NewProducer(&m)
	if err != nil {
		return nil, c.badPropertiesFault(err)
	}
	go func() {
		for range opened.Events() { // until Close
		}
	}()
	return &producer{Producer: opened, files: files, stopTokens: rdkafka.RenewTokens(opened, c.Token)}, nil
}

// checkTopicExists returns an error if the topic does not exist: this package creates no topics.
func (c Config) checkTopicExists(ctx context.Context, topic string) error {
	admin, err := c.openAdmin()
	if err != nil {
		return err
	}
	defer rdkafka.CloseWithTimeout(admin.Close)
	found, err := (&rdkafka.Offsets{Admin: admin}).ListPartitions(ctx, []string{topic})
	if err != nil {
		return err
	}
	if len(found) == 0 {
		return &kafkasync.Fault{
			Class: kafkasync.Stop, What: fmt.Sprintf("the destination topic %s does not exist", topic),
			Fix: rdkafka.CLICommandPrefix("kafka-topics.sh", c.Brokers, c.Kafka) + " --create --topic " + topic,
		}
	}
	return nil
}

// Send implements broker.Sender. It replaces the producer after a fatal error. If the producer's
// files, such as its certificate, have changed, it does so after any Kafka error.
func (s *kafkaSender) Send(ctx context.Context, letters []broker.Record) error {
	used, err := s.sendWithCurrentProducer(ctx, letters)
	if e, ok := errors.AsType[ck.Error](err); ok && (e.IsFatal() || used.files.Changed()) {
		err = errors.Join(err, s.replaceProducer(used))
	}
	return s.cfg.explainProducerError(s.topic, err)
}

// sendWithCurrentProducer makes one attempt to send the records. It returns the producer that it
// used, so that the caller can replace that producer after an error.
func (s *kafkaSender) sendWithCurrentProducer(ctx context.Context, records []broker.Record) (used *producer, err error) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if s.closed {
		return nil, errors.New("the consumer has stopped")
	}
	if err = s.producer.produceAndAwaitAcks(ctx, s.topic, records); err != nil {
		if fatal := s.producer.GetFatalError(); fatal != nil {
			err = fatal // the delivery errors only say that a fatal error occurred
		}
	}
	return s.producer, err
}

// replaceProducer swaps an unusable producer for a new one.
func (s *kafkaSender) replaceProducer(old *producer) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed || s.producer != old {
		return nil
	}
	p, err := s.cfg.newProducer()
	if err != nil {
		return err
	}
	s.producer = p
	old.close()
	return nil
}

func (p *producer) produceAndAwaitAcks(ctx context.Context, topic string, records []broker.Record) error {
	reports := make(chan ck.Event, len(records))
	sent := 0
	var errs []error
	for i := range records {
		message := &ck.Message{TopicPartition: ck.TopicPartition{Topic: &topic, Partition: ck.PartitionAny}, Key: records[i].Key, Value: records[i].Value}
		for _, h := range records[i].Headers {
			message.Headers = append(message.Headers, ck.Header{Key: h.Key, Value: h.Value})
		}
		if err := p.Produce(message, reports); err != nil {
			errs = append(errs, err)
			break
		}
		sent++
	}
	for range sent {
		select {
		case event := <-reports:
			if m, ok := event.(*ck.Message); ok && m.TopicPartition.Error != nil {
				errs = append(errs, m.TopicPartition.Error)
			}
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return errors.Join(errs...)
}

// Close implements broker.Sender.
func (s *kafkaSender) Close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closed = true
	s.producer.close()
}

func (p *producer) close() {
	p.stopTokens()
	rdkafka.CloseWithTimeout(p.Close)
}
