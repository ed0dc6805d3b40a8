package consumer_test

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

func TestRun_DeliversEveryMessageAndResumesAfterRestart(t *testing.T) {
	tier.Set(t, tier.Smoke)
	s := newKafkaFixture(t, 2)
	s.publish(t, 0, 0, 2500)
	s.publish(t, 1, 0, 10)
	want := s.change(1)
	want.Op = kafkasync.Created
	want.Delay = 5 * time.Minute
	want.Extra = []kafkasync.Header{{Key: "trace", Value: []byte("x")}}
	s.put(t, 1, want)

	var r recorder
	c := run(t, s.config(), &r)
	eventually(t, "all is handed over", func() bool { return len(r.all()) == 2500+10 })
	if err := c.end(t); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want the context's error", err)
	}
	if got := r.offsets(0); !slices.Equal(got, upTo(2500)) {
		t.Errorf("partition 0: got %d offsets, want 0 to 2499 in order", len(got))
	}

	// Row 1 of partition 1 had two messages in one batch: only the newer one stays.
	want.Partition, want.Offset = 1, 10
	all := r.all()
	at := slices.IndexFunc(all, func(m kafkasync.Message) bool { return m.Partition == 1 && m.Offset == 10 })
	if at < 0 || all[at].Seq != want.Seq || all[at].Op != want.Op || all[at].Delay != want.Delay ||
		all[at].Committed != want.Committed ||
		string(all[at].Key) != "1" || len(all[at].Extra) != 1 || all[at].Pos != want.Pos {
		t.Errorf("got %+v, want %+v", all, want)
	}
	if slices.Contains(r.offsets(1), 1) {
		t.Error("got both messages of row 1, want only the newer one")
	}

	if got := s.committed(t, 2); !slices.Equal(got, []int64{2500, 11}) {
		t.Errorf("got %v committed, want all", got)
	}

	s.publish(t, 0, 0, 3)
	var second recorder
	run(t, s.config(), &second)
	eventually(t, "what is new is handed over", func() bool { return len(second.all()) >= 3 })
	if got := second.offsets(0); len(second.all()) != 3 || !slices.Equal(got, []int64{2500, 2501, 2502}) {
		t.Errorf("got %v, want only what is new", second.all())
	}
}

func TestRun_FailingBatchBlocksOnlyItsPartition(t *testing.T) {
	tier.Set(t, tier.Integration)
	s := newKafkaFixture(t, 2)
	s.publish(t, 0, 0, 5)

	var failing atomic.Bool
	failing.Store(true)
	var tries atomic.Int32
	var r recorder
	broken := errors.New("the index is read-only")

	c := run(t, s.config(), consumer.HandlerFunc(func(ctx context.Context, batch []kafkasync.Message) error {
		if batch[0].Partition == 0 && failing.Load() {
			tries.Add(1)
			if len(batch) != 5 || batch[0].Offset != 0 {
				t.Errorf("got %d messages from offset %d on, want the same 5 again", len(batch), batch[0].Offset)
			}
			return broken
		}
		return r.Handle(ctx, batch)
	}))
	eventually(t, "the batch is retried", func() bool { return tries.Load() >= 3 })

	s.publish(t, 1, 0, 100)
	eventually(t, "the other partition continues", func() bool {
		return len(r.offsets(1)) == 100 && s.committed(t, 2)[1] == 100
	})
	eventually(t, "the status shows the failure", func() bool {
		p := c.Status().Partitions
		return len(p) == 2 && errors.Is(p[0].Failing, broken) && p[0].Attempts >= 3 && p[1].Failing == nil &&
			p[1].Done == 100
	})

	if got := s.committed(t, 2)[0]; got > 0 {
		t.Errorf("got offset %d committed, want no commit of the failed batch", got)
	}

	failing.Store(false)
	eventually(t, "the failed batch is committed", func() bool { return s.committed(t, 2)[0] == 5 })
	if got := r.offsets(0); !slices.Equal(got, upTo(5)) {
		t.Errorf("got %v, want each once more", got)
	}
	if p := c.Status().Partitions[0]; p.Failing != nil || p.Attempts != 0 {
		t.Errorf("got %+v, want no failure any more", p)
	}
}

