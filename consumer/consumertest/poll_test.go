package consumertest

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/internal/kafka/group/grouptest"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
)

// acceptAll is a handler that succeeds without doing anything.
var acceptAll = consumer.HandlerFunc(func(context.Context, []kafkasync.Message) error { return nil })

// recreateTopic replaces a topic, as if it had been deleted and created again.
func (k *Kafka) recreateTopic(topic string) {
	k.broker.DeleteTopic(topic)
	k.broker.CreateTopic(topic, Partitions, false)
}

// injectError makes Kafka report an error to the consumer.
func (k *Kafka) injectError(err error) {
	k.broker.group().Broadcast(err)
	k.Pass(time.Second)
}

// changes returns messages for partition 1, each about another row.
func changes(n int) []kafkasync.Message {
	all := make([]kafkasync.Message, n)
	for i := range all {
		all[i] = Change("products", "public.products", i)
		all[i].Partition = 1
	}
	return all
}

// kafkasync resends all rows after these losses, so the consumer resumes at the oldest message even
// without OnGap.
func TestConsumer_ResumesAtOldestMessageIfTopicIsRecreatedOrTruncated(t *testing.T) {
	tests := map[string]struct {
		loss   func(k *Kafka) // of more than was handled
		offset int64          // after the messages that are written then
	}{
		"another topic of the same name": {func(k *Kafka) { k.recreateTopic("products") }, 5},
		"another topic while its partitions are taken away": {func(k *Kafka) {
			k.Lose("products", 1)
			k.recreateTopic("products")
			k.Publish(changes(5)...) // more than the old topic had: the offset after its last message is there
			k.Assign("products", 1)
		}, 10},
		"a truncated log": {func(k *Kafka) {
			k.Stop()
			k.broker.TruncateLog("products", 1, 1)
			k.stopped = false
			k.startConsumerOnBroker(k.broker, k.handler)
		}, 6},
	}

	for name, tt := range tests {
		for _, hasOnGap := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s, with OnGap: %t", name, hasOnGap), func(t *testing.T) {
				var logged strings.Builder
				var gaps []consumer.Gap
				cfg := consumer.Config{
					Topics: []string{"products"},
					Start:  consumer.Latest(),
					Logger: slog.New(slog.NewTextHandler(&logged, nil)),
				}
				if hasOnGap {
					cfg.OnGap = func(_ context.Context, g consumer.Gap) error {
						gaps = append(gaps, g)
						return nil
					}
				}

				var got []int64
				h := consumer.HandlerFunc(func(_ context.Context, batch []kafkasync.Message) error {
					for i := range batch {
						got = append(got, batch[i].Offset)
					}
					return nil
				})

				Run(t, cfg, h, func(k *Kafka) {
					k.Publish(changes(3)...)
					k.Pass(time.Second)

					got = nil
					tt.loss(k)
					k.Publish(changes(5)...)
					k.Pass(time.Minute)
					k.WantCommitted("products", 1, tt.offset)
				})

				for offset := range tt.offset {
					if !slices.Contains(got, offset) {
						t.Errorf("got the offsets %d, want all up to %d", got, tt.offset-1)
					}
				}

				reported := slices.ContainsFunc(gaps, func(g consumer.Gap) bool { return g.Partition == 1 })
				if reported != hasOnGap || !strings.Contains(logged.String(), "level=WARN") {
					t.Errorf("got the gaps %+v and the log %q, want a warning, "+
						"and one gap of partition 1 if OnGap is set",
						gaps, logged.String())
				}
			})
		}
	}
}

// sharedBroker is a broker whose group has given partition 1 to another process.
type sharedBroker struct{ *inMemoryBroker }

func (s *sharedBroker) Join(ctx context.Context) (group.Client, []string, error) {
	joined, missing, err := s.inMemoryBroker.Join(ctx)
	s.group().AssignToOtherProcess(rdkafka.KeyOf("products", 1), false)
	return joined, missing, err
}

// The group assigns the new topic's partitions differently from the old topic's.
func TestRecreatedTopic_IsDetectedOnNewlyAssignedPartition(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		gaps, handled := 0, 0
		cfg := consumer.Config{Topics: []string{"products"}, Name: "test", Start: consumer.Latest()}
		cfg.OnGap = func(context.Context, consumer.Gap) error {
			gaps++
			return nil
		}
		h := consumer.HandlerFunc(func(_ context.Context, batch []kafkasync.Message) error {
			handled += len(batch)
			return nil
		})

		// The other process has committed an offset of the old topic.
		k := newKafka(t, cfg)
		metadata := group.FormatMetadata("id-1", Partitions, 0)
		k.broker.group().SetCommitted(rdkafka.Position{Topic: "products", Partition: 1, Offset: 3, Metadata: metadata})
		k.startConsumerOnBroker(&sharedBroker{k.broker}, h)

		k.Pass(time.Minute)

		k.Lose("products", 0)
		k.recreateTopic("products")
		k.Publish(changes(5)...)
		k.Assign("products", 1)
		k.Pass(time.Minute)

		k.WantCommitted("products", 1, 5)
		k.Stop()

		if gaps != 1 || handled != 5 {
			t.Errorf("got %d gaps and %d messages of the new topic, want 1 and 5", gaps, handled)
		}
	})
}

