package group_test

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/internal/kafka/group/grouptest"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
)

// silentMember is a member whose brokers may not answer offset requests.
type silentMember struct {
	*grouptest.Member

	silent bool
}

func (m *silentMember) FetchOffsets(ctx context.Context, topics []string) ([]group.Partition, error) {
	if m.silent {
		return nil, context.DeadlineExceeded
	}
	return m.Member.FetchOffsets(ctx, topics)
}

func TestAssignment_KeepsPendingPartitionAcrossRebalance(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k := grouptest.New()
		k.CreateTopic("t", 2, false)
		g := k.Group("g")
		g.AssignToOtherProcess(rdkafka.KeyOf("t", 1), false)
		m := &silentMember{g.Join(2, func(string) error { return nil }), true}
		defer m.Close()
		if err := m.Subscribe([]string{"t"}); err != nil {
			t.Fatal(err)
		}

		feeds := map[int32]group.PartitionReader{}
		var shown error
		a := group.NewAssignment(m, group.AssignmentConfig[int32]{
			Begin: func(
				_ context.Context, found []*group.Partition, _ []group.Partition,
			) (positions []rdkafka.Position, numbers []int32, err error) {
				for _, f := range found {
					positions = append(positions, rdkafka.Position{Topic: f.Topic, Partition: f.Number})
					numbers = append(numbers, f.Number)
				}
				return positions, numbers, nil
			},
			Open: func(p int32, feed group.PartitionReader) { feeds[p] = feed },
			Done: func(partitions []int32) (positions []rdkafka.Position) {
				for _, p := range partitions {
					positions = append(positions, rdkafka.Position{Topic: "t", Partition: p})
				}
				return positions
			},
			Stop:    func(int32) bool { return false },
			Drop:    func(p int32) { feeds[p].Close() },
			Divide:  func() {},
			Explain: func(err error) error { return err },
			Show:    func(err error) { shown = err },
			Every:   time.Second,
		}, map[rdkafka.PartitionKey]rdkafka.Position{}, slog.New(slog.DiscardHandler))
		defer a.Leave(t.Context())

		pollFor := func(limit time.Duration) {
			for until := time.Now().Add(limit); time.Now().Before(until); {
				if _, err := a.PollGroup(t.Context(), 100*time.Millisecond); err != nil {
					t.Fatal(err)
				}
				if err := a.Commit(false); err != nil {
					t.Fatal(err)
				}
			}
		}

		pollFor(time.Minute)
		g.ReclaimFromOtherProcess(rdkafka.KeyOf("t", 1))
		pollFor(time.Minute)
		if len(a.Partitions) > 0 || shown == nil {
			t.Fatalf("got %v and the error %v, want no partitions and an error", a.Partitions, shown)
		}

		m.silent = false
		pollFor(time.Minute)
		if got := slices.Sorted(maps.Values(a.Partitions)); !slices.Equal(got, []int32{0, 1}) || shown != nil {
			t.Errorf("got %v and the error %v, want both partitions and none", got, shown)
		}
	})
}