// The handler takes longer than the session timeout.
func TestRun_SlowHandlerDoesNotBlockHeartbeats(t *testing.T) {
	tier.Set(t, tier.Kafka)
	t.Parallel()
	const session = 15 * time.Second // longer than a stall of a busy machine
	s := newKafkaFixture(t, 2)
	cfg := s.config()
	cfg.Kafka["session.timeout.ms"] = strconv.FormatInt(session.Milliseconds(), 10)
	s.publish(t, 0, 0, 1)

	var r recorder
	began := time.Now()
	var calls atomic.Int32
	run(t, cfg, consumer.HandlerFunc(func(ctx context.Context, batch []kafkasync.Message) error {
		if batch[0].Partition == 0 && batch[0].Offset == 0 {
			calls.Add(1)
			select {
			case <-time.After(session + 3*time.Second):
			case <-ctx.Done():
				t.Errorf("got a canceled handler after %s (%v), want it to keep its partition",
					time.Since(began), context.Cause(ctx))
			}
		}
		return r.Handle(ctx, batch)
	}))

	for n := 1; time.Since(began) < session+2*time.Second; n++ {
		s.publish(t, 1, 0, 1)
		eventually(t, "the other partition continues", func() bool { return len(r.offsets(1)) == n })
	}

	eventually(t, "the slow batch is committed", func() bool { return s.committed(t, 2)[0] == 1 })
	if calls.Load() != 1 {
		t.Errorf("got %d calls for the slow batch, want 1", calls.Load())
	}
}

func TestRevoke_WaitsForRunningHandler(t *testing.T) {
	tier.Set(t, tier.Integration)
	s := newKafkaFixture(t, 2)
	s.publish(t, 0, 0, 1)
	s.publish(t, 1, 0, 1)

	var first, second recorder
	inside, release := make(chan struct{}, 2), make(chan struct{})
	owner := run(t, s.config(), consumer.HandlerFunc(func(ctx context.Context, batch []kafkasync.Message) error {
		inside <- struct{}{}
		select {
		case <-release:
		case <-ctx.Done():
			t.Errorf("got a canceled handler (%v), want it to finish", context.Cause(ctx))
		}
		return first.Handle(ctx, batch)
	}))
	<-inside
	<-inside

	joined := run(t, s.config(), &second)
	// When the second consumer joins, the group moves a partition to it. The group's state does not
	// show that: a cooperative group is Stable again before the partition is revoked.
	eventually(t, "the first member has its revocation", func() bool {
		return strings.Contains(owner.log.String(), "a rebalance is slow")
	})
	if len(second.all()) > 0 {
		t.Errorf("got %v, want nothing before the first member has finished", second.all())
	}

	close(release)
	eventually(t, "the second one has a partition", func() bool { return len(joined.Status().Partitions) == 1 })

	s.publish(t, 0, 1, 1)
	s.publish(t, 1, 1, 1)
	eventually(t, "each member has committed its partition", func() bool {
		return slices.Equal(s.committed(t, 2), []int64{2, 2}) && len(second.all()) > 0
	})

	if n := len(first.all()) + len(second.all()); n != 4 {
		t.Errorf("got %d messages handed over, want each of 4 once: %v and %v", n, first.all(), second.all())
	}
}

func (f *kafkaFixture) describe(t testing.TB) kmsg.DescribeGroupsResponseGroup {
	t.Helper()
	req := kmsg.NewPtrDescribeGroupsRequest()
	req.Groups = []string{f.topic}
	return request[*kmsg.DescribeGroupsResponse](t, f, req).Groups[0]
}

func (f *kafkaFixture) groupState(t testing.TB) string { return f.describe(t).State }

// expelMembers removes all members from the group, as if their sessions had ended.
func (f *kafkaFixture) expelMembers(t testing.TB) {
	t.Helper()
	req := kmsg.NewPtrLeaveGroupRequest()
	req.Group = f.topic
	for _, m := range f.describe(t).Members {
		one := kmsg.NewLeaveGroupRequestMember()
		one.MemberID, one.InstanceID = m.MemberID, m.InstanceID
		req.Members = append(req.Members, one)
	}
	request[*kmsg.LeaveGroupResponse](t, f, req)
}

