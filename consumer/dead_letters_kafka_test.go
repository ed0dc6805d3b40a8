package consumer_test

import (
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

func openDeadLetters(t *testing.T, cfg consumer.Config) (keys []string, letters []consumer.DeadLetter) {
	t.Helper()
	_, err := consumer.OpenDeadLetters(t.Context(), cfg, cfg.DeadLetters, func(d *consumer.DeadLetter) error {
		keys = append(keys, string(d.Key))
		letters = append(letters, *d)
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return keys, letters
}

func TestDeadLetters_AreClosedByRedriveOrDiscard(t *testing.T) {
	t.Parallel()
	s, _ := newKfakeFixture(t, 1)
	testDeadLettersAreClosed(t, s)
}

func TestDeadLetters_AreClosedOnRealKafka(t *testing.T) {
	tier.Set(t, tier.Kafka)
	testDeadLettersAreClosed(t, newKafkaFixture(t, 1))
}

func testDeadLettersAreClosed(t *testing.T, s *kafkaFixture) {
	t.Helper()
	cfg := s.config()
	cfg.Retries = 1
	cfg.DeadLetters = s.topic + "-dead"
	s.publish(t, 0, 0, 3)

	var fixed atomic.Bool
	h := &reject{refused: func(m *kafkasync.Message) bool { return string(m.Key) != "0" && !fixed.Load() }}
	first := run(t, cfg, h)
	eventually(t, "two messages are dead letters", func() bool { return s.committed(t, 1)[0] == 3 })
	_ = first.end(t)

	if got := s.topicSetting(t, cfg.DeadLetters, "retention.ms"); got != "-1" {
		t.Errorf("got the retention %q, want a topic that never expires", got)
	}
	keys, letters := openDeadLetters(t, cfg)
	if !slices.Equal(keys, []string{"1", "2"}) {
		t.Fatalf("got the open rows %q, want 1 and 2", keys)
	}

	// The new process knows the letter only from the topic.
	fixed.Store(true)
	if err := consumer.Redrive(t.Context(), cfg, letters[:1]); err != nil {
		t.Fatal(err)
	}
	run(t, cfg, h)
	eventually(t, "the redriven message is done", func() bool { return s.committed(t, 1)[0] == 4 })

	if keys, _ := openDeadLetters(t, cfg); !slices.Equal(keys, []string{"2"}) {
		t.Errorf("got the open rows %q, want 2", keys)
	}

	if err := consumer.Discard(t.Context(), cfg, cfg.DeadLetters, letters[1:]); err != nil {
		t.Fatal(err)
	}
	if keys, _ := openDeadLetters(t, cfg); len(keys) > 0 {
		t.Errorf("got the open rows %q, want none", keys)
	}
}

func TestRedrive_RefusesCompactedTopic(t *testing.T) {
	t.Parallel()
	s, _ := newKfakeFixture(t, 1)

	topic := kmsg.NewCreateTopicsRequestTopic()
	topic.Topic, topic.NumPartitions, topic.ReplicationFactor = "compacted", 1, 1
	topic.Configs = []kmsg.CreateTopicsRequestTopicConfig{{Name: "cleanup.policy", Value: new("compact")}}

	req := kmsg.NewPtrCreateTopicsRequest()
	req.Topics = append(req.Topics, topic)
	request[*kmsg.CreateTopicsResponse](t, s, req)

	err := consumer.Redrive(t.Context(), s.config(), []consumer.DeadLetter{{Topic: "compacted", Consumer: "indexer", Key: []byte("1")}})
	if want := "kafkasync consumer rebuild indexer"; err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("got %v, want a refusal with %q", err, want)
	}
}

func (f *kafkaFixture) topicSetting(t *testing.T, topic, name string) string {
	t.Helper()
	resource := kmsg.NewDescribeConfigsRequestResource()
	resource.ResourceType = kmsg.ConfigResourceTypeTopic
	resource.ResourceName = topic
	resource.ConfigNames = []string{name}

	req := kmsg.NewPtrDescribeConfigsRequest()
	req.Resources = append(req.Resources, resource)
	for _, setting := range request[*kmsg.DescribeConfigsResponse](t, f, req).Resources[0].Configs {
		if setting.Name == name && setting.Value != nil {
			return *setting.Value
		}
	}
	return ""
}

func TestRun_FailsIfDeadLetterTopicCannotBeCreated(t *testing.T) {
	t.Parallel()
	s, cluster := newKfakeFixture(t, 1)
	cfg := s.config()
	cfg.DeadLetters = s.topic + "-dead"
	cluster.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.CreateTopics}, Err: kerr.TopicAuthorizationFailed, Count: -1})

	err := run(t, cfg, &recorder{}).wait(t)
	if err == nil || !strings.Contains(err.Error(), "--create --topic "+cfg.DeadLetters) {
		t.Errorf("got %v, want an error that says how to create it", err)
	}
}

func TestSkip_PassesOnlyTheNextMessageOfStoppedConsumer(t *testing.T) {
	t.Parallel()
	s, _ := newKfakeFixture(t, 1)
	s.publish(t, 0, 0, 3)
	cfg := s.config()
	cfg.RetryMax = 10 * time.Millisecond

	wantRefusal := func(partition int32, offset int64, want string) {
		t.Helper()
		if err := consumer.Skip(t.Context(), cfg, s.topic, partition, offset); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}

	wantRefusal(0, 0, "no committed offset")
	blocked := run(t, cfg, &reject{refused: row("1")})
	eventually(t, "the partition is blocked", func() bool { return s.committed(t, 1)[0] == 1 })
	wantRefusal(0, 1, "is running")
	_ = blocked.end(t)

	wantRefusal(0, 2, "is at offset 1")
	wantRefusal(7, 1, "no partition 7")
	if err := consumer.Skip(t.Context(), cfg, s.topic, 0, 1); err != nil || s.committed(t, 1)[0] != 2 {
		t.Errorf("got %v and the offsets %d, want 2", err, s.committed(t, 1))
	}
}
