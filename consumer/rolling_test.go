package consumer_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// A deployment restarts one process at a time. Only the restarting process's partitions wait, and
// no message is delivered twice.
func TestStaticMember_RollingRestartDoesNotBlockOthers(t *testing.T) {
	tier.Set(t, tier.Integration)
	const members, partitions = 5, 10
	s := newKafkaFixture(t, partitions)
	var r recorder
	begin := func(i int) *running {
		cfg := s.config()
		cfg.Instance = fmt.Sprintf("pod-%d", i)
		cfg.Kafka["session.timeout.ms"] = "60000"
		return run(t, cfg, &r)
	}

	all := make([]*running, members)
	for i := range all {
		all[i] = begin(i)
	}
	eventually(t, "all have two partitions each", func() bool {
		return !slices.ContainsFunc(all, func(c *running) bool {
			return len(assignedPartitions(c)) != partitions/members
		})
	})
	generation := s.generation(t)

	sent := make([]int64, partitions)
	publish := func(n int, to ...int32) {
		for _, p := range to {
			s.publish(t, p, int(sent[p]), n)
			sent[p] += int64(n)
		}
	}
	handled := func(what string, of ...int32) {
		eventually(t, what, func() bool {
			return !slices.ContainsFunc(of, func(p int32) bool { return int64(len(r.offsets(p))) < sent[p] })
		})
	}

	for i := range all {
		mine := assignedPartitions(all[i])
		publish(200, mine...) // the process ends while it handles these messages
		if err := all[i].end(t); err == nil {
			t.Errorf("member %d: got no error, want its context's error", i)
		}

		publish(1, mine...)
		for k, other := range all {
			if k != i {
				publish(1, assignedPartitions(other)...)
				handled(fmt.Sprintf("member %d continues while %d is away", k, i), assignedPartitions(other)...)
			}
		}

		all[i] = begin(i)
		handled(fmt.Sprintf("member %d continues where it ended", i), mine...)
		if again := assignedPartitions(all[i]); !slices.Equal(again, mine) {
			t.Errorf("member %d: got partitions %d, want %d as before", i, again, mine)
		}
	}

	if after := s.generation(t); after != generation {
		t.Errorf("got generation %d, want the same %d: the group was rebalanced", after, generation)
	}
	for p := range int32(partitions) {
		if got := r.offsets(p); !slices.Equal(got, upTo(sent[p])) {
			t.Errorf("partition %d: got offsets %d, want each of %d once and in order", p, got, sent[p])
		}
	}
}

// assignedPartitions returns the partitions that a member has, in order.
func assignedPartitions(c *running) (all []int32) {
	for _, p := range c.Status().Partitions {
		all = append(all, p.Partition)
	}
	slices.Sort(all)
	return all
}
