package kafka_test

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/sink/kafka"
	"github.com/kafkasync/kafkasync/sink/sinktest"
)

func TestPrepareDelayedTopic_MissingTopicIsRetryableIfCreationIsOff(t *testing.T) {
	tier.Set(t, tier.Integration)
	topic := devtest.Topic(t)
	cfg := sinkConfig(t)
	cfg.Topics.Create = false
	s := open(t, cfg, kafka.Options{})

	_, err := sinktest.PrepareDelayedTopic(t.Context(), s, topic, time.Minute)
	var fault *kafkasync.Fault
	if !errors.As(err, &fault) || fault.Class != kafkasync.Wait ||
		!strings.Contains(fault.Fix, "--create --topic "+topic) {
		t.Errorf("got %v, want a fault of class wait with the command that creates it", err)
	}

	_, err = sinktest.PrepareDelayedTopic(t.Context(), s, topic, time.Minute)
	if err == nil || !strings.Contains(err.Error(), "after the Kafka producer has failed") {
		t.Errorf("after the error: got %v, want an error that names the failed producer", err)
	}
	if topicExists(t, admin(t), topic) {
		t.Error("got the topic created, want it still missing")
	}
}

func TestPrepareDelayedTopic_BlocksAndReportsKafkaOutageToCallback(t *testing.T) {
	notified, done := make(chan error, 100), make(chan error, 1)
	cfg := kafka.Config{Brokers: []string{silentAddr(t)}}
	s := open(t, cfg, kafka.Options{Notify: func(err error) { notified <- err }})
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()

	go func() {
		_, err := sinktest.PrepareDelayedTopic(ctx, s, "products", time.Minute)
		done <- err
	}()

	if reason := receive(t, notified, "a notification about the silence"); kafkasync.ClassOf(reason) != kafkasync.Wait {
		t.Errorf("got the notification %v, want a fault of class wait", reason)
	}

	cancel()
	if err := receive(t, done, "PrepareDelayedTopic"); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want the context's error", err)
	}
}

func TestFetchEndOffsets_UsesOneRequestAndRetriesAfterLeaderChange(t *testing.T) {
	cluster, cfg := startFake(t, kfake.SeedTopics(3, "products"))
	var asked atomic.Int32
	cluster.ControlKey(int16(kmsg.ListOffsets), func(r kmsg.Request) (kmsg.Response, error, bool) {
		cluster.KeepControl()
		request := r.(*kmsg.ListOffsetsRequest)
		got := len(request.Topics[0].Partitions)
		if len(request.Topics) != 1 || got != 3 || request.IsolationLevel != 0 {
			t.Errorf("got %d partitions of %d topics at isolation level %d asked for, want 3 of 1 at 0",
				got, len(request.Topics), request.IsolationLevel)
		}

		if asked.Add(1) > 1 {
			return nil, nil, false
		}

		const notAvailable = 78 // the new leader's high watermark has not caught up
		response := request.ResponseKind().(*kmsg.ListOffsetsResponse)
		topic := kmsg.NewListOffsetsResponseTopic()
		topic.Topic = request.Topics[0].Topic
		for _, p := range request.Topics[0].Partitions {
			partition := kmsg.NewListOffsetsResponseTopicPartition()
			partition.Partition, partition.ErrorCode = p.Partition, notAvailable
			topic.Partitions = append(topic.Partitions, partition)
		}
		response.Topics = append(response.Topics, topic)
		return response, nil, true
	})

	s := open(t, cfg, kafka.Options{})
	began := time.Now()
	pair, err := sinktest.PrepareDelayedTopic(t.Context(), s, "products", time.Minute)
	if err != nil || len(pair.Ends) != 3 {
		t.Errorf("got %+v and %v, want the ends of 3 partitions", pair, err)
	}

	// The sink gives a try up after a second, and asks again.
	if got := asked.Load(); got < 2 || got > 2 && time.Since(began) < time.Second {
		t.Errorf("got %d requests, want 2", got)
	}
}

func TestPrepareDelayedTopic_ReturnsNoTopicIDForOldBrokers(t *testing.T) {
	_, cfg := startFake(t, kfake.SeedTopics(2, "products"), kfake.MaxVersions(kversion.V2_7_0()))
	pair, err := sinktest.PrepareDelayedTopic(t.Context(), open(t, cfg, kafka.Options{}), "products", time.Minute)
	if err != nil || pair.ID != "" || len(pair.Ends) != 2 {
		t.Errorf("got %+v and %v, want no id and the ends of 2 partitions", pair, err)
	}
}

func TestPrepareDelayedTopics_NamesForbiddenTopic(t *testing.T) {
	for _, request := range []kmsg.Key{kmsg.Metadata, kmsg.ListOffsets} {
		f := newWideFixture(t, 2).start(t)
		f.cluster.Fault(kfake.Fault{
			Keys:  []kmsg.Key{request},
			Topic: "t1",
			Err:   kerr.TopicAuthorizationFailed,
			Count: -1,
		})

		err := f.PrepareDelayedTopics(t.Context(), []kafkasync.Pair{{Topic: "t0"}, {Topic: "t1"}})
		if fault, ok := errors.AsType[*kafkasync.Fault](err); !ok || !strings.Contains(fault.Fix, "--topic t1 ") {
			t.Errorf("%s: got %v, want the command that grants access to t1", request.Name(), err)
		}
	}
}
