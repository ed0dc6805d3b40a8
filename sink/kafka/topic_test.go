package kafka_test

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/sink/kafka"
)

func TestSink_OpensManyTopicsWithFewMetadataRequests(t *testing.T) {
	for _, prepared := range []bool{false, true} {
		t.Run(fmt.Sprint("prepared=", prepared), func(t *testing.T) {
			var topics []string
			var messages []kafkasync.Message
			for i := range 100 {
				topics = append(topics, fmt.Sprint("tenant", i))
				messages = append(messages, kafkasync.Message{Topic: topics[i], Key: []byte("1"), Value: []byte("{}")})
			}

			cluster, cfg := startFake(t, kfake.SeedTopics(1, topics[1:]...)) // the sink creates the first topic
			var requests atomic.Int32
			cluster.ControlKey(int16(kmsg.Metadata), func(kmsg.Request) (kmsg.Response, error, bool) {
				requests.Add(1)
				return nil, nil, false
			})

			s := open(t, cfg, kafka.Options{})
			if prepared {
				if err := s.EnsureTopicsExist(t.Context(), topics); err != nil {
					t.Fatal(err)
				}
			}
			if err := s.Publish(t.Context(), messages); err != nil {
				t.Fatal(err)
			}

			if got := int(requests.Load()); got >= len(topics) {
				t.Errorf("got %d metadata requests, want fewer than one for each of the %d topics", got, len(topics))
			}

			found, err := s.FetchTopics(t.Context(), topics)
			if err != nil || len(found) != len(topics) {
				t.Fatalf("got %d topics and %v, want %d", len(found), err, len(topics))
			}
			for _, topic := range found {
				if topic.Ends[0] != 1 {
					t.Errorf("got %d messages in %s, want 1", topic.Ends[0], topic.Name)
				}
			}
		})
	}
}

func TestSink_CreatesAndChecksManyTopicsWithFewRequests(t *testing.T) {
	cluster, cfg := startFake(t)
	var requests atomic.Int32
	for _, key := range []kmsg.Key{kmsg.Metadata, kmsg.CreateTopics, kmsg.DescribeConfigs, kmsg.ListOffsets} {
		cluster.ControlKey(key.Int16(), func(kmsg.Request) (kmsg.Response, error, bool) {
			requests.Add(1)
			return nil, nil, false
		})
	}

	var topics []kafka.Topic
	var pairs []kafkasync.Pair
	for i := range 300 {
		topics = append(topics, kafka.Topic{Name: fmt.Sprint("tenant", i), Delay: time.Minute})
		pairs = append(pairs, kafkasync.Pair{Topic: topics[i].Name, Delay: time.Minute})
	}

	check := func(want string) {
		t.Helper()
		if got := strings.Count(fmt.Sprintf("%+v", kafka.Check(t.Context(), cfg, topics)), want); got != len(topics) {
			t.Errorf("got %d findings with %q, want %d", got, want, len(topics))
		}
	}

	check("does not exist yet")

	err := open(t, cfg, kafka.Options{}).PrepareDelayedTopics(t.Context(), pairs)
	if err != nil || pairs[299].ID == "" {
		t.Fatalf("got %+v and %v, want a topic ID", pairs[299], err)
	}
	check("exists with 1 partition")

	if got := requests.Load(); got > 100 {
		t.Errorf("got %d requests for 300 topics, want at most 100", got)
	}
}
