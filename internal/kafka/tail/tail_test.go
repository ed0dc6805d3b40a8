package tail_test

import (
	"context"
	"errors"
	"maps"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/kafka/tail"
	"github.com/kafkasync/kafkasync/sink/kafka"
	"github.com/kafkasync/kafkasync/sink/sinktest"
)

func TestMain(m *testing.M) { devtest.Main(m) }

func options(t *testing.T) tail.Options {
	t.Helper()
	return tail.Options{Brokers: []string{devtest.Kafka(t).Brokers()}, Topic: devtest.Topic(t)}
}

func publish(t *testing.T, opts tail.Options, msgs []kafkasync.Message) {
	t.Helper()
	s, err := kafka.Open(t.Context(), kafka.Config{
		Brokers: opts.Brokers, Topics: kafka.Topics{Create: true, Partitions: 3, Replication: 1},
	}, kafka.Options{})
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(s.Publish(t.Context(), msgs), s.Close()); err != nil {
		t.Fatal(err)
	}
}

// readSeqs calls Run and returns how often it read each message, by seq.
func readSeqs(t *testing.T, opts tail.Options) map[int64]int {
	t.Helper()
	seen := make(map[int64]int)
	err := tail.Run(t.Context(), opts, func(m kafkasync.Message) error {
		seen[m.Seq]++
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return seen
}

func TestRun_ReadingFromBeginningReturnsEveryMessageUnchanged(t *testing.T) {
	tier.Set(t, tier.Integration)
	opts := options(t)
	want := sinktest.Messages(opts.Topic, 1, 50)
	publish(t, opts, want)

	opts.FromBeginning, opts.Limit = true, len(want)
	shown := make(map[int64]string)
	err := tail.Run(t.Context(), opts, func(m kafkasync.Message) error {
		m.Partition, m.Offset = 0, 0
		shown[m.Seq] = sinktest.FormatMessage(m)
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}

	for _, m := range want {
		if shown[m.Seq] != sinktest.FormatMessage(m) {
			t.Errorf("got  %s\nwant %s", shown[m.Seq], sinktest.FormatMessage(m))
		}
	}
}

func TestRun_StartOptionShowsLastNMessagesOfEachPartition(t *testing.T) {
	tier.Set(t, tier.Integration)
	opts := options(t)
	msgs := sinktest.Messages(opts.Topic, 1, 50)
	for i := range msgs {
		msgs[i].Key = msgs[0].Key // one partition has all messages, and the others have none
	}
	publish(t, opts, msgs)

	opts.Start = func(_ int32, _ int, end int64) int64 { return end - 2 }
	opts.Limit = 2
	if got, want := readSeqs(t, opts), map[int64]int{msgs[48].Seq: 1, msgs[49].Seq: 1}; !maps.Equal(got, want) {
		t.Errorf("got the messages %v, want %v", got, want)
	}
}

func TestRun_FromEndReturnsOnlyNewMessages(t *testing.T) {
	tier.Set(t, tier.Integration)
	opts := options(t)
	publish(t, opts, sinktest.Messages(opts.Topic, 1, 50))

	opts.Limit = 10
	done := make(chan error, 1)
	shown := make(chan int64, 1000)
	go func() {
		done <- tail.Run(t.Context(), opts, func(m kafkasync.Message) error {
			shown <- m.Seq
			return nil
		})
	}()

	// The test cannot know when Run has its starting offsets, so it publishes until Run has read
	// ten messages.
	for first := int64(51); ; first++ {
		publish(t, opts, sinktest.Messages(opts.Topic, first, 1))
		select {
		case err := <-done:
			if err != nil {
				t.Fatal(err)
			}
			close(shown)
			for seq := range shown {
				if seq <= 50 {
					t.Errorf("got seq %d, want only what was published later", seq)
				}
			}
			return
		default:
		}
	}
}

func TestRun_GroupResumesAtCommittedOffset(t *testing.T) {
	tier.Set(t, tier.Integration)
	opts := options(t)
	opts.FromBeginning, opts.Group = true, opts.Topic+"-group"
	publish(t, opts, sinktest.Messages(opts.Topic, 1, 30))

	opts.Limit = 20
	seen := readSeqs(t, opts)
	opts.Limit = 10
	for seq, n := range readSeqs(t, opts) {
		seen[seq] += n
	}

	for seq := int64(1); seq <= 30; seq++ {
		if seen[seq] != 1 {
			t.Errorf("seq %d: got it %d times, want once over both runs", seq, seen[seq])
		}
	}
}

func TestRun_EndsOnCancelOrCallbackError(t *testing.T) {
	tier.Set(t, tier.Integration)
	opts := options(t)
	publish(t, opts, sinktest.Messages(opts.Topic, 1, 5))
	opts.FromBeginning = true

	ctx, cancel := context.WithCancel(t.Context())
	err := tail.Run(ctx, opts, func(kafkasync.Message) error {
		cancel()
		return nil
	})
	if !errors.Is(err, context.Canceled) {
		t.Errorf("canceled: got %v, want the context's error", err)
	}

	enough := errors.New("enough")
	if err := tail.Run(t.Context(), opts, func(kafkasync.Message) error { return enough }); !errors.Is(err, enough) {
		t.Errorf("got %v, want what the function returned", err)
	}
}

func TestRun_WaitsForLeaderOfNewTopic(t *testing.T) {
	cluster, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.SeedTopics(1, "new"))
	if err != nil {
		t.Fatal(err)
	}
	defer cluster.Close()

	var asked atomic.Int32
	cluster.ControlKey(int16(kmsg.ListOffsets), func(r kmsg.Request) (kmsg.Response, error, bool) {
		cluster.KeepControl()
		if asked.Add(1) > 2 {
			return nil, nil, false
		}

		const notLeader = 6
		response := r.ResponseKind().(*kmsg.ListOffsetsResponse)
		partition := kmsg.NewListOffsetsResponseTopicPartition()
		partition.ErrorCode = notLeader
		topic := kmsg.NewListOffsetsResponseTopic()
		topic.Topic = "new"
		topic.Partitions = append(topic.Partitions, partition)
		response.Topics = append(response.Topics, topic)
		return response, nil, true
	})

	opts := tail.Options{Brokers: cluster.ListenAddrs(), Topic: "new", FromBeginning: true, Limit: 1}
	publish(t, opts, sinktest.Messages("new", 1, 1))
	if seen := readSeqs(t, opts); seen[1] != 1 {
		t.Errorf("got %v, want the only message", seen)
	}

	if got := asked.Load(); got < 3 {
		t.Errorf("got %d requests, want a retry after each response without a leader", got)
	}
}

func TestRun_MissingTopicFailsAndIsNotCreated(t *testing.T) {
	tier.Set(t, tier.Integration)
	opts := options(t)
	for range 2 { // if the first Run created the topic, the second one would find it
		err := tail.Run(t.Context(), opts, func(kafkasync.Message) error { return nil })
		if err == nil || !strings.Contains(err.Error(), opts.Topic) {
			t.Fatalf("got %v, want an error that names the topic", err)
		}
	}
}
