package delayer_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

func TestDelayer_SendsOverdueMessagesAfterKafkaOutage(t *testing.T) {
	tier.Set(t, tier.Kafka)
	t.Parallel()
	devtest.InstallComponents(t, devstack.ComponentKafka)
	server, err := devstack.StartKafka(t.Context(), devstack.KafkaConfig{
		// A killed broker can register again only after the controller has expired its previous
		// session.
		Settings: map[string]string{"broker.session.timeout.ms": "3000", "broker.heartbeat.interval.ms": "500"},
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { closed(t, server.Close()) })

	s := newKafkaFixture(t, server.Brokers(), 3, 3*time.Second)
	r := s.run(t, s.locate(t))
	s.publish(t, 0, 10)
	s.awaitDrained(t)

	var outages []outage
	for n, stop := range []func() error{server.Stop, server.Kill} {
		resume := s.watch.stop()
		s.publish(t, 1000*(n+1), 500)
		written := time.Now()
		s.awaitPending(t)
		committed := s.committed(t)

		if err := stop(); err != nil {
			t.Fatal(err)
		}
		resume()
		allDue := time.Now().Add(s.delay + time.Second)

		// When the broker is back, the member's session has expired. The batch that was published
		// when it became due is written but not committed, so it is repeated.
		outages = append(outages, outage{written.Add(s.delay), []int32{0, 1, 2}, committed})
		eventually(t, time.Minute, func() string {
			_, problem := r.Status().Snapshot()
			if problem == nil || !strings.Contains(problem.Error(), "Kafka at "+server.Brokers()+" is unreachable") {
				return fmt.Sprintf("got the problem %q, want an unreachable Kafka", problem)
			}
			return ""
		})

		sleepUntil(t, allDue)
		if err := server.Start(t.Context()); err != nil {
			t.Fatal(err)
		}
		s.awaitDrained(t)
		eventually(t, time.Minute, func() string {
			_, problem := r.Status().Snapshot()
			if problem == nil {
				return ""
			}
			return problem.Error()
		})
	}

	v := judge(s.read(t), s.delay, outages...)
	reportVerdict(t, v)
	if v.instants != 1010 {
		t.Errorf("got %d messages, want 1010", v.instants)
	}

	// A run that is canceled during a Kafka outage does not wait for Kafka. Its uncommitted delay
	// messages are repeated.
	resume := s.watch.stop()
	s.publish(t, 5000, 100)
	s.awaitPending(t)

	if err := server.Kill(); err != nil {
		t.Fatal(err)
	}
	resume()

	began, ended := time.Now(), make(chan struct{})
	go func() {
		defer close(ended)
		r.end()
	}()
	select {
	case <-ended:
		t.Logf("the run ended in %s", time.Since(began).Round(time.Millisecond))
	case <-time.After(time.Minute):
		t.Fatal("got no end of the run in a minute, want it to end without Kafka")
	}

	if problem := logLacks(r.log, "an offset commit failed, so some messages may be processed again"); problem != "" {
		t.Error(problem)
	}
}

// deleteBefore deletes the records of a partition before an offset, as retention does.
func (f *kafkaFixture) deleteBefore(t testing.TB, partition int32, before int64) {
	t.Helper()
	place := ck.TopicPartition{Topic: &f.topic, Partition: partition, Offset: ck.Offset(before)}
	answer := ask(t, func(ctx context.Context) (ck.DeleteRecordsResults, error) {
		return f.admin.DeleteRecords(ctx, []ck.TopicPartition{place})
	})
	if err := answer.DeleteRecordsResults[0].TopicPartition.Error; err != nil {
		t.Fatal(err)
	}
}

// countMissing counts the messages in the topic that have no delay message.
func countMissing(v *verdict) (n int) {
	for _, problem := range v.problems {
		if strings.HasSuffix(problem, "LOST") {
			n++
		}
	}
	return n
}

func TestDelayer_CountsRecordsDeletedWhileStoppedAsLost(t *testing.T) {
	tier.Set(t, tier.Integration)
	t.Parallel()
	s := newKafkaFixture(t, devtest.Kafka(t).Brokers(), 1, time.Second)
	pair := s.locate(t)

	r := s.run(t, pair)
	s.publish(t, 0, 100)
	s.awaitDrained(t)
	r.end()

	committed := s.committed(t)
	s.publish(t, 100, 100)
	s.deleteBefore(t, 0, committed[0]+80)

	r = s.run(t, pair)
	s.awaitDrained(t)

	v := judge(s.read(t), s.delay) // of the records that are left
	reportVerdict(t, v)
	if v.instants != 20 {
		t.Errorf("got %d messages on the topic, want the 20 that were not deleted", v.instants)
	}
	if lost := r.counts(s).Lost; lost != 80 {
		t.Errorf("got %d counted as lost, want 80", lost)
	}
	problem := logLacks(r.log, "records were deleted before their delay messages were sent",
		"delay_messages_lost_at_most=80", s.topic)
	if problem != "" {
		t.Error(problem)
	}
}

// logLacks returns "" if a line of the log contains all of wanted, and an error text otherwise.
func logLacks(log *syncBuffer, wanted ...string) string {
	for line := range strings.Lines(log.String()) {
		all := true
		for _, w := range wanted {
			all = all && strings.Contains(line, w)
		}
		if all {
			return ""
		}
	}
	return fmt.Sprintf("the log has no line with %q:\n%s", wanted, log)
}

func TestDelayer_CountsRecordsDeletedWhileRunningAsLost(t *testing.T) {
	tier.Set(t, tier.Kafka)
	t.Parallel()
	const messages, left = 60_000, 5_000 // many more than are fetched ahead
	s := newKafkaFixture(t, devtest.Kafka(t).Brokers(), 1, time.Second)
	resume := s.watch.stop()
	r := s.run(t, s.locate(t))
	s.awaitAssignment(t, "here")

	s.publish(t, 0, messages)
	s.awaitPending(t)

	s.deleteBefore(t, 0, messages-left)
	resume()
	s.awaitDrained(t)

	all := s.read(t)
	resent := delayMessages(all)
	v := judge(all, s.delay)
	if v.instants != left || countMissing(v) != 0 {
		t.Errorf("got %d messages, %d of them without a delay message, want %d and 0",
			v.instants, countMissing(v), left)
	}

	gone := messages - resent // each is of another row, so none has collapsed
	lost := int(r.counts(s).Lost)
	t.Logf("%d of %d were re-sent, %d were counted as lost", resent, messages, lost)
	if gone <= 0 || gone >= messages-left {
		t.Errorf("got %d delay messages, want those of what had been fetched before, and of what is left", resent)
	}
	if lost < gone || lost > messages-left {
		t.Errorf("got %d counted as lost, want between the %d without a delay message and the %d deleted",
			lost, gone, messages-left)
	}

	problem := logLacks(r.log, "records were deleted", fmt.Sprintf("delay_messages_lost_at_most=%d", lost))
	if problem != "" {
		t.Error(problem)
	}
}

// drop deletes the topic.
func (f *kafkaFixture) drop(t testing.TB) {
	t.Helper()
	f.dropped = f.ends(t)
	answer := ask(t, func(ctx context.Context) ([]ck.TopicResult, error) {
		return f.admin.DeleteTopics(ctx, []string{f.topic})
	})
	if answer[0].Error.Code() != ck.ErrNoError {
		t.Fatal(answer[0].Error)
	}
}

// create recreates the topic as soon as possible. The broker lists the new topic shortly before it
// closes the old one, and loses the records that it accepts in between.
func (f *kafkaFixture) create(t testing.TB) {
	t.Helper()
	eventually(t, time.Minute, func() string {
		answer := ask(t, func(ctx context.Context) ([]ck.TopicResult, error) {
			return f.admin.CreateTopics(ctx, []ck.TopicSpecification{{
				Topic:             f.topic,
				NumPartitions:     f.partitions,
				ReplicationFactor: 1,
				Config:            map[string]string{"message.timestamp.type": "LogAppendTime"},
			}})
		})
		if answer[0].Error.Code() != ck.ErrNoError {
			return answer[0].Error.String()
		}
		return ""
	})

	eventually(t, time.Minute, func() string {
		ends, err := f.endsNow(t.Context())
		if err != nil || len(ends) != len(f.dropped) {
			return fmt.Sprintf("the topic has the ends %v (%v)", ends, err)
		}
		for p, end := range f.dropped {
			if end > 0 && ends[p] >= end {
				return fmt.Sprintf("partition %d ends at %d, as it did before", p, end)
			}
		}
		return ""
	})

	f.reopen(t)
	f.locate(t)
}

func TestKafka_ReadsRecreatedTopicFromStart(t *testing.T) {
	tier.Set(t, tier.Kafka)
	const old, next = 300, 2000
	tests := []struct {
		name    string
		between func(t *testing.T, s *kafkaFixture, r *running) *running // called while the topic does not exist
		minLost uint64                                                   // counted as lost
		maxLost uint64
	}{
		// librdkafka may not notice, and the next offset that it reads may exist in the new topic:
		// the messages that it reads there may be counted as lost with the old ones.
		{"at once", func(_ *testing.T, _ *kafkaFixture, r *running) *running { return r }, old, old + next},
		{"after the group has noticed", func(t *testing.T, s *kafkaFixture, r *running) *running {
			t.Helper()
			eventually(t, time.Minute, func() string {
				if held := s.assignments(t); len(held) > 0 {
					return fmt.Sprintf("the group still has %v", held)
				}
				return ""
			})
			return r
		}, old, old},
		// The brokers have deleted the committed offsets and notes, so the number of lost messages
		// is unknown.
		{"while nobody reads it", func(t *testing.T, _ *kafkaFixture, r *running) *running {
			t.Helper()
			r.end()
			return nil
		}, 0, 0},
	}

	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			s := newKafkaFixture(t, devtest.Kafka(t).Brokers(), 1, 3*time.Second)
			pair := s.locate(t)
			r := s.run(t, pair)
			s.publish(t, 0, 100)
			s.awaitDrained(t)

			resume := s.watch.stop()
			s.publish(t, 100, old)
			s.awaitPending(t)

			s.drop(t)
			left := test.between(t, s, r)
			s.create(t)
			s.publish(t, 1000, next)
			if left == nil {
				left = s.run(t, pair) // with the pair of the old topic, as the cluster still has it
			}

			eventually(t, time.Minute, func() string {
				return logLacks(left.log, "the topic was deleted and created again", s.topic)
			})
			resume()
			s.awaitDrained(t)

			v := judge(s.read(t), s.delay)
			for _, problem := range v.problems {
				t.Error(problem)
			}

			lost := left.counts(s).Lost
			t.Logf("%d messages of the new topic, %d delay messages, %d again; "+
				"%d of the old one counted as lost; late at most %s",
				v.instants, v.delayMessages, v.repeats, lost, v.percentile(100))
			if v.instants != next {
				t.Errorf("got %d messages in the new topic, want %d", v.instants, next)
			}
			if lost < test.minLost || lost > test.maxLost {
				t.Errorf("got %d counted as lost, want %d to %d", lost, test.minLost, test.maxLost)
			}
		})
	}
}

