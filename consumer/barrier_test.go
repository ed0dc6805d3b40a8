package consumer_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
)

func TestBarrier_BlocksUntilConsumerHasCommittedEveryPartitionToItsEnd(t *testing.T) {
	tier.Set(t, tier.Integration)
	s := newKafkaFixture(t, 3) // of which one stays empty
	s.publish(t, 0, 0, 100)
	s.publish(t, 1, 0, 10)
	soon := func() error {
		ctx, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond)
		defer cancel()
		return consumer.Barrier(ctx, s.config())
	}

	if err := soon(); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("before the consumer's first run: got %v, want a timeout", err)
	}

	open := make(chan struct{})
	run(t, s.config(), consumer.HandlerFunc(func(_ context.Context, batch []kafkasync.Message) error {
		if batch[0].Partition == 1 {
			<-open
		}
		return nil
	}))
	eventually(t, "one partition is done", func() bool { return s.committed(t, 3)[0] == 100 })
	eventually(t, "partition 1 is named as behind", func() bool {
		err := soon()
		if err == nil || strings.Contains(err.Error(), "partition 0") {
			t.Fatalf("got %v, want an error that names only partition 1", err)
		}
		return strings.Contains(err.Error(), "offset 10 of partition 1")
	})

	passed := make(chan error, 1)
	go func() { passed <- consumer.Barrier(t.Context(), s.config()) }()
	close(open)
	select {
	case err := <-passed:
		if err != nil {
			t.Error(err)
		}
		if got := s.committed(t, 3)[1]; got != 10 {
			t.Errorf("got offset %d committed when Barrier returned, want 10", got)
		}
	case <-time.After(waitTimeout):
		t.Error("got a blocked Barrier, want it to return")
	}

	cfg := s.config()
	cfg.Topics = []string{"nobody-has-made-this"}
	if err := consumer.Barrier(t.Context(), cfg); err == nil || !strings.Contains(err.Error(), "nobody-has-made-this") {
		t.Errorf("missing topic: got %v, want an error that names it", err)
	}
}

// A barrier waits only for the named consumer, and only for the messages that were in the topic
// when it was called.
func TestBarrier_IgnoresOtherConsumerGroupsAndMessagesPublishedLater(t *testing.T) {
	tier.Set(t, tier.Integration)
	s := newKafkaFixture(t, 1)
	s.publish(t, 0, 0, 10)

	var other recorder
	cfg := s.config()
	cfg.Name += "-other"
	run(t, cfg, &other)
	if err := consumer.Barrier(t.Context(), cfg); err != nil {
		t.Errorf("consumer that has caught up: got %v, want nil", err)
	}

	ctx, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond)
	defer cancel()
	if err := consumer.Barrier(ctx, s.config()); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("consumer that has not started: got %v, want a timeout", err)
	}

	// Each message publishes the next one, so the consumer never reaches the end of the topic.
	id := 10
	endless := run(t, s.config(), consumer.HandlerFunc(func(context.Context, []kafkasync.Message) error {
		s.publish(t, 0, id, 1)
		id++
		return nil
	}))
	defer func() { _ = endless.end(t) }() // must end before the test's context, with which it publishes

	ctx, cancel = context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	if err := consumer.Barrier(ctx, s.config()); err != nil {
		t.Error(err)
	}
}

// The barrier keeps waiting when a process handles some of the messages and exits.
func TestBarrier_BlocksUntilMessagesAreHandledEvenIfConsumerRestarts(t *testing.T) {
	tier.Set(t, tier.Integration)
	s := newKafkaFixture(t, 1)
	s.publish(t, 0, 0, 10)
	cfg := s.config()
	cfg.Drain = time.Millisecond
	inside, release := make(chan struct{}), make(chan struct{})
	defer close(release)
	first := run(t, cfg, consumer.HandlerFunc(func(context.Context, []kafkasync.Message) error {
		close(inside)
		<-release
		return nil
	}))
	<-inside

	passed := make(chan error, 1)
	go func() { passed <- consumer.Barrier(t.Context(), s.config()) }()
	if err := first.end(t); !errors.Is(err, consumer.ErrDrain) {
		t.Errorf("got %v, want ErrDrain", err)
	}

	var second recorder
	goOn := make(chan struct{})
	run(t, s.config(), consumer.HandlerFunc(func(ctx context.Context, batch []kafkasync.Message) error {
		<-goOn
		return second.Handle(ctx, batch)
	}))
	eventually(t, "the second process has the partition", func() bool { return s.groupState(t) == "Stable" })
	select {
	case err := <-passed:
		t.Fatalf("got %v from Barrier, want it to block until the messages are handled", err)
	default:
	}

	close(goOn)
	select {
	case err := <-passed:
		if got := len(second.all()); err != nil || got != 10 {
			t.Errorf("got %v with %d messages handled, want nil with 10", err, got)
		}
	case <-time.After(waitTimeout):
		t.Error("got a blocked Barrier, want it to return")
	}
}