// The partition is lost to another member while its batch is being handled.
func TestLostPartition_CancelsHandlerAndIsNotCommitted(t *testing.T) {
	tier.Set(t, tier.Integration)
	s := newKafkaFixture(t, 1)
	s.publish(t, 0, 0, 3)

	inside := make(chan context.Context, 1)
	var calls, written atomic.Int32
	run(t, s.config(), consumer.HandlerFunc(func(ctx context.Context, _ []kafkasync.Message) error {
		if calls.Add(1) == 1 {
			inside <- ctx
			<-ctx.Done() // a real handler would roll its transaction back here
			return context.Cause(ctx)
		}
		written.Add(1)
		return nil
	}))
	ctx := <-inside

	s.expelMembers(t)
	eventually(t, "the handler is canceled", func() bool { return errors.Is(context.Cause(ctx), consumer.ErrRevoked) })
	eventually(t, "the new owner commits the batch", func() bool { return s.committed(t, 1)[0] == 3 })
	if written.Load() != 1 {
		t.Errorf("got %d writes, want 1", written.Load())
	}
}

// A process that restarts with the same Instance keeps its partitions, without a rebalance.
func TestStaticMember_RestartsWithoutRebalance(t *testing.T) {
	tier.Set(t, tier.Integration)
	s := newKafkaFixture(t, 2)
	one, two := s.config(), s.config()
	one.Instance, two.Instance = "one", "two"

	var a, b, again recorder
	first := run(t, one, &a)
	second := run(t, two, &b)
	eventually(t, "each has one partition", func() bool {
		return len(first.Status().Partitions) == 1 && len(second.Status().Partitions) == 1
	})

	generation := s.generation(t)
	mine := first.Status().Partitions[0].Partition

	s.publish(t, mine, 0, 10)
	eventually(t, "the messages are handled", func() bool { return len(a.all()) == 10 })

	_ = first.end(t)
	s.publish(t, mine, 10, 5)
	third := run(t, one, &again)
	eventually(t, "the restarted process resumes", func() bool { return len(again.all()) >= 5 })
	if got := again.offsets(mine); !slices.Equal(got, []int64{10, 11, 12, 13, 14}) {
		t.Errorf("got %v, want only what is new of partition %d", again.all(), mine)
	}

	if after := s.generation(t); after != generation {
		t.Errorf("got generation %d, want the same %d: the group was rebalanced", after, generation)
	}
	if p := second.Status().Partitions; len(p) != 1 || p[0].Partition == mine {
		t.Errorf("got %v in the other process, want its own partition", p)
	}
	_ = third.end(t)
}

// generation returns the group's generation. Kafka does not report it, so generation sends
// heartbeats in a member's name until one is accepted.
func (f *kafkaFixture) generation(t testing.TB) int32 {
	t.Helper()
	for _, m := range f.describe(t).Members {
		for generation := int32(1); generation < 100; generation++ {
			req := kmsg.NewPtrHeartbeatRequest()
			req.Group, req.Generation, req.MemberID, req.InstanceID = f.topic, generation, m.MemberID, m.InstanceID
			if request[*kmsg.HeartbeatResponse](t, f, req).ErrorCode == 0 {
				return generation
			}
		}
	}
	t.Fatal("got no member in the group, want one")
	return 0
}

func TestShutdown_FailsIfHandlerExceedsDrainTimeout(t *testing.T) {
	tier.Set(t, tier.Integration)
	s := newKafkaFixture(t, 1)
	s.publish(t, 0, 0, 1)
	cfg := s.config()
	cfg.Drain = 50 * time.Millisecond

	inside, told, release := make(chan struct{}), make(chan struct{}), make(chan struct{})
	c := run(t, cfg, consumer.HandlerFunc(func(ctx context.Context, _ []kafkasync.Message) error {
		close(inside)
		<-ctx.Done()
		close(told)
		<-release // it ignores the end of its context
		return nil
	}))
	<-inside

	if err := c.end(t); !errors.Is(err, consumer.ErrDrain) || !errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want ErrDrain and the context's error", err)
	}

	<-told
	close(release)
	if got := s.committed(t, 1)[0]; got > 0 {
		t.Errorf("got offset %d committed, want no commit of the unfinished batch", got)
	}
}