func TestDelayer_SkipsRecordsWrittenBeforeDelayWasEnabled(t *testing.T) {
	tier.Set(t, tier.Integration)
	t.Parallel()
	s := newKafkaFixture(t, devtest.Kafka(t).Brokers(), 2, time.Second)
	s.publish(t, 0, 100) // before the pair exists: these messages get no delay messages

	pair := s.locate(t)
	r := s.run(t, pair)
	s.publish(t, 1000, 50)
	s.awaitDrained(t)
	r.end()
	first := delayMessages(s.read(t))

	eventually(t, time.Minute, func() string { // the member has left
		answer := ask(t, func(ctx context.Context) (ck.DeleteConsumerGroupsResult, error) {
			return s.admin.DeleteConsumerGroups(ctx, []string{s.group()})
		})
		if err := answer.ConsumerGroupResults[0].Error; err.Code() != ck.ErrNoError {
			return err.String()
		}
		return ""
	})

	s.publish(t, 2000, 20)
	r = s.run(t, pair)
	s.awaitDrained(t)

	if total := delayMessages(s.read(t)); first != 50 || total != 50+50+20 {
		t.Errorf("got %d delay messages before and %d in all, want 50, and then these again and 20 more", first, total)
	}
	if lost := r.counts(s).Lost; lost != 0 {
		t.Errorf("got %d counted as lost, want none", lost)
	}
}

