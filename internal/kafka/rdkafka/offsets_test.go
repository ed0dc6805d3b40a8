package rdkafka_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/kafkasync/kafkasync/internal/dev/devstack/devfake"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
)

// newCountingAdmin returns an admin client, and a function that returns how often the client has
// tried to connect. It reads that from fresh statistics of librdkafka, because a broker that is
// down cannot count connections.
func newCountingAdmin(t *testing.T, brokers []string) (*ck.AdminClient, func() int) {
	t.Helper()
	config := rdkafka.AdminConfig("test", brokers, nil)
	(*config)["statistics.interval.ms"] = 50
	producer, err := ck.NewProducer(config)
	if err != nil {
		t.Fatal(err)
	}
	admin, err := ck.NewAdminClientFromProducer(producer)
	if err != nil {
		t.Fatal(err)
	}

	inspections := make(chan string)
	go func() {
		defer close(inspections)
		for event := range producer.Events() {
			if stats, ok := event.(*ck.Stats); ok {
				select {
				case inspections <- stats.String():
				default: // the function is not waiting
				}
			}
		}
	}()
	t.Cleanup(func() {
		rdkafka.CloseWithTimeout(admin.Close)
		producer.Close()
		<-inspections
	})

	return admin, func() (sum int) {
		t.Helper()
		var inspect struct {
			Brokers map[string]struct{ Connects int }
		}
		if err := json.Unmarshal([]byte(<-inspections), &inspect); err != nil {
			t.Fatal(err)
		}
		for _, b := range inspect.Brokers {
			sum += b.Connects
		}
		return sum
	}
}

// A user's interval is meant for the clients whose reports are read.
func TestAdminConfig_DisablesStatistics(t *testing.T) {
	config := rdkafka.AdminConfig("test", nil, map[string]string{"statistics.interval.ms": "1000"})
	if got := (*config)["statistics.interval.ms"]; got != "0" {
		t.Errorf("got an interval of %v, want 0", got)
	}
}

func TestAdminConfig_BacksOffBetweenReconnects(t *testing.T) {
	cluster := startBroker(t, 2)
	admin, connects := newCountingAdmin(t, cluster.ListenAddrs())
	o := &rdkafka.Offsets{Admin: admin}

	questions := []struct {
		name string
		ask  func(context.Context) error
	}{
		{"which partitions there are", func(ctx context.Context) error {
			_, err := o.ListPartitions(ctx, []string{"products"})
			return err
		}},
		{"which offset a time has", func(ctx context.Context) error {
			_, err := o.OffsetAtTime(ctx, "products", 0, time.Now())
			return err
		}},
	}

	for _, q := range questions {
		if err := q.ask(t.Context()); err != nil {
			t.Fatalf("asking %s: %v", q.name, err)
		}
	}

	cluster.Close()
	for _, q := range questions {
		before := connects()

		// A stall may use up the whole timeout before the first attempt.
		devtest.Until(t, time.Minute, "an attempt to connect", func() bool {
			ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
			defer cancel()

			if err := q.ask(ctx); err == nil {
				t.Errorf("asking %s: got nil while the broker is down, want an error", q.name)
			}
			return connects() > before
		})

		// librdkafka waits 100 ms before the second attempt, then about twice as long each time, up
		// to a second.
		if tried := connects() - before; tried > 20 {
			t.Errorf("asking %s: got %d connections tried in 2 s, want about 5", q.name, tried)
		}
	}
}

// lateContext ends later than its Deadline, so that librdkafka's timeout fires first.
type lateContext struct {
	context.Context //nolint:containedctx // it implements a context

	deadline time.Time
}

func (l lateContext) Deadline() (time.Time, bool) { return l.deadline, true }

// librdkafka returns the missing offsets as a success, with the value -1001.
func TestOffsets_MissingResponseIsAnError(t *testing.T) {
	cluster := startBroker(t, 2)
	admin, _ := newCountingAdmin(t, cluster.ListenAddrs())
	o := &rdkafka.Offsets{Admin: admin}
	partitions := []rdkafka.PartitionOffsets{{Topic: "products", Number: 1}, {Topic: "products", Number: 0}}
	ends, err := o.List(t.Context(), partitions, ck.LatestOffsetSpec)
	if err != nil || !slices.Equal(ends, []int64{0, 0}) {
		t.Fatalf("got the ends %d, %v, want 0 and 0", ends, err)
	}

	cluster.Close()
	var failed ck.Error
	ctx := lateContext{t.Context(), time.Now().Add(200 * time.Millisecond)}
	ends, err = o.List(ctx, partitions, ck.LatestOffsetSpec)
	if !errors.As(err, &failed) || failed.Code() != ck.ErrTimedOut ||
		!strings.Contains(err.Error(), "have not responded") {
		t.Errorf("got the ends %d, %v, want a timeout", ends, err)
	}
}

