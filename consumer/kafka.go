package consumer

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"sync"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/group"
	"github.com/kafkasync/kafkasync/internal/group/broker"
	"github.com/kafkasync/kafkasync/internal/rdkafka"
)

const (
	// unpacked is how many times as much memory as bytes on the wire a fetch takes: the records are compressed, and librdkafka
	// keeps a structure for each of them.
	unpacked = 8
	// sizeOfFetched is how many bytes of memory a small record takes that is fetched ahead. librdkafka counts only the bytes of
	// values, some ten for each message of kafkasync, so a limit in bytes alone would let it fetch the whole topic.
	sizeOfFetched = 500
	leastFetched  = 50
)

// kafka is the Broker for Kafka.
type kafka struct{ cfg Config }

// Join implements broker.Broker. It counts the partitions first, because they share Config.Memory.
func (k *kafka) Join(ctx context.Context) (joined group.Client, missing []string, err error) {
	admin, err := k.cfg.openAdmin()
	if err != nil {
		return nil, nil, err
	}
	found, err := (&rdkafka.Offsets{Admin: admin}).Partitions(ctx, k.cfg.Topics)
	if err != nil {
		rdkafka.Release(admin.Close)
		return nil, nil, k.cause(ctx, err)
	}
	for _, topic := range k.cfg.Topics {
		if !slices.ContainsFunc(found, func(p rdkafka.Standing) bool { return p.Topic == topic }) {
			missing = append(missing, topic)
		}
	}
	member, err := k.cfg.join(admin, max(1, len(found)))
	if err != nil {
		return nil, nil, err
	}
	member.KeepLeaderless = true // all other partitions go on
	return member, missing, nil
}

// cause returns why an admin client got no answer. If the login is refused, its requests only time out, but a consumer is told.
func (k *kafka) cause(ctx context.Context, err error) error {
	if !rdkafka.IsUnreachable(err) {
		return err
	}
	o, failed := k.cfg.newObserver()
	if failed != nil {
		return failed
	}
	defer o.Close()
	return o.cause(ctx, err)
}

func (c Config) openAdmin() (*rdkafka.Admin, error) {
	admin, err := rdkafka.NewAdmin("kafkasync-consumer", c.Brokers, c.Kafka, c.Token)
	if err != nil {
		return nil, c.refused(err)
	}
	return admin, nil
}

// join opens a membership for this many partitions.
func (c Config) join(admin *rdkafka.Admin, partitions int) (*group.Kafka, error) {
	joined, err := group.Join(admin, c.Brokers, c.Name, partitions, c.settings(partitions), c.Logger)
	if err != nil {
		return nil, c.refused(err)
	}
	return joined, nil
}

// refused returns the Fault for properties that librdkafka does not accept.
func (c Config) refused(err error) error {
	return &kafkasync.Fault{
		Class: kafkasync.Stop, What: "librdkafka rejects the properties in Config.Kafka",
		Fix: "correct Config.Kafka: the property names are listed in librdkafka's CONFIGURATION.md", Err: &unaccepted{err},
	}
}

// unaccepted holds the error of librdkafka for properties with which it makes no client.
type unaccepted struct{ error }

func (u *unaccepted) Unwrap() error { return u.error }

// settings returns the properties of librdkafka for a consumer of this many partitions.
func (c Config) settings(partitions int) group.Settings {
	// Of a partition's share of Config.Memory, half is for records that are fetched ahead, and a quarter for the fetch that adds
	// to them.
	share := c.Memory / partitions
	fetch := min(max(share/4/unpacked, group.LeastFetch), group.MaxFetch)
	s := group.Settings{
		Defaults: map[string]string{
			"client.id":             "kafkasync-consumer",
			"session.timeout.ms":    "10000",
			"heartbeat.interval.ms": "1000", // the answer tells a member of a rebalance
			"fetch.wait.max.ms":     "50",   // while there is a backlog; package group waits longer at other times
		},
		User:  c.Kafka,
		Token: c.Token,
		Fixed: map[string]string{
			"queued.min.messages":        strconv.Itoa(max(share/2/sizeOfFetched, leastFetched)),
			"queued.max.messages.kbytes": strconv.Itoa(max(share/2, group.LeastFetch) / 1024), // for large values
			"fetch.message.max.bytes":    strconv.Itoa(fetch),
			"fetch.max.bytes":            strconv.Itoa(min(max(c.Memory/4/unpacked, 1<<20), 8<<20)), // at least the default of message.max.bytes, which librdkafka demands
		},
	}
	if c.Instance != "" {
		s.Fixed["group.instance.id"] = c.Instance
		s.Defaults["session.timeout.ms"] = "45000" // longer than a restart, so that no partition moves during one
	}
	return s
}

