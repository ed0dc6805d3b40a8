// Package grouptest simulates Kafka in memory, as the members of consumer groups see it: topics,
// their records, and groups that divide the partitions among their members. It works in the virtual
// time of testing/synctest. The tests of package delayer check that it behaves like Kafka.
package grouptest

import (
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
)

// Kafka holds topics and groups. It outlives the members of its groups.
type Kafka struct {
	Session time.Duration // how long a silent member stays in its group
	Refresh time.Duration // how soon groups notice a created, deleted or grown topic
	Trip    time.Duration // round-trip time of a request
	AtOnce  int           // maximum records per read; 0 means no limit

	mu         sync.Mutex
	skew       time.Duration // how far the brokers' clock is ahead of the true time
	topics     map[string]*Topic
	groups     map[string]*Group
	waking     []*Member // members that have called WakeOnRecords
	serial     int
	violations []string
}

// Topic is a topic. The brokers set the timestamps of its records, unless CreateTime is true.
type Topic struct {
	ID         string
	CreateTime bool
	Partitions []*Partition
}

// Partition is a partition of a topic.
type Partition struct {
	Begin   int64
	Records []Record      // the first is at Begin
	Led     chan struct{} // non-nil while the partition has no leader; then closed
}

// End returns the offset after the last record.
func (p *Partition) End() int64 { return p.Begin + int64(len(p.Records)) }

// Record is a Kafka record in the simulation. Written is its Kafka timestamp, which may come from a
// skewed clock. Real is when it was actually written.
type Record struct {
	Offset     int64
	Written    time.Time
	Appended   bool // a broker has set Written
	Key, Value []byte
	Headers    []kafkasync.Header
	Real       time.Time
	By         any  // who wrote it, for tests
	Compacted  bool // it only holds its offset, and no reader gets it
}

func (r *Record) size() int {
	sum := len(r.Key) + len(r.Value)
	for _, h := range r.Headers {
		sum += 8 + len(h.Key) + len(h.Value)
	}
	return sum
}

// New returns a Kafka without topics.
func New() *Kafka {
	return &Kafka{
		Session: 15 * time.Second,
		Refresh: 10 * time.Second,
		topics:  map[string]*Topic{},
		groups:  map[string]*Group{},
	}
}

// CreateTopic creates a topic.
func (k *Kafka) CreateTopic(topic string, partitions int, createTime bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.serial++
	made := &Topic{ID: fmt.Sprintf("id-%d", k.serial), CreateTime: createTime}
	for range partitions {
		made.Partitions = append(made.Partitions, &Partition{})
	}
	k.topics[topic] = made
	k.scheduleRebalance()
}

// SetTopicID replaces the ID of a topic that nobody has read yet.
func (k *Kafka) SetTopicID(topic, id string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.topics[topic].ID = id
}

// AddPartition adds a partition to a topic.
func (k *Kafka) AddPartition(topic string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.topics[topic].Partitions = append(k.topics[topic].Partitions, &Partition{})
	k.scheduleRebalance()
}

// DeleteTopic deletes a topic, and the offsets that groups have committed for it.
func (k *Kafka) DeleteTopic(topic string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	delete(k.topics, topic)
	k.wakeReaders(topic)
	for _, g := range k.groups {
		maps.DeleteFunc(g.committed, func(p rdkafka.PartitionKey, _ rdkafka.Position) bool { return p.Topic == topic })
	}
	k.scheduleRebalance()
}

// scheduleRebalance makes the groups notice a change of the topics after the metadata refresh delay
// (Refresh). k.mu is held.
func (k *Kafka) scheduleRebalance() {
	if len(k.groups) == 0 {
		return
	}

	time.AfterFunc(k.Refresh, func() {
		k.mu.Lock()
		defer k.mu.Unlock()
		for _, g := range k.groups {
			g.balance()
		}
	})
}

