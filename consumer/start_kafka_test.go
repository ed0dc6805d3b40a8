package consumer_test

import (
	"context"
	"crypto/rand"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

func TestStartPosition_AppliesToNewConsumerGroup(t *testing.T) {
	tier.Set(t, tier.Integration)
	s := newKafkaFixture(t, 2)
	s.publish(t, 0, 0, 3)
	s.publish(t, 1, 0, 2)
	<-time.After(50 * time.Millisecond) // so that the records get different timestamps
	middle := time.Now()
	<-time.After(50 * time.Millisecond)
	s.publish(t, 0, 3, 2)

	tests := []struct {
		name  string
		start consumer.Start
		first []int64 // of each partition
	}{
		{"earliest", consumer.Earliest(), []int64{0, 0}},
		{"latest", consumer.Latest(), []int64{5, 2}},
		{"a time", consumer.At(middle), []int64{3, 2}},
		{"a time in the future", consumer.At(time.Now().Add(time.Hour)), []int64{5, 2}},
	}

	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			cfg := s.config()
			cfg.Name, cfg.Start = s.topic+"-"+strings.ReplaceAll(tt.name, " ", "-"), tt.start
			view := *s
			view.topic = cfg.Name // the group that view.committed asks for

			var r recorder
			c := run(t, cfg, &r)
			eventually(t, "both partitions are read", func() bool {
				return slices.Equal(view.committedOf(t, s.topic, 2), []int64{5, 2})
			})
			_ = c.end(t)

			for p, first := range tt.first {
				if got, want := r.offsets(int32(p)), upTo([]int64{5, 2}[p])[first:]; !slices.Equal(got, want) {
					t.Errorf("partition %d: got offsets %v, want %v", p, got, want)
				}
			}
		})
	}
}

// The first change of a table creates its topic.
func TestStartAtLatest_SkipsNothingIfTopicIsCreatedAfterConsumerStarts(t *testing.T) {
	tier.Set(t, tier.Integration)
	s := newKafkaFixture(t, 1)
	later := *s
	later.topic += "-later"
	cfg := s.config()
	cfg.Topics, cfg.Start = []string{later.topic}, consumer.Latest()
	cfg.Kafka["topic.metadata.refresh.interval.ms"] = "2000" // when it notices the topic

	var r recorder
	c := run(t, cfg, &r)
	eventually(t, "it waits for the topic", func() bool {
		err := c.Status().Err
		return err != nil && strings.Contains(err.Error(), "does not exist")
	})

	s.create(t, later.topic, 6) // so many more than before that the consumer joins the group once more
	later.connect(t)
	later.publish(t, 0, 0, 3)
	eventually(t, "all of it is handed over", func() bool { return slices.Equal(r.offsets(0), upTo(3)) })
}

func TestStart_ReadsAddedPartitionFromBeginning(t *testing.T) {
	tier.Set(t, tier.Integration)
	s := newKafkaFixture(t, 1)
	s.publish(t, 0, 0, 1)

	cfg := s.config()
	cfg.Start = consumer.Latest()
	cfg.Kafka["topic.metadata.refresh.interval.ms"] = "2000" // when it notices the new partition
	var r recorder
	run(t, cfg, &r)
	eventually(t, "the consumer has started", func() bool { return s.committed(t, 1)[0] == 1 })

	req := kmsg.NewPtrCreatePartitionsRequest()
	req.TimeoutMillis = 10_000
	more := kmsg.NewCreatePartitionsRequestTopic()
	more.Topic, more.Count = s.topic, 2
	req.Topics = append(req.Topics, more)
	if err := kerr.ErrorForCode(request[*kmsg.CreatePartitionsResponse](t, s, req).Topics[0].ErrorCode); err != nil {
		t.Fatal(err)
	}
	s.awaitPartitions(t, s.topic, 2)

	s.connect(t)          // the old producer knows only one partition
	s.publish(t, 1, 0, 4) // most likely before the consumer has found the partition
	eventually(t, "all of it is handed over", func() bool { return slices.Equal(r.offsets(1), upTo(4)) })
	if got := r.offsets(0); len(got) > 0 {
		t.Errorf("got offsets %v of the first partition, want none", got)
	}
}

