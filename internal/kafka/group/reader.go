package group

import (
	"cmp"
	"maps"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
)

// kafkaPartitionReader implements PartitionReader with librdkafka.
type kafkaPartitionReader struct {
	*rdkafka.Partition

	k      *Kafka
	record Record // reused, so that its headers are allocated only once

	// Guarded by detour.mu. The reader's goroutine needs only the read lock.
	next  rdkafka.Position   // of the next record
	spare *rdkafka.Partition // replaces Partition during a detour
	taken int64              // the records before this offset were taken during a detour
}

// Assign implements PartitionAssigner.
func (k *Kafka) Assign(positions []rdkafka.Position) ([]PartitionReader, error) {
	k.detour.end(nil)
	return k.openReaders(positions, func(f *kafkaPartitionReader) { k.detour.readers[f.next.Key()] = f })
}

// openReaders assigns partitions, and passes each reader to track. It is safe for concurrent use.
func (k *Kafka) openReaders(positions []rdkafka.Position, track func(*kafkaPartitionReader)) (feeds []PartitionReader, _ error) {
	partitions, err := k.Consumer.Assign(positions)
	for i, p := range partitions {
		f := &kafkaPartitionReader{Partition: p, k: k, next: positions[i]}
		track(f)
		feeds = append(feeds, f)
	}
	return feeds, err
}

// queueLengths returns how many records wait in the queue of each assigned partition.
func (k *Kafka) queueLengths() []int {
	lengths := make([]int, 0, len(k.detour.readers))
	for _, f := range k.detour.readers {
		lengths = append(lengths, f.Queued())
	}
	return lengths
}

// Unassign implements PartitionAssigner.
func (k *Kafka) Unassign(positions []rdkafka.Position) error {
	k.detour.end(positions)
	return k.Consumer.Unassign(positions)
}

// TakeFetchedRecords implements PartitionReader.
func (k *kafkaPartitionReader) TakeFetchedRecords(buffer *rdkafka.Records, maxRecords, size int, each func(*Record)) error {
	k.k.detour.mu.RLock()
	defer k.k.detour.mu.RUnlock()

	for {
		if err := cmp.Or(k.spare, k.Partition).ReadFetchedRecords(buffer, maxRecords, size); err != nil {
			return err
		}

		r := &k.record
		bytes := 0
		for i := range buffer.Len() {
			if buffer.Offset(i) < k.taken {
				continue
			}

			r.Offset = buffer.Offset(i)
			r.Key = buffer.Key(i)
			r.Value = buffer.Value(i)
			r.Headers = r.Headers[:0]
			r.Written, r.Appended = buffer.Timestamp(i)
			for name, value := range buffer.Headers(i) {
				r.Headers = append(r.Headers, Header{name, value})
			}

			bytes += len(r.Value)
			k.next.Offset = r.Offset + 1
			each(r)
		}
		if k.k.fetchWait.recordRead(bytes, buffer.Len()) {
			k.k.InterruptPoll()
		}

		// The caller waits for new records if it gets none, so read on after a skipped buffer.
		if _, ended := buffer.PartitionEndOffset(); ended || buffer.Len() == 0 || buffer.Offset(buffer.Len()-1) >= k.taken {
			return nil
		}
	}
}

// detour fetches a member's partitions with a second client, which joins no group, while a
// rebalance event waits for its answer. librdkafka pauses the whole assignment for that time, even
// with a cooperative assignor (rd_kafka_rebalance_op_incr), and has no public function to undo it.
type detour struct {
	due     time.Time         // when to begin; zero if no event waits
	client  *rdkafka.Consumer // nil outside a detour
	readers map[rdkafka.PartitionKey]*kafkaPartitionReader
	mu      sync.RWMutex // held for reading while records are taken
}

// driveDetour begins a detour that is due, and discards the events of a running one: the member's
// own client reports an outage too.
func (k *Kafka) driveDetour() {
	d := &k.detour
	for d.client != nil && d.client.Poll(0) != nil {
	}

	if d.due.IsZero() || time.Now().Before(d.due) || len(d.readers) == 0 {
		return
	}

	d.due = time.Time{}
	if err := d.begin(k.properties, k.token); err != nil {
		k.log.Warn("a slow rebalance holds up all partitions, because a second Kafka client could not be opened", "err", err)
	} else {
		k.log.Info("a rebalance is slow; a second Kafka client reads the partitions until it ends")
	}
}

func (d *detour) begin(properties map[string]string, token rdkafka.TokenFunc) (err error) {
	properties = maps.Clone(properties)
	delete(properties, "group.instance.id")
	if d.client, err = rdkafka.NewConsumer(properties); err != nil {
		return err
	}
	d.client.UseTokens(token)

	d.mu.Lock()
	defer d.mu.Unlock()
	var positions []rdkafka.Position
	for _, f := range d.readers {
		positions = append(positions, f.next)
	}

	spares, err := d.client.Assign(positions)
	for i, p := range spares {
		d.readers[positions[i].Key()].spare = p
	}
	return err
}

// end returns the readers to the member's own client, which resumes where it was paused. It
// forgets those of the released partitions.
func (d *detour) end(released []rdkafka.Position) {
	d.mu.Lock()
	defer d.mu.Unlock()

	for _, f := range d.readers {
		if f.spare != nil {
			f.spare.Close()
			f.spare = nil
			f.taken = f.next.Offset
		}
	}
	for _, p := range released {
		delete(d.readers, p.Key())
	}

	if d.client != nil {
		go d.client.Close() // may wait for an unreachable broker
	}
	d.due = time.Time{}
	d.client = nil
}