// kafkaSender is the Sender for Kafka.
type kafkaSender struct {
	cfg   Config
	topic string

	// A worker whose handler did not end in time may call Send during or after Close. mu makes Close wait for it, and closed
	// makes Send fail.
	mu       sync.RWMutex
	closed   bool
	producer *producer
}

// producer is a producer whose events are dropped: delivery reports go to the channel that send passes to Produce.
type producer struct {
	*ck.Producer

	files      rdkafka.Files // as it has read them
	drained    chan struct{} // closed after the last event
	stopTokens func()
}

// OpenSender implements broker.Broker.
func (k *kafka) OpenSender(ctx context.Context, topic string) (broker.Sender, error) {
	if err := k.cfg.exists(ctx, topic); err != nil {
		return nil, k.cfg.explainSending(topic, k.cause(ctx, err))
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
		// With more requests in flight, a new leader may lose the first one: KAFKA-15591, explained in internal/rdkafka/topic.h.
		"max.in.flight.requests.per.connection": "1",
		"partitioner":                           "murmur2_random",
		"message.timeout.ms":                    "20000", // then Send fails, and the worker tries again
		"linger.ms":                             "5",
	})
	files := rdkafka.FilesOf(c.Kafka)
	opened, err := ck.NewProducer(&m)
	if err != nil {
		return nil, c.refused(err)
	}
	p := &producer{Producer: opened, files: files, drained: make(chan struct{}), stopTokens: rdkafka.RenewTokens(opened, c.Token)}
	go func() {
		defer close(p.drained)
		for range p.Events() {
		}
	}()
	return p, nil
}

// exists returns an error if the topic does not exist: this package creates no topics.
func (c Config) exists(ctx context.Context, topic string) error {
	admin, err := c.openAdmin()
	if err != nil {
		return err
	}
	defer rdkafka.Release(admin.Close)
	found, err := (&rdkafka.Offsets{Admin: admin}).Partitions(ctx, []string{topic})
	if err != nil {
		return err
	}
	if len(found) == 0 {
		return &kafkasync.Fault{
			Class: kafkasync.Stop, What: fmt.Sprintf("the destination topic %s does not exist", topic),
			Fix: rdkafka.Command("kafka-topics.sh", c.Brokers, c.Kafka) + " --create --topic " + topic,
		}
	}
	return nil
}

// Send implements broker.Sender. After a fatal error of the producer, the next call has another one; so it has after any error if files that
// the producer has read, such as its certificate, have changed.
func (s *kafkaSender) Send(ctx context.Context, letters []broker.Letter) error {
	used, err := s.try(ctx, letters)
	var e ck.Error
	if errors.As(err, &e) && (e.IsFatal() || used.files.Changed()) {
		err = errors.Join(err, s.replace(used))
	}
	return s.cfg.explainSending(s.topic, err)
}

// try sends letters with the present producer, and returns it.
func (s *kafkaSender) try(ctx context.Context, letters []broker.Letter) (used *producer, err error) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if s.closed {
		return nil, errors.New("the consumer has stopped")
	}
	if err = s.producer.send(ctx, s.topic, letters); err != nil {
		if fatal := s.producer.GetFatalError(); fatal != nil {
			err = fatal // the errors of the letters say only that there was one
		}
	}
	return s.producer, err
}

// replace opens another producer in the place of one that cannot be used any more.
func (s *kafkaSender) replace(old *producer) error {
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

func (p *producer) send(ctx context.Context, topic string, letters []broker.Letter) error {
	reports := make(chan ck.Event, len(letters))
	sent := 0
	var errs []error
	for i := range letters {
		message := &ck.Message{TopicPartition: ck.TopicPartition{Topic: &topic, Partition: ck.PartitionAny}, Key: letters[i].Key, Value: letters[i].Value}
		for _, h := range letters[i].Headers {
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
	rdkafka.Release(func() {
		p.Close()
		<-p.drained
	})
}
