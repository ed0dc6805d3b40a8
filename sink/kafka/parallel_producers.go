package kafka

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
)

// librdkafka sends one produce request per partition (confluentinc/librdkafka#1700), and a broker
// handles the requests of a connection one at a time. A batch of a few changes for each of 12
// partitions therefore takes 12 round trips. Additional producers send such a batch over parallel
// connections.
//
// The order within a partition holds, because all of a batch's records for a partition use one
// producer, and Publish returns only after all producers have their acknowledgements.
// Keeping several batches in flight instead saves the broker CPU, but costs us more cache misses.
const (
	extraProducerCount = 5
	// minParallelPartitions is the fewest partitions for which a batch is sent through several
	// producers in parallel.
	minParallelPartitions = 3
	// maxParallelMessages is the largest batch that is split across several producers. A larger
	// batch goes through the main producer alone, which costs less CPU.
	maxParallelMessages = 256
	// extraProducerRetryDelay is the pause after an additional producer has failed to connect.
	extraProducerRetryDelay = time.Minute
	// iamConnectPause precedes each additional producer on Amazon MSK. With IAM, its smallest
	// broker accepts four connections a second (aws/aws-msk-iam-auth#70), and a producer opens two.
	iamConnectPause = time.Second
)

// parallelProducers holds the additional producers of a Sink. They open in the background when a
// batch first needs them. Until they are connected, batches use the main producer: during a
// credential rotation, new connections may fail while the existing ones still work.
type parallelProducers struct {
	producers []*rdkafka.Producer
	topics    map[string]extraProducerTopic
	watchers  sync.WaitGroup
}

// extraProducerTopic holds a topic's librdkafka handle for each additional producer.
type extraProducerTopic struct {
	handles    []*rdkafka.Topic
	partitions int32 // the number of partitions that all additional producers know
}

// partitionMessages holds the messages of a batch that go to one partition.
type partitionMessages struct {
	topic    *rdkafka.Topic // the main producer's handle
	number   int32
	messages []*kafkasync.Message
}

// splitBatchForParallelSend groups a batch by partition, or returns nil if the main producer should
// send the whole batch. Only live changes are sent in parallel: the latency of backfills and
// delay messages does not matter.
func (s *Sink) splitBatchForParallelSend(msgs []kafkasync.Message) (partitions []partitionMessages) {
	if len(msgs) < minParallelPartitions || len(msgs) > maxParallelMessages {
		return nil
	}
	for i := range msgs {
		m := &msgs[i]
		number := s.Partition(m)
		if number < 0 || m.Delayed > 0 || m.Op == kafkasync.Refreshed || m.Op == kafkasync.Truncated {
			return nil
		}
		topic := s.topics[m.Topic]
		n := slices.IndexFunc(partitions, func(p partitionMessages) bool { return p.topic == topic && p.number == number })
		if n < 0 {
			n, partitions = len(partitions), append(partitions, partitionMessages{topic: topic, number: number})
		}
		partitions[n].messages = append(partitions[n].messages, m)
	}
	if len(partitions) < minParallelPartitions {
		return nil
	}
	return partitions
}

// parallelProducersIfConnected returns the additional producers if they already know all the given
// partitions. Otherwise it returns nil, and connects the producers in the background.
func (s *Sink) parallelProducersIfConnected(partitions []partitionMessages) *parallelProducers {
	if len(partitions) == 0 {
		return nil
	}
	var l *parallelProducers
	select {
	case l = <-s.extraProducers:
	default:
		return nil // still connecting
	}
	var unknown []string
	for _, p := range partitions {
		if name := p.topic.Name(); p.number >= l.topics[name].partitions && !slices.Contains(unknown, name) {
			unknown = append(unknown, name)
		}
	}
	if len(unknown) == 0 {
		s.extraProducers <- l
		return l
	}
	go func() {
		if err := s.connectParallelProducers(l, unknown); err != nil {
			s.log.Debug("additional Kafka producers could not connect", "err", err)
			select {
			case <-time.After(extraProducerRetryDelay):
			case <-s.watcherDone: // the sink is closing
			}
		}
		s.extraProducers <- l
	}()
	return nil
}

// connectParallelProducers opens additional Kafka producers until l has extraProducerCount of them.
// Each producer then fetches the partition counts of the given topics.
func (s *Sink) connectParallelProducers(l *parallelProducers, topics []string) error {
	for len(l.producers) < extraProducerCount {
		if s.cfg.AWSRegion != "" {
			select {
			case <-time.After(iamConnectPause):
			case <-s.watcherDone:
				return errClosed
			}
		}
		properties := s.cfg.producerProperties(s.maxInFlightBytes)
		properties["linger.ms"] = "1" // Flush blocks, so Publish can flush only the main producer
		p, err := rdkafka.NewProducer(properties)
		if err != nil {
			return err
		}
		p.UseTokens(s.cfg.Token)
		l.producers = append(l.producers, p)
		l.watchers.Go(func() { pollProducerEvents(p, s.window, s.log, s.appended) })
	}
	opened := map[string]extraProducerTopic{}
	for i, p := range l.producers {
		if s.window.closed.Load() {
			return errClosed
		}
		for _, name := range topics {
			handle, err := p.Topic(name)
			if err != nil {
				return err
			}
			opened[name] = extraProducerTopic{append(opened[name].handles, handle), opened[name].partitions}
		}
		counts, err := p.FetchPartitionCounts(metadataTimeout)
		if err != nil {
			return err
		}
		for name, topic := range opened {
			if counts[name] == 0 {
				return fmt.Errorf("the broker reports no partitions for topic %s", name)
			}
			if i == 0 || counts[name] < topic.partitions {
				opened[name] = extraProducerTopic{topic.handles, counts[name]}
			}
		}
	}
	maps.Copy(l.topics, opened)
	return nil
}

// publishInParallel publishes a batch in parallel: its partitions are assigned round-robin to the
// main producer and the additional producers.
func (s *Sink) publishInParallel(ctx context.Context, l *parallelProducers, partitions []partitionMessages) error {
	for i, p := range partitions {
		// The main producer partitions its records itself, and so notices added partitions.
		producer, topic, number := s.producer, p.topic, rdkafka.PartitionByKey
		if extra := i%(extraProducerCount+1) - 1; extra >= 0 {
			producer, topic, number = l.producers[extra], l.topics[p.topic.Name()].handles[extra], p.number
			// Share the partition's end offset between the producers. Detecting a truncated log
			// needs the last offset, whichever producer wrote it.
			topic.MergeEndOffset(p.topic, number)
			defer p.topic.MergeEndOffset(topic, number)
		}
		s.batch.producer = producer
		for _, m := range p.messages {
			if err := s.enqueueRecord(ctx, topic, number, m); err != nil {
				return err
			}
		}
		if err := s.produceBatch(ctx); err != nil {
			return err
		}
	}
	return s.waitForInFlightBytesToDrop(ctx, 0)
}

// close frees the producers. The Sink's in-flight window must be closed first, which stops the
// goroutines that poll them.
func (l *parallelProducers) close() {
	for _, p := range l.producers {
		p.Interrupt()
	}
	l.watchers.Wait()
	var closing sync.WaitGroup
	for _, p := range l.producers {
		closing.Go(p.Close)
	}
	closing.Wait()
}
