package consumer_test

import (
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// A process that is frozen in a rebalance learns from its JoinGroup that its session has expired.
// librdkafka joins again, and meanwhile keeps the partitions and commits without a member ID.
func TestStaticMember_RejoinsIfItsOwnCommitIsFenced(t *testing.T) {
	tier.Set(t, tier.Integration)
	s, cluster := newKfakeFixture(t, 1)
	cfg := s.config()
	cfg.Instance = "pod-1"
	var r recorder
	c := run(t, cfg, &r)
	eventually(t, "it has the partition", func() bool { return len(c.Status().Partitions) == 1 })

	cluster.ControlKey(kmsg.JoinGroup.Int16(), func(req kmsg.Request) (kmsg.Response, error, bool) {
		if strings.Contains(c.log.String(), "has expired") {
			return nil, nil, false
		}
		cluster.KeepControl()
		cluster.SleepControl(func() { <-time.After(100 * time.Millisecond) })

		resp := req.ResponseKind().(*kmsg.JoinGroupResponse)
		resp.ErrorCode = kerr.UnknownMemberID.Code
		return resp, nil, true
	})
	cluster.ControlKey(kmsg.Heartbeat.Int16(), func(req kmsg.Request) (kmsg.Response, error, bool) {
		resp := req.ResponseKind().(*kmsg.HeartbeatResponse)
		resp.ErrorCode = kerr.RebalanceInProgress.Code
		return resp, nil, true
	})

	sent := 0
	eventually(t, "a commit is fenced", func() bool {
		s.publish(t, 0, sent, 1)
		sent++
		return c.hasEnded() || strings.Contains(c.log.String(), "has expired")
	})
	if c.hasEnded() {
		t.Fatalf("got %v from Run, want it to keep running", c.err)
	}
	eventually(t, "it commits again", func() bool { return s.committed(t, 1)[0] == int64(sent) })
}

func TestStaticMember_EndsIfAnotherProcessHasItsInstance(t *testing.T) {
	tier.Set(t, tier.Integration)
	for name, busy := range map[string]bool{"fenced heartbeat": false, "fenced commit": true} {
		t.Run(name, func(t *testing.T) {
			s := newKafkaFixture(t, 1)
			cfg := s.config()
			cfg.Instance = "pod-1"
			var a, b recorder
			first := run(t, cfg, &a)
			eventually(t, "it has the partition", func() bool { return len(first.Status().Partitions) == 1 })

			second := run(t, cfg, &b)
			eventually(t, "one of them ends", func() bool {
				if busy {
					s.publish(t, 0, 0, 1)
				}
				return first.hasEnded() || second.hasEnded()
			})

			if second.hasEnded() {
				t.Fatalf("got %v from the new process, want it to keep running", second.err)
			}
			if !strings.Contains(first.err.Error(), "another process has joined") {
				t.Errorf("got %v, want an error that names the other process", first.err)
			}
		})
	}
}

func (r *running) hasEnded() bool {
	select {
	case <-r.done:
		return true
	default:
		return false
	}
}
