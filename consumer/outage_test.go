package consumer_test

import (
	"context"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

func TestOutage_ConsumerResumes(t *testing.T) {
	tier.Set(t, tier.Kafka)
	t.Parallel()
	devtest.InstallComponents(t, devstack.ComponentKafka)
	k, err := devstack.StartKafka(t.Context(), devstack.KafkaConfig{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = k.Close() })

	s := newKafkaFixtureOn(t, k.Brokers(), 2)
	s.publish(t, 0, 0, 5)

	inside, release := make(chan struct{}), make(chan struct{})
	var r recorder
	first := true
	cfg := s.shortSessionConfig()
	c := run(t, cfg, consumer.HandlerFunc(func(ctx context.Context, batch []kafkasync.Message) error {
		if first { // only one partition has messages
			first = false
			close(inside)
			<-release
		}
		return r.Handle(ctx, batch)
	}))
	<-inside

	if err := k.Kill(); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the status shows the outage", func() bool {
		err := c.Status().Err
		return err != nil && strings.Contains(err.Error(), "unreachable")
	})

	close(release)
	eventually(t, "the handler has ended meanwhile", func() bool { return len(r.all()) == 5 })
	// Longer than the session timeout: the group has removed the member when it reconnects.
	<-time.After(7 * time.Second)

	if err := k.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	s.connect(t)
	s.publish(t, 1, 0, 5)
	s.publish(t, 0, 5, 5)

	eventually(t, "all is done and committed", func() bool {
		got := s.committed(t, 2)
		return got[0] == 10 && got[1] == 5
	})
	eventually(t, "the status has no error", func() bool { return c.Status().Err == nil })
	select {
	case <-c.done:
		t.Errorf("got %v from Run, want it to keep running", c.err)
	default:
	}
}

// Commits are in flight when Kafka stops, and the sessions expire before it restarts. Without
// rdkafka.Consumer.forceConnect, one of twenty members sometimes never rejoins; four restarts in a
// row reproduce that.
func TestOutage_EveryMemberRejoins(t *testing.T) {
	tier.Set(t, tier.Kafka)
	t.Parallel()
	devtest.InstallComponents(t, devstack.ComponentKafka)
	k, err := devstack.StartKafka(t.Context(), devstack.KafkaConfig{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = k.Close() })

	s := newKafkaFixtureOn(t, k.Brokers(), 6)
	var all []*running
	for group := range 10 {
		for range 2 {
			cfg := s.shortSessionConfig()
			cfg.Name += strconv.Itoa(group)
			all = append(all, run(t, cfg, consumer.HandlerFunc(func(context.Context, []kafkasync.Message) error {
				<-time.After(20 * time.Millisecond)
				return nil
			})))
		}
	}
	shared := func() bool {
		return !slices.ContainsFunc(all, func(c *running) bool { return len(assignedPartitions(c)) != 3 })
	}
	eventually(t, "all have three partitions each", shared)

	for p := range int32(6) {
		for range 20 {
			s.publish(t, p, 0, 20)
		}
	}

	if err := k.Stop(); err != nil {
		t.Fatal(err)
	}
	<-time.After(2 * time.Second)
	if err := k.Start(t.Context()); err != nil {
		t.Fatal(err)
	}

	eventually(t, "all have three partitions each again", shared)
}
