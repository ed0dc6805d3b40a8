package consumer_test

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/kafka/group"
)

// anotherTopic returns a fixture for a new topic of the same cluster.
func (f *kafkaFixture) anotherTopic(t *testing.T, suffix any) *kafkaFixture {
	t.Helper()
	other := &kafkaFixture{brokers: f.brokers, client: f.client, topic: fmt.Sprint(f.topic, "-", suffix)}
	other.create(t, other.topic, 1)
	return other
}

func awaitOffsets(t *testing.T, r *recorder, want []int64) {
	t.Helper()
	eventually(t, fmt.Sprint("the offsets ", want), func() bool { return len(r.offsets(0)) >= len(want) })
	if got := r.offsets(0); !slices.Equal(got, want) {
		t.Errorf("got the offsets %v, want %v", got, want)
	}
}

func TestStandalone_SharesConnectionsAndJoinsNoGroup(t *testing.T) {
	t.Parallel()
	const consumers = 30
	s, cluster := newKfakeFixture(t, 1)
	var requests [kmsg.MaxKey + 1]atomic.Int32
	count := func(r kmsg.Request) bool {
		requests[r.Key()].Add(1)
		return false
	}
	keys := []kmsg.Key{kmsg.ApiVersions, kmsg.JoinGroup}
	cluster.Fault(kfake.Fault{Keys: keys, Observe: true, Count: -1, When: count})

	pool := group.NewPool().Standalone()
	var handled [consumers]recorder
	for i := range handled {
		topic := s.anotherTopic(t, i)
		run(t, topic.config().WithPool(pool), &handled[i])
		topic.publish(t, 0, 0, i+1)
	}

	for i := range handled {
		awaitOffsets(t, &handled[i], upTo(int64(i+1)))
	}

	connections, joins := requests[kmsg.ApiVersions].Load(), requests[kmsg.JoinGroup].Load()
	if connections >= consumers || joins > 0 {
		t.Errorf("got %d connections and %d joins, want fewer than %d and none", connections, joins, consumers)
	}
}

func TestStandalone_GroupsOnOneTopicResumeAtTheirOwnOffsets(t *testing.T) {
	t.Parallel()
	s, _ := newKfakeFixture(t, 1)
	steady := s.config().WithPool(group.NewPool().Standalone())
	other := steady
	other.Name += "-restarted"

	var all, before, restarted recorder
	run(t, steady, &all)
	first := run(t, other, &before)

	s.publish(t, 0, 0, 3)
	awaitOffsets(t, &before, upTo(3))

	_ = first.end(t)
	s.publish(t, 0, 3, 2)
	awaitOffsets(t, &all, upTo(5))

	run(t, other, &restarted)
	awaitOffsets(t, &restarted, []int64{3, 4})
}

func TestSharedKafkaClient_BlockedHandlerDoesNotStallOtherConsumers(t *testing.T) {
	t.Parallel()
	const backlog = 20000 // more than a partition prefetches
	s, _ := newKfakeFixture(t, 1)
	pool, other := group.NewPool().Standalone(), s.anotherTopic(t, "other")
	s.publish(t, 0, 0, backlog)

	blocked := s.config().WithPool(pool)
	blocked.Memory = 1 << 20
	called, release := make(chan struct{}, backlog), make(chan struct{})
	var late, prompt recorder
	run(t, blocked, consumer.HandlerFunc(func(ctx context.Context, batch []kafkasync.Message) error {
		called <- struct{}{}
		select {
		case <-release:
		case <-t.Context().Done():
		}
		return late.Handle(ctx, batch)
	}))
	<-called

	run(t, other.config().WithPool(pool), &prompt)
	other.publish(t, 0, 0, 3)
	awaitOffsets(t, &prompt, upTo(3))

	close(release)
	awaitOffsets(t, &late, upTo(backlog))
}

func TestStandalone_ReadsTopicCreatedLater(t *testing.T) {
	t.Parallel()
	s, cluster := newKfakeFixture(t, 1)
	cfg := s.config().WithPool(group.NewPool().Standalone())
	cfg.Topics = append(cfg.Topics, s.topic+"-later")

	var handled recorder
	run(t, cfg, &handled, func(c *consumer.Consumer) { c.SetPollInterval(100 * time.Millisecond) })
	s.publish(t, 0, 0, 1)
	awaitOffsets(t, &handled, upTo(1))

	s.anotherTopic(t, "later").publish(t, 0, 0, 2)
	awaitOffsets(t, &handled, []int64{0, 0, 1})
	eventually(t, "a commit for both topics", func() bool { return len(cluster.GroupInfo(cfg.Name).Commits) == 2 })
}

func TestStandalone_StopDoesNotRecreateDeletedGroup(t *testing.T) {
	t.Parallel()
	s, cluster := newKfakeFixture(t, 1)
	pool := group.NewPool().Standalone()
	cfg := s.config().WithPool(pool)

	r := run(t, cfg, &recorder{})
	s.publish(t, 0, 0, 3)
	eventually(t, "the commit", func() bool { return s.committed(t, 1)[0] == 3 })

	if err := pool.Admin(cfg.Brokers, cfg.Name, group.Settings{}).DeleteGroup(t.Context()); err != nil {
		t.Fatal(err)
	}
	_ = r.end(t)
	if cluster.GroupInfo(cfg.Name) != nil {
		t.Error("got the group again, want it deleted")
	}
}

func TestStandalone_RestoresExpiredOffsetsWhileIdle(t *testing.T) {
	t.Parallel()
	s, _ := newKfakeFixture(t, 1)
	pool := group.NewPool().Standalone()
	cfg := s.config().WithPool(pool)
	run(t, cfg, &recorder{}, func(c *consumer.Consumer) { c.SetPollInterval(50 * time.Millisecond) })
	s.publish(t, 0, 0, 3)
	eventually(t, "the commit", func() bool { return s.committed(t, 1)[0] == 3 })

	if err := pool.Admin(cfg.Brokers, cfg.Name, group.Settings{}).DeleteGroup(t.Context()); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the repeated commit", func() bool {
		lags, err := consumer.Lag(t.Context(), cfg)
		return err == nil && lags[0].Done == 3
	})
}

// The member stands for a killed process, whose session has not expired yet.
func TestStandalone_ConsumesWhileDeadMemberIsStillInGroup(t *testing.T) {
	tier.Set(t, tier.Integration)
	t.Parallel()
	s := newKafkaFixture(t, 1)

	stuckCfg, called := s.config(), make(chan struct{}, 1)
	stuckCfg.Drain = time.Millisecond
	stuck := run(t, stuckCfg, consumer.HandlerFunc(func(ctx context.Context, _ []kafkasync.Message) error {
		called <- struct{}{}
		<-ctx.Done()
		return context.Cause(ctx)
	}))
	s.publish(t, 0, 0, 3)
	<-called

	var handled recorder
	run(t, s.config().WithPool(group.NewPool().Standalone()), &handled)
	awaitOffsets(t, &handled, upTo(3))

	_ = stuck.end(t)
	eventually(t, "the commit", func() bool { return s.committed(t, 1)[0] == 3 })
}