// Append writes a record, and returns it as it is stored. It returns false if there is no such
// partition.
func (k *Kafka) Append(topic string, partition int, r Record) (Record, bool) {
	k.mu.Lock()
	defer k.mu.Unlock()

	p := k.partition(topic, partition)
	t := k.topics[topic]
	if p == nil {
		return r, false
	}

	r.Offset = p.End()
	r.Real = time.Now()
	r.Appended = !t.CreateTime
	if r.Appended || r.Written.IsZero() {
		r.Written = r.Real.Add(k.skew)
	}
	r.Written = time.UnixMilli(r.Written.UnixMilli())

	r.Key = slices.Clone(r.Key)
	r.Value = slices.Clone(r.Value)
	r.Headers = slices.Clone(r.Headers)
	for i := range r.Headers {
		r.Headers[i].Value = slices.Clone(r.Headers[i].Value)
	}

	p.Records = append(p.Records, r)
	k.wakeReaders(topic)
	return r, true
}

// partition returns a partition, or nil if there is none. k.mu is held.
func (k *Kafka) partition(topic string, number int) *Partition {
	if t := k.topics[topic]; t != nil && number >= 0 && number < len(t.Partitions) {
		return t.Partitions[number]
	}
	return nil
}

// DeleteRecordsBefore deletes a partition's records before an existing offset, as retention does.
func (k *Kafka) DeleteRecordsBefore(topic string, partition int32, before int64) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if p := k.partition(topic, int(partition)); p != nil && before > p.Begin && before <= p.End() {
		p.Records = slices.Clone(p.Records[before-p.Begin:])
		p.Begin = before
		k.wakeReaders(topic)
	}
}

// Compact removes those of a partition's records before an offset whose key recurs before that
// offset, as the log cleaner does. Tombstones stay.
func (k *Kafka) Compact(topic string, partition int32, before int64) {
	k.mu.Lock()
	defer k.mu.Unlock()

	recurs := map[string]bool{}
	records := k.topics[topic].Partitions[partition].Records
	for i := range slices.Backward(records) {
		if r := &records[i]; r.Offset < before {
			r.Compacted = recurs[string(r.Key)]
			recurs[string(r.Key)] = true
		}
	}
}

// TruncateLog truncates a partition's log, as an unclean leader election does.
func (k *Kafka) TruncateLog(topic string, partition int32, end int64) {
	k.mu.Lock()
	defer k.mu.Unlock()
	p := k.topics[topic].Partitions[partition]
	p.Records = p.Records[:end-p.Begin]
	k.wakeReaders(topic)
}

// RemoveLeader makes a partition leaderless, as when its only replica's broker dies.
func (k *Kafka) RemoveLeader(topic string, partition int32) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.topics[topic].Partitions[partition].Led = make(chan struct{})
}

// RestoreLeader restores a partition's leader.
func (k *Kafka) RestoreLeader(topic string, partition int32) {
	k.mu.Lock()
	defer k.mu.Unlock()
	p := k.topics[topic].Partitions[partition]
	close(p.Led)
	p.Led = nil
	k.wakeReaders(topic)
}

// SetClockSkew sets how far the brokers' clock is ahead of the true time.
func (k *Kafka) SetClockSkew(ahead time.Duration) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.skew = ahead
}

// PartitionRecords returns a copy of a partition's records.
func (k *Kafka) PartitionRecords(topic string, partition int32) []Record {
	k.mu.Lock()
	defer k.mu.Unlock()
	return withoutCompacted(k.topics[topic].Partitions[partition].Records)
}

func withoutCompacted(records []Record) []Record {
	return slices.DeleteFunc(slices.Clone(records), func(r Record) bool { return r.Compacted })
}

// InspectTopics calls do with all topics while the simulation is locked. do must not modify or
// retain them.
func (k *Kafka) InspectTopics(do func(topics map[string]*Topic)) {
	k.mu.Lock()
	defer k.mu.Unlock()
	do(k.topics)
}

// APIViolations returns the members' violations of the Kafka client's API contract.
func (k *Kafka) APIViolations() []string {
	k.mu.Lock()
	defer k.mu.Unlock()
	return slices.Clone(k.violations)
}