func TestStatus_KeepsErrorUntilKafkaRecovers(t *testing.T) {
	Run(t, consumer.Config{Topics: []string{"products"}}, acceptAll, func(k *Kafka) {
		k.injectError(ck.NewError(ck.ErrAllBrokersDown, "", false))
		if k.Status().Err == nil {
			t.Error("got no error in the status, want the outage")
		}

		k.Pass(time.Minute)
		if err := k.Status().Err; err != nil {
			t.Errorf("got %v, want no error once Kafka answers", err)
		}

		k.injectError(ck.NewError(ck.ErrGroupAuthorizationFailed, "", false))
		k.Pass(time.Minute)
		if k.Status().Err == nil {
			t.Error("got no error in the status, want the authorization failure to remain")
		}
	})
}

// stuckBroker is a broker whose first member gets no records of partition 1, and no error either.
type stuckBroker struct {
	*inMemoryBroker

	members int
}

func (s *stuckBroker) Join(ctx context.Context) (group.Client, []string, error) {
	joined, missing, err := s.inMemoryBroker.Join(ctx)
	s.members++
	if s.members == 1 {
		joined = &stuckMember{joined.(*grouptest.Member)}
	}
	return joined, missing, err
}

type stuckMember struct{ *grouptest.Member }

func (m *stuckMember) Assign(places []rdkafka.Position) ([]group.PartitionReader, error) {
	feeds, err := m.Member.Assign(places)
	m.WithLock(func() {
		if f := m.Feeds[rdkafka.KeyOf("products", 1)]; f != nil {
			f.Stuck = true
		}
	})
	return feeds, err
}

// Seen in librdkafka after a Kafka outage: one partition stalls without an error while all others
// continue.
func TestStalledPartition_MakesConsumerRejoinGroup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k := newKafka(t, consumer.Config{Topics: []string{"products"}, Name: "test"})
		b := &stuckBroker{inMemoryBroker: k.broker}
		k.startConsumerOnBroker(b, acceptAll)

		k.Pass(2 * time.Minute)
		if b.members != 1 {
			t.Errorf("got %d members, want one while there is nothing to read", b.members)
		}

		k.Publish(changes(3)...)
		k.Pass(time.Minute)
		k.WantCommitted("products", 1, 3)
		k.Stop()

		if b.members != 2 {
			t.Errorf("got %d members, want a second one", b.members)
		}
	})
}

// The handler of another partition is running when the membership ends, and ignores its context.
func TestRejoin_WaitsForPreviousHandler(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		calls, running := 0, 0
		k := newKafka(t, consumer.Config{Topics: []string{"products"}, Name: "test"})
		h := consumer.HandlerFunc(func(_ context.Context, batch []kafkasync.Message) error {
			if batch[0].Partition == 1 {
				return nil
			}
			running++
			if running > 1 {
				t.Error("got two concurrent handlers for one partition, want one")
			}
			calls++
			<-time.After(10 * time.Minute)
			running--
			return nil
		})
		k.startConsumerOnBroker(&stuckBroker{inMemoryBroker: k.broker}, h)

		// To partition 0.
		k.Publish(kafkasync.Message{Topic: "products", Table: "public.products", Op: kafkasync.Truncated})
		k.Publish(changes(3)...)
		k.Pass(5 * time.Minute)
		k.WantCommitted("products", 1, 3) // by the second member
		k.WantCommitted("products", 0, 0)

		k.Pass(20 * time.Minute)
		k.WantCommitted("products", 0, 1)
		k.Stop()

		if calls != 2 {
			t.Errorf("got %d calls, want one of each member", calls)
		}
	})
}

