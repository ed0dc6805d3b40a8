package kafka_test

import (
	"fmt"
	"sync/atomic"
	"testing"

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
			cluster, cfg := fake(t, kfake.SeedTopics(1, topics[1:]...)) // the sink creates the first topic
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
			for i := range messages {
				if got := s.Partition(&messages[i]); got != 0 {
					t.Errorf("got partition %d for %s, want 0", got, messages[i].Topic)
				}
			}
		})
	}
}
