package consumer_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/kafkasync/kafkasync/consumer"
)

// Before Kafka 2.8, an idempotent producer needs its own ACL. librdkafka treats the authorization
// error as fatal.
func TestDeadLetters_ResumeOnceACLIsGranted(t *testing.T) {
	t.Parallel()
	s, cluster := newKfakeFixture(t, 1)
	cfg := s.config()
	cfg.Retries, cfg.DeadLetters = 1, s.topic+"-dead"
	s.create(t, cfg.DeadLetters, 1)
	s.publish(t, 0, 0, 3)

	refusal := cluster.Fault(kfake.Fault{
		Keys:  []kmsg.Key{kmsg.InitProducerID},
		Err:   kerr.ClusterAuthorizationFailed,
		Count: -1,
	})
	c := run(t, cfg, &reject{refused: row("1")})
	eventually(t, "the status names the ACL", func() bool {
		p := c.Status().Partitions
		return len(p) == 1 && p[0].Failing != nil &&
			strings.Contains(p[0].Failing.Error(), "--cluster --operation IdempotentWrite")
	})

	refusal.Remove()
	eventually(t, "the message is a dead letter", func() bool { return c.Status().Buried == 1 })
	if got := s.readDeadLetters(t, cfg.DeadLetters, 1); string(got[0].Key) != "1" {
		t.Errorf("got the dead letter of row %s, want row 1", got[0].Key)
	}
}

func TestDeadLetters_MissingACLIsExplained(t *testing.T) {
	t.Parallel()
	s, cluster := newKfakeFixture(t, 1)
	cfg := s.config()
	cfg.DeadLetters = s.topic + "-dead"
	s.create(t, cfg.DeadLetters, 1)

	cluster.Fault(kfake.Fault{
		Keys:  []kmsg.Key{kmsg.Metadata, kmsg.DescribeTopicPartitions},
		Topic: cfg.DeadLetters,
		Err:   kerr.TopicAuthorizationFailed,
		Count: -1,
	})
	c, err := consumer.New(cfg)
	if err != nil {
		t.Fatal(err)
	}

	for does, err := range map[string]error{
		"Run": c.Run(t.Context(), &recorder{}),
		"Redrive": consumer.Redrive(t.Context(), consumer.Config{Brokers: cfg.Brokers},
			[]consumer.DeadLetter{{Topic: cfg.DeadLetters}}),
	} {
		want := "--topic " + cfg.DeadLetters + " --operation Describe --operation Write"
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "to read") {
			t.Errorf("%s: got %v, want an error that names %s", does, err, want)
		}
	}
}

func TestFetchError_DoesNotBlockOtherPartitions(t *testing.T) {
	for _, answer := range []*kerr.Error{kerr.UnknownServerError, kerr.InconsistentTopicID, kerr.CorruptMessage} {
		t.Run(answer.Message, func(t *testing.T) {
			t.Parallel()
			s, cluster := newKfakeFixture(t, 2)
			s.publish(t, 0, 0, 3)
			s.publish(t, 1, 0, 3)

			refusal := cluster.Fault(kfake.Fault{
				Keys:       []kmsg.Key{kmsg.Fetch},
				Topic:      s.topic,
				Partitions: []int32{0},
				Err:        answer,
				Count:      -1,
			})
			var r recorder
			c := run(t, s.config(), &r)
			eventually(t, "the other partition is read", func() bool { return slices.Equal(r.offsets(1), upTo(3)) })
			eventually(t, "the status shows the failing partition", func() bool {
				p := c.Status().Partitions
				return len(p) == 2 && p[0].Attempts > 1 &&
					strings.Contains(p[0].Failing.Error(), "reading partition 0 of topic "+s.topic) &&
					p[1].Failing == nil
			})

			refusal.Remove()
			eventually(t, "the failing partition is read", func() bool { return slices.Equal(r.offsets(0), upTo(3)) })
			eventually(t, "the status shows no failure", func() bool { return c.Status().Partitions[0].Failing == nil })
		})
	}
}
