package delayer

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
)

func TestConsumerSettings_LengthenButNeverShortenSession(t *testing.T) {
	for chosen, want := range map[string]string{"": "15000", "6000": "15000", "45000": "45000"} {
		cfg := Config{Properties: map[string]string{"session.timeout.ms": chosen}}
		if got := cfg.consumerSettings(1).Fixed["session.timeout.ms"]; got != want {
			t.Errorf("with %q: got a session of %s ms, want %s", chosen, got, want)
		}
	}
}

// outsider is a member that does not get into its group until it is admitted.
type outsider struct {
	GroupClient

	refusal  any // an error event, which is reported once, if it is set
	admitted *atomic.Bool
	topics   []string
}

func (o *outsider) Subscribe(topics []string) error {
	o.topics = topics
	return nil
}

// ExcludePartitionsOfOthers answers as Kafka does for a group without members.
func (*outsider) ExcludePartitionsOfOthers(context.Context, []rdkafka.Position) ([]rdkafka.Position, error) {
	return nil, nil
}

func (o *outsider) Poll(limit time.Duration) (any, error) {
	if refusal := o.refusal; refusal != nil {
		o.refusal = nil
		return refusal, nil
	}

	if topics := o.topics; topics != nil && o.admitted.Load() {
		o.topics = nil
		if err := o.GroupClient.Subscribe(topics); err != nil {
			return nil, err
		}
	}
	return o.GroupClient.Poll(limit)
}

func TestStatus_ShowsErrorUntilMemberHasJoined(t *testing.T) {
	const delay = time.Second

	for _, c := range []struct {
		name    string
		refusal error
		after   time.Duration
		fix     string
	}{
		{
			"the session timeout", ck.NewError(ck.ErrInvalidSessionTimeout, "JoinGroup failed: Broker", false),
			time.Second, "session.timeout.ms",
		},
		{
			"an ACL", ck.NewError(ck.ErrGroupAuthorizationFailed, "JoinGroup failed: Broker", false),
			time.Second, "--operation Read",
		},
		{
			"another refusal", ck.NewError(ck.ErrGroupMaxSizeReached, "JoinGroup failed: Broker", false),
			time.Second, "group.max.size",
		},
		{"no reason", nil, time.Minute, "--members"},
	} {
		t.Run(c.name, func(t *testing.T) {
			simulate(t, func(t *testing.T, w *simulation) {
				w.topic("products", 1, delay)
				var admitted atomic.Bool
				n := w.node(nil)
				n.wrap = func(member GroupClient) GroupClient {
					return &outsider{GroupClient: member, refusal: c.refusal, admitted: &admitted}
				}
				r := n.run(delay)

				w.sleep(c.after)
				for range 200 {
					_, err := r.Status().Snapshot()
					if err == nil {
						t.Fatal("got no error, want one at all times")
					}
					if _, fault := kafkasync.FaultOf(err); !strings.Contains(fault.Fix, c.fix) {
						t.Fatalf("got %v, want the fix %q", err, c.fix)
					}
					w.sleep(700 * time.Millisecond)
				}

				admitted.Store(true)
				w.sleep(3 * pollInterval)
				if _, err := r.Status().Snapshot(); err != nil {
					t.Errorf("got %v after the member has joined, want no error", err)
				}
				r.stop()
			})
		})
	}
}