// The leader of a new topic's partition may hear of it later than the other brokers.
func TestListOffsets_RetriesDuringLeaderChange(t *testing.T) {
	cluster := startBroker(t, 1)
	admin, _ := newCountingAdmin(t, cluster.ListenAddrs())
	cluster.ControlKey(int16(kmsg.ListOffsets), func(r kmsg.Request) (kmsg.Response, error, bool) { // once
		partition := kmsg.NewListOffsetsResponseTopicPartition()
		partition.ErrorCode = kerr.NotLeaderForPartition.Code
		topic := kmsg.NewListOffsetsResponseTopic()
		topic.Topic, topic.Partitions = "products", []kmsg.ListOffsetsResponseTopicPartition{partition}
		response := r.(*kmsg.ListOffsetsRequest).ResponseKind().(*kmsg.ListOffsetsResponse)
		response.Topics = []kmsg.ListOffsetsResponseTopic{topic}
		return response, nil, true
	})

	partitions := []rdkafka.PartitionOffsets{{Topic: "products"}}
	if err := (&rdkafka.Offsets{Admin: admin}).FetchStartAndEndOffsets(t.Context(), partitions); err != nil {
		t.Errorf("got %v, want the offsets", err)
	}
}

// listHook calls after once a request for offsets has been answered.
type listHook struct {
	rdkafka.TopicAdmin

	after func()
}

func (h listHook) ListOffsets(
	ctx context.Context, asked map[ck.TopicPartition]ck.OffsetSpec, options ...ck.ListOffsetsAdminOption,
) (ck.ListOffsetsResult, error) {
	defer h.after()
	return h.TopicAdmin.ListOffsets(ctx, asked, options...)
}

func TestOffsetAtTime_SkipsNoRecordWrittenDuringCall(t *testing.T) {
	for _, older := range []int64{0, 2} {
		t.Run(fmt.Sprint(older, " older records"), func(t *testing.T) {
			brokers := startBroker(t, 1).ListenAddrs()
			producer, err := kgo.NewClient(kgo.SeedBrokers(brokers...))
			if err != nil {
				t.Fatal(err)
			}
			defer producer.Close()

			write := func(at time.Time) {
				err := producer.ProduceSync(t.Context(), &kgo.Record{Topic: "products", Timestamp: at}).FirstErr()
				if err != nil {
					t.Fatal(err)
				}
			}

			since := time.Now()
			for range older {
				write(since.Add(-time.Minute))
			}

			admin, _ := newCountingAdmin(t, brokers)
			o := &rdkafka.Offsets{Admin: listHook{admin, func() { write(since) }}}
			if got, err := o.OffsetAtTime(t.Context(), "products", 0, since); got != older || err != nil {
				t.Errorf("got offset %d, error %v, want %d", got, err, older)
			}
		})
	}
}

func TestOffsets_LeaderlessErrorIsTransient(t *testing.T) {
	cluster := startBroker(t, 2)
	admin, _ := newCountingAdmin(t, cluster.ListenAddrs())
	devfake.MakePartitionsLeaderless(t, cluster, "products", 0, 1)

	partitions := []rdkafka.PartitionOffsets{{Topic: "products"}, {Topic: "products", Number: 1}}
	_, err := (&rdkafka.Offsets{Admin: admin}).List(t.Context(), partitions, ck.LatestOffsetSpec)
	if err == nil || !rdkafka.IsTransient(err) {
		t.Errorf("got %v, want a transient error", err)
	}
}

func TestOffsets_CanReturnLeaderlessPartitions(t *testing.T) {
	for _, lost := range [][]int32{{1}, {0, 1}} {
		cluster := startBroker(t, 2)
		admin, _ := newCountingAdmin(t, cluster.ListenAddrs())
		o := &rdkafka.Offsets{Admin: admin, Consumer: join(t, cluster.ListenAddrs()[0], nil)}
		devfake.MakePartitionsLeaderless(t, cluster, "products", lost...)
		if found, err := o.FetchOffsets(t.Context(), []string{"products"}); err == nil || !rdkafka.IsTransient(err) {
			t.Errorf("partitions %d without a leader: got %+v, error %v, want a transient error", lost, found, err)
		}

		o.KeepLeaderless = true
		found, err := o.FetchOffsets(t.Context(), []string{"products"})
		if err != nil || len(found) != 2 {
			t.Fatalf("partitions %d without a leader: got %+v, error %v, want both partitions", lost, found, err)
		}
		for _, p := range found {
			if p.Leaderless != slices.Contains(lost, p.Number) || p.Committed != -1 {
				t.Errorf("partitions %d without a leader: got %+v, want only those leaderless, and no commit",
					lost, p)
			}
		}
	}
}