func TestReset_OutlastsSlowCommit(t *testing.T) {
	tier.Set(t, tier.Integration)
	t.Parallel()
	s, cluster := newKfakeFixture(t, 1)
	s.publish(t, 0, 0, 3)

	cluster.ControlKey(kmsg.OffsetCommit.Int16(), func(kmsg.Request) (kmsg.Response, error, bool) {
		cluster.DropControl()
		cluster.SleepControl(func() { <-time.After(rdkafka.BlockingCallTimeout + 500*time.Millisecond) })
		return nil, nil, false
	})

	if _, err := consumer.Reset(t.Context(), s.config(), consumer.Latest()); err != nil {
		t.Fatalf("got %v, want nil", err)
	}
	if got := s.committed(t, 1)[0]; got != 3 {
		t.Errorf("got the offset %d, want 3", got)
	}
}

func TestOffsets_CanBeReadAndReset(t *testing.T) {
	tier.Set(t, tier.Integration)
	t.Run("own clients", func(t *testing.T) { testLagAndReset(t, nil) })
	t.Run("pool", func(t *testing.T) { testLagAndReset(t, group.NewPool()) })
}

func testLagAndReset(t *testing.T, pool *group.Pool) {
	s := newKafkaFixture(t, 2)
	s.publish(t, 0, 0, 10)
	lag := func() (behind int64, begun bool) {
		t.Helper()
		all, err := consumer.Lag(t.Context(), s.config().WithPool(pool))
		if err != nil || len(all) != 2 || all[0].Partition != 0 || all[0].Topic != s.topic {
			t.Fatalf("got %+v (%v), want both partitions", all, err)
		}
		return all[0].Behind() + all[1].Behind(), all[0].Done >= 0
	}

	if behind, begun := lag(); behind != 10 || begun {
		t.Errorf("before it began: got %d behind, begun %t, want 10, false", behind, begun)
	}

	var first recorder
	c := run(t, s.config().WithPool(pool), &first)
	eventually(t, "all is done", func() bool { return s.committed(t, 2)[0] == 10 })
	if behind, begun := lag(); behind != 0 || !begun {
		t.Errorf("afterwards: got %d behind, begun %t, want 0, true", behind, begun)
	}

	if _, err := consumer.Reset(t.Context(), s.config().WithPool(pool), consumer.Earliest()); err == nil ||
		!strings.Contains(err.Error(), "stop all of the consumer's processes") {
		t.Errorf("while the consumer runs: got %v, want an error that says to stop it", err)
	}
	_ = c.end(t)

	after, err := consumer.Reset(t.Context(), s.config().WithPool(pool), consumer.Earliest())
	if err != nil || len(after) != 2 || after[0].Behind() != 10 {
		t.Fatalf("got %+v (%v), want 10 behind", after, err)
	}

	var second recorder
	c = run(t, s.config().WithPool(pool), &second)
	eventually(t, "all is handed over again", func() bool { return len(second.all()) == 10 })
	_ = c.end(t)

	<-time.After(2 * time.Millisecond) // the records' timestamps are in milliseconds
	now := time.Now()
	s.publish(t, 0, 50, 3)
	if after, err = consumer.Reset(t.Context(), s.config().WithPool(pool), consumer.At(now)); err != nil ||
		after[0].Done != 10 {
		t.Errorf("at a time: got %+v (%v), want offset 10", after, err)
	}

	if after, err = consumer.Reset(t.Context(), s.config().WithPool(pool), consumer.Latest()); err != nil ||
		after[0].Done != 13 || after[0].Behind() != 0 {
		t.Errorf("latest: got %+v (%v), want offset 13", after, err)
	}

	s.publish(t, 0, 60, 1)
	var third recorder
	run(t, s.config().WithPool(pool), &third)
	eventually(t, "what is new is handed over", func() bool { return len(third.all()) > 0 })
	if got := third.all(); len(got) != 1 || string(got[0].Key) != "60" {
		t.Errorf("got %+v, want row 60 alone", got)
	}
}
