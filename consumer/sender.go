package consumer

import (
	"context"
	"errors"
	"maps"
	"sync"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"

	"github.com/kafkasync/kafkasync/internal/kafka/group/broker"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
	"github.com/kafkasync/kafkasync/internal/kafka/scan"
)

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

// OpenDeadLetters implements broker.Broker.
func (k *kafkaBroker) OpenDeadLetters(ctx context.Context, topic string) (broker.Sender, scan.Reader, error) {
	sender, err := k.openSender(ctx, topic, k.cfg.createDeadLetterTopic)
	if err != nil {
		return nil, nil, err
	}
	return sender, k.cfg.newScanner(), nil
}

func (c Config) newScanner() *scan.Kafka {
	return &scan.Kafka{Brokers: c.Brokers, Properties: c.Kafka, Token: c.Token, Group: c.Name}
}

// openSender returns a sender for a topic. If the topic does not exist, it calls ifMissing first.
func (k *kafkaBroker) openSender(ctx context.Context, topic string, ifMissing func(context.Context, string) error) (*kafkaSender, error) {
	exists, err := k.cfg.topicExists(ctx, topic)
	if err != nil {
		return nil, k.cfg.explainProducerError(topic, k.diagnoseTimeout(ctx, err))
	}
	if !exists {
		if err := ifMissing(ctx, topic); err != nil {
			return nil, err
		}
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
		message := &ck.Message{
			TopicPartition: ck.TopicPartition{Topic: &topic, Partition: ck.PartitionAny},
			Key:            records[i].Key,
			Value:          records[i].Value,
		}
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
