package consumertest

import (
	"cmp"
	"context"
	"hash/fnv"
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/kafka/group/grouptest"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
)

// Kafka is an in-memory broker with one consumer. Each topic in the consumer's Config.Topics has
// Partitions partitions.
type Kafka struct {
	t      *testing.T
	cfg    consumer.Config
	broker *inMemoryBroker
	seq    int64

	watchdog *watchdog

	order    sync.Mutex // see raceSafeHandler
	handler  consumer.Handler
	consumer *consumer.Consumer
	cancel   context.CancelFunc
	done     chan struct{}
	err      error
	stopped  bool
}

// Partitions is how many partitions each topic has. The consumer initially owns all partitions.
const Partitions = 2

func newKafka(t *testing.T, cfg consumer.Config) *Kafka {
	if cfg.Logger == nil {
		// Discard the log. In virtual time, a test can run through an hour of retries in an
		// instant, and their log lines would flood its output.
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	return &Kafka{t: t, cfg: cfg, broker: newInMemoryBroker(cfg)}
}

// Publish writes messages and returns them as written, after giving the consumer time to handle
// them. Each goes to its Message.Partition or, if that is 0 and the message has a key, to the key's
// partition. Publish fills in Seq, Pipeline and Committed if they are unset, so that for
// Config.Overtake the messages of one call are one transaction. Config.Primary is asked only about
// messages with Pos and Xid, or with a GTID in Pos; they wait for as long as it returns false.
//
// The default Pipeline is "test". To test consumer.Pipelines, set each message's Pipeline.
func (k *Kafka) Publish(messages ...kafkasync.Message) []kafkasync.Message {
	k.t.Helper()
	k.write(messages)
	k.Pass(deliveryDelay)
	return messages
}

func (k *Kafka) write(messages []kafkasync.Message) {
	k.t.Helper()
	k.broker.publishing.Lock()
	defer k.broker.publishing.Unlock()

	for i := range messages {
		m := &messages[i]
		m.Seq = cmp.Or(m.Seq, k.seq+1)
		k.seq = max(k.seq, m.Seq)
		m.Pipeline = cmp.Or(m.Pipeline, "test")
		if m.Committed.IsZero() {
			m.Committed = time.Now().UTC()
		}
		if m.Partition == 0 && m.Key != nil {
			m.Partition = PartitionOf(m.Key)
		}

		headers, _ := m.AppendHeaders(nil, nil)
		written, ok := k.broker.Append(m.Topic, int(m.Partition), grouptest.Record{Key: m.Key, Value: m.Value, Headers: headers})
		if !ok {
			k.t.Fatalf("there is no partition %d of topic %s: "+
				"only the topics in Config.Topics exist, each with %d partitions", m.Partition, m.Topic, Partitions)
		}
		m.Offset = written.Offset
	}
}

// deliveryDelay is how long the consumer may take to pass a new message to the handler.
const deliveryDelay = 10 * time.Millisecond

// PartitionOf returns the partition to which Publish writes a key. A real Kafka may choose another.
func PartitionOf(key []byte) int32 {
	h := fnv.New32a()
	_, _ = h.Write(key) // never fails
	return int32(h.Sum32() % Partitions)
}

// PublishRecord writes any record, such as a record that is not a kafkasync message.
func (k *Kafka) PublishRecord(topic string, partition int32, key, value []byte, headers ...kafkasync.Header) {
	k.t.Helper()
	if _, ok := k.broker.Append(topic, int(partition), grouptest.Record{Key: key, Value: value, Headers: headers}); !ok {
		k.t.Fatalf("there is no partition %d of topic %s", partition, topic)
	}
	k.Pass(deliveryDelay)
}

// Revoke revokes a partition gracefully: the consumer waits for the partition's handler and commits
// its offsets. Revoke does not wait for the commit; call Pass to advance time.
func (k *Kafka) Revoke(topic string, partition int32) {
	k.broker.group().AssignToOtherProcess(rdkafka.KeyOf(topic, partition), false)
	synctest.Wait()
}

// Lose simulates losing a partition through a session timeout: another member already owns the
// partition, and the consumer cannot commit.
func (k *Kafka) Lose(topic string, partition int32) {
	k.broker.group().AssignToOtherProcess(rdkafka.KeyOf(topic, partition), true)
	synctest.Wait()
}

// Assign gives a partition back to the consumer, which resumes at the committed offset.
func (k *Kafka) Assign(topic string, partition int32) {
	k.broker.group().ReclaimFromOtherProcess(rdkafka.KeyOf(topic, partition))
	synctest.Wait()
}

// Commit simulates an offset commit by another process that owns the partition.
func (k *Kafka) Commit(topic string, partition int32, offset int64) {
	k.broker.group().SetCommitted(rdkafka.Position{Topic: topic, Partition: partition, Offset: offset})
}

// Committed returns the committed offset of a partition, or -1 if there is none.
func (k *Kafka) Committed(topic string, partition int32) int64 {
	return k.broker.group().Committed(topic, partition)
}

// FailCommits makes all offset commits fail with err, as they do while a broker restarts.
// FailCommits(nil) ends the failures.
func (k *Kafka) FailCommits(err error) {
	k.broker.mu.Lock()
	defer k.broker.mu.Unlock()
	k.broker.commitErr = err
}

// DeleteBefore deletes the records before an offset, as a topic's retention does.
func (k *Kafka) DeleteBefore(topic string, partition int32, offset int64) {
	k.broker.DeleteRecordsBefore(topic, partition, offset)
	synctest.Wait()
}