func TestKafka_ReadsAddedPartitionsFromStart(t *testing.T) {
	tier.Set(t, tier.Kafka)
	t.Parallel()
	s := newKafkaFixture(t, devtest.Kafka(t).Brokers(), 1, time.Second)
	s.run(t, s.locate(t))
	s.publish(t, 0, 100)
	s.awaitDrained(t)

	answer := ask(t, func(ctx context.Context) ([]ck.TopicResult, error) {
		return s.admin.CreatePartitions(ctx, []ck.PartitionsSpecification{{Topic: s.topic, IncreaseTo: 4}})
	})
	if answer[0].Error.Code() != ck.ErrNoError {
		t.Fatal(answer[0].Error)
	}

	eventually(t, time.Minute, func() string {
		if ends, _, _, err := s.inspect(t); err != nil || len(ends) != 4 {
			return fmt.Sprintf("got the ends %v, error %v, want those of 4 partitions", ends, err)
		}
		return ""
	})

	s.reopen(t) // so that the sink knows the new partitions; the delayer's group does not yet
	s.publish(t, 1000, 300)
	s.awaitDrained(t)

	written, sent := map[int64]time.Time{}, map[int64]int{}
	// The delayer's producer may not know the new partitions yet, so a delay message may be on
	// another partition than its message.
	for _, e := range s.read(t) {
		switch {
		case e.Delay != 0:
			written[e.Seq] = e.at
		case e.at.Before(written[e.Seq].Add(s.delay)) && !written[e.Seq].IsZero():
			t.Errorf("got %s early, want it after its delay", formatEntry(&e))
		default:
			sent[e.Seq]++
		}
	}

	for seq := range written {
		if sent[seq] != 1 {
			t.Errorf("got %d delay messages with seq %d, want 1", sent[seq], seq)
		}
	}
	if len(written) != 400 {
		t.Errorf("got %d messages, want 400", len(written))
	}
}