// deleteBefore deletes the records before an offset.
func (f *kafkaFixture) deleteBefore(t testing.TB, partition int32, offset int64) {
	t.Helper()
	req := kmsg.NewPtrDeleteRecordsRequest()
	req.TimeoutMillis = 10_000
	one := kmsg.NewDeleteRecordsRequestTopic()
	p := kmsg.NewDeleteRecordsRequestTopicPartition()
	one.Topic, p.Partition, p.Offset = f.topic, partition, offset
	one.Partitions = append(one.Partitions, p)
	req.Topics = append(req.Topics, one)
	resp := request[*kmsg.DeleteRecordsResponse](t, f, req)
	if err := kerr.ErrorForCode(resp.Topics[0].Partitions[0].ErrorCode); err != nil {
		t.Fatal(err)
	}
}

// The committed offset is before the oldest record.
func TestRun_ReportsNumberOfLostMessages(t *testing.T) {
	tier.Set(t, tier.Integration)
	s := newKafkaFixture(t, 1)
	s.publish(t, 0, 0, 10)

	var r recorder
	c := run(t, s.config(), &r)
	eventually(t, "all is handed over", func() bool { return s.committed(t, 1)[0] == 10 })
	_ = c.end(t)

	s.publish(t, 0, 10, 30)
	s.deleteBefore(t, 0, 25)

	err := run(t, s.config(), &r).wait(t)
	var fault *kafkasync.Fault
	if !errors.As(err, &fault) || fault.Class != kafkasync.Stop || !strings.Contains(fault.Risk, "15 messages") ||
		!strings.Contains(fault.What, "at offset 10") ||
		!strings.Contains(fault.Fix, "--topic "+s.topic+" --reset-offsets") {
		t.Fatalf("got %v, want an error that says that 15 messages from offset 10 on are lost", err)
	}
	if got := s.committed(t, 1)[0]; got != 10 {
		t.Errorf("got offset %d committed, want 10: nothing was skipped", got)
	}

	// With OnGap, an application can continue.
	var gaps []consumer.Gap
	cfg := s.config()
	cfg.OnGap = func(_ context.Context, g consumer.Gap) error {
		gaps = append(gaps, g)
		return nil
	}

	var later recorder
	c = run(t, cfg, &later)
	eventually(t, "the rest is committed", func() bool { return s.committed(t, 1)[0] == 40 })
	_ = c.end(t)

	if got := later.offsets(0); len(got) != 15 || got[0] != 25 {
		t.Errorf("got offsets %v, want 25 to 39", got)
	}
	if len(gaps) != 1 || gaps[0].From != 10 || gaps[0].To != 25 || gaps[0].Topic != s.topic {
		t.Errorf("got gaps %+v, want the one from 10 to 25", gaps)
	}
}

// Records are deleted while a handler works on the batch before them: the gap is found after the
// handler.
func TestLostMessages_AreDetectedWhileReading(t *testing.T) {
	tier.Set(t, tier.Integration)
	s := newKafkaFixture(t, 1)
	big := s.change(1)
	big.Value = make([]byte, 600<<10)
	_, _ = rand.Read(big.Value) // random, because it would be compressed to nothing otherwise
	for range 10 {              // more than is fetched ahead
		s.put(t, 0, big)
	}

	cfg := s.config()
	cfg.Memory, cfg.BatchSize = 1<<20, 1
	inside, release := make(chan struct{}), make(chan struct{})
	var calls atomic.Int32
	c := run(t, cfg, consumer.HandlerFunc(func(context.Context, []kafkasync.Message) error {
		if calls.Add(1) == 1 {
			close(inside)
			<-release
		}
		return nil
	}))

	<-inside
	s.deleteBefore(t, 0, 10)
	close(release)

	err := c.wait(t)
	if err == nil || !strings.Contains(err.Error(), "deleted by the topic's retention") {
		t.Fatalf("got %v, want an error that says that messages were deleted", err)
	}
	if got := s.committed(t, 1)[0]; got != int64(calls.Load()) {
		t.Errorf("got offset %d committed, want %d", got, calls.Load())
	}
}