// A broker truncates a partition. Before the consumer chooses where to resume, the partition grows
// past its offset again.
func TestLogTruncation_DeliversNewMessagesAtReusedOffsets(t *testing.T) {
	var got []int64
	h := consumer.HandlerFunc(func(_ context.Context, batch []kafkasync.Message) error {
		if batch[0].Partition == 0 {
			<-time.After(20 * time.Second)
			return nil
		}
		for i := range batch {
			got = append(got, batch[i].Offset)
		}
		return nil
	})

	Run(t, consumer.Config{Topics: []string{"products"}}, h, func(k *Kafka) {
		k.Publish(changes(3)...)
		k.Pass(time.Minute)
		k.Publish(changes(2)...)
		k.Pass(time.Minute)
		k.WantCommitted("products", 1, 5)

		got = nil
		// No partition is restarted while a revocation waits for a handler.
		k.Publish(kafkasync.Message{Topic: "products", Table: "public.products", Op: kafkasync.Truncated})
		k.Revoke("products", 0)
		k.broker.TruncateLog("products", 1, 3)
		k.Pass(time.Second)

		k.Publish(changes(4)...)
		k.Pass(time.Minute)
		k.WantCommitted("products", 1, 7)
	})

	if want := []int64{3, 4, 5, 6}; !slices.Equal(got, want) {
		t.Errorf("got the offsets %d, want %d: those from 3 on are new", got, want)
	}
}

// After an outage longer than the session timeout, the brokers mistake this process's late commit
// for another process's.
func TestStaticMember_RejoinsIfFencedAfterSessionExpired(t *testing.T) {
	fenced := ck.NewError(ck.ErrFencedInstanceID, "", true)
	cfg := consumer.Config{Topics: []string{"products"}, Instance: "pod-1"}
	n := 0
	h := consumer.HandlerFunc(func(_ context.Context, batch []kafkasync.Message) error {
		n += len(batch)
		return nil
	})

	Run(t, cfg, h, func(k *Kafka) {
		k.Lose("products", 0)
		k.Lose("products", 1)
		k.injectError(fenced)
		k.Pass(time.Minute)

		k.Publish(changes(3)...)
		k.Pass(time.Second)
		if n != 3 {
			t.Errorf("got %d messages handled after the session had ended, want 3", n)
		}

		k.injectError(fenced)
		if err := k.WantError(); !strings.Contains(err.Error(), "another process has joined the consumer group") {
			t.Errorf("got %v, want an error that names the other process", err)
		}
	})
}

// movedBroker is a broker whose first member keeps using the coordinator's old address.
type movedBroker struct {
	*inMemoryBroker

	members int
}

func (m *movedBroker) Join(ctx context.Context) (group.Client, []string, error) {
	joined, missing, err := m.inMemoryBroker.Join(ctx)
	m.members++
	joined.(*grouptest.Member).Deaf = m.members == 1
	return joined, missing, err
}

func TestConsumer_RejoinsGroupAfterLosingContactWithBrokers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k := newKafka(t, consumer.Config{Topics: []string{"products"}, Name: "test"})
		k.startConsumerOnBroker(&movedBroker{inMemoryBroker: k.broker}, acceptAll)

		k.Publish(changes(3)...)
		k.Pass(time.Minute)
		k.WantCommitted("products", 1, 3)
		k.Stop()
	})
}

func TestStatus_ReportsStuckHandler(t *testing.T) {
	var logged strings.Builder
	cfg := consumer.Config{Topics: []string{"products"}, Logger: slog.New(slog.NewTextHandler(&logged, nil))}
	slow := consumer.HandlerFunc(func(context.Context, []kafkasync.Message) error {
		<-time.After(10 * time.Minute)
		return nil
	})

	Run(t, cfg, slow, func(k *Kafka) {
		k.Publish(changes(1)...)
		for _, step := range []struct {
			pass  time.Duration
			stuck bool
		}{{50 * time.Second, false}, {20 * time.Second, true}, {10 * time.Minute, false}} {
			k.Pass(step.pass)
			if p := k.Status().Partitions; p[0].Stuck || p[1].Stuck != step.stuck {
				t.Errorf("after %s more: got %+v, want Stuck %t for partition 1 alone", step.pass, p, step.stuck)
			}
		}
	})

	if got := strings.Count(logged.String(), "a long-running handler call is blocking its partition"); got != 1 {
		t.Errorf("got the log %q, want one warning", logged.String())
	}
}

// After an authentication failure, librdkafka reports that all brokers are down.
func TestStatus_BrokersDownErrorDoesNotReplaceAuthenticationError(t *testing.T) {
	Run(t, consumer.Config{Topics: []string{"products"}}, acceptAll, func(k *Kafka) {
		k.injectError(ck.NewError(ck.ErrAuthentication, "", false))
		k.injectError(ck.NewError(ck.ErrAllBrokersDown, "", false))
		if err := k.Status().Err; err == nil || !strings.Contains(err.Error(), "rejects the credentials") {
			t.Errorf("got %v, want an authentication error", err)
		}

		k.Pass(time.Minute)
		if err := k.Status().Err; err != nil {
			t.Errorf("got %v, want no error once Kafka answers", err)
		}
	})
}