func TestRecreatedTopic_DetectedAtStart(t *testing.T) {
	tier.Set(t, tier.Integration)
	s := newKafkaFixture(t, 1)
	s.publish(t, 0, 0, 3)
	c := run(t, s.config(), &recorder{})
	eventually(t, "all is handed over", func() bool { return s.committed(t, 1)[0] == 3 })
	_ = c.end(t)
	note := s.committedMetadata(t)

	s.deleteTopic(t)
	s.create(t, s.topic, 1)
	s.connect(t)
	s.publish(t, 0, 0, 5)

	// The brokers delete a topic's committed offsets with the topic. Offsets that a tool had saved
	// and restores belong to the old topic.
	s.commit(t, 3, note)
	refusing := s.config()
	refusing.OnGap = func(_ context.Context, g consumer.Gap) error { return errors.New(g.Cause) }
	if err := run(t, refusing, &recorder{}).wait(t); err == nil ||
		!strings.Contains(err.Error(), "deleted and created again") {
		t.Fatalf("got %v, want the cause that OnGap received", err)
	}

	var r recorder
	run(t, s.config(), &r)
	eventually(t, "all of the new topic is handed over", func() bool { return slices.Equal(r.offsets(0), upTo(5)) })
}

// The topic is deleted and recreated under a running consumer.
func TestRecreatedTopic_DetectedWhileReading(t *testing.T) {
	tier.Set(t, tier.Integration)
	tests := map[string]func(t *testing.T, c *running){
		"at once": func(*testing.T, *running) {},
		"once the consumer knows that it is gone": func(t *testing.T, c *running) {
			eventually(t, "the partition is taken away", func() bool { return len(assignedPartitions(c)) == 0 })
		},
	}
	for name, meanwhile := range tests {
		t.Run(name, func(t *testing.T) {
			s := newKafkaFixture(t, 1)
			cfg := s.config()
			cfg.Start = consumer.Latest()
			cfg.Kafka["topic.metadata.refresh.interval.ms"] = "1000"
			var r recorder
			c := run(t, cfg, &r, func(c *consumer.Consumer) { c.SetPollInterval(time.Second) })
			eventually(t, "the consumer has started", func() bool { return s.committed(t, 1)[0] == 0 })
			s.publish(t, 0, 0, 3)
			eventually(t, "all is handed over", func() bool { return s.committed(t, 1)[0] == 3 })

			s.deleteTopic(t)
			meanwhile(t, c)
			s.create(t, s.topic, 1)
			s.connect(t)
			s.publish(t, 0, 0, 5)
			eventually(t, "all of the new topic is handed over", func() bool {
				got := r.offsets(0) // it may have read on in the middle of the new topic first
				return len(got) >= 8 && slices.Equal(got[len(got)-5:], upTo(5)) && s.committed(t, 1)[0] == 5
			})
		})
	}
}

// deleteTopic deletes the topic, which has one partition.
func (f *kafkaFixture) deleteTopic(t testing.TB) {
	t.Helper()
	del := kmsg.NewPtrDeleteTopicsRequest()
	del.TimeoutMillis = 10_000
	del.TopicNames = []string{f.topic}
	one := kmsg.NewDeleteTopicsRequestTopic()
	one.Topic = &f.topic
	del.Topics = append(del.Topics, one)
	request[*kmsg.DeleteTopicsResponse](t, f, del)
	eventually(t, "the topic is gone", func() bool {
		return f.lookUp(t, f.topic).ErrorCode == kerr.UnknownTopicOrPartition.Code && f.committed(t, 1)[0] < 0
	})
}

// committedMetadata returns the metadata committed with the offset of partition 0.
func (f *kafkaFixture) committedMetadata(t testing.TB) string {
	t.Helper()
	req := kmsg.NewPtrOffsetFetchRequest()
	req.Group = f.topic
	group := kmsg.NewOffsetFetchRequestGroup()
	group.Group = f.topic
	req.Groups = append(req.Groups, group)
	resp := request[*kmsg.OffsetFetchResponse](t, f, req)
	return *resp.Groups[0].Topics[0].Partitions[0].Metadata
}

// commit stores an offset of partition 0 as another tool does.
func (f *kafkaFixture) commit(t testing.TB, offset int64, note string) {
	t.Helper()
	req := kmsg.NewPtrOffsetCommitRequest()
	req.Group, req.Generation = f.topic, -1
	one := kmsg.NewOffsetCommitRequestTopic()
	p := kmsg.NewOffsetCommitRequestTopicPartition()
	one.Topic, one.TopicID, p.Partition, p.Offset, p.Metadata = f.topic, f.lookUp(t, f.topic).TopicID, 0, offset, &note
	one.Partitions = append(one.Partitions, p)
	req.Topics = append(req.Topics, one)
	resp := request[*kmsg.OffsetCommitResponse](t, f, req)
	if err := kerr.ErrorForCode(resp.Topics[0].Partitions[0].ErrorCode); err != nil {
		t.Fatal(err)
	}
}
