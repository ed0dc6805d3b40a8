package consumer_test

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
)

// The groups read the same topic at different offsets, and have different coordinators.
func TestAdminPool_KeepsOffsetsOfGroupsSeparate(t *testing.T) {
	t.Parallel()
	const groups = 6
	cluster, err := kfake.NewCluster(kfake.NumBrokers(3))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(cluster.Close)

	s, pool := newKafkaFixtureOn(t, cluster.ListenAddrs()[0], 1), group.NewPool()
	config := func(i int) consumer.Config {
		cfg := s.config().WithPool(pool)
		cfg.Name = fmt.Sprint("group-", i)
		return cfg
	}

	for i := range groups {
		if _, err := consumer.Reset(t.Context(), config(i), consumer.Latest()); err != nil {
			t.Fatal(err)
		}
		s.publish(t, 0, i, 1)
	}

	cluster.RehashCoordinators() // the pool remembers the previous coordinators
	var handled [groups]recorder
	for i := range groups {
		if lags, err := consumer.Lag(t.Context(), config(i)); err != nil || len(lags) != 1 || lags[0].Done != int64(i) {
			t.Fatalf("group %d: got %+v (%v), want offset %d", i, lags, err, i)
		}
		run(t, config(i), &handled[i])
	}

	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	for i := range groups {
		if err := consumer.Barrier(ctx, config(i)); err != nil || len(handled[i].all()) != groups-i {
			t.Errorf("group %d: got %d messages (%v), want %d", i, len(handled[i].all()), err, groups-i)
		}
	}
}

func TestAdminPool_ReusesConnections(t *testing.T) {
	t.Parallel()
	const groups = 20
	s, cluster := newKfakeFixture(t, 1)
	var connections atomic.Int32 // each connection begins with ApiVersions
	count := func(kmsg.Request) bool {
		connections.Add(1)
		return false
	}
	cluster.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.ApiVersions}, Observe: true, Count: -1, When: count})

	cfg := s.config().WithPool(group.NewPool())
	for i := range groups {
		cfg.Name = fmt.Sprint("group-", i)
		if _, err := consumer.Reset(t.Context(), cfg, consumer.Latest()); err != nil {
			t.Fatal(err)
		}
		if err := consumer.Barrier(t.Context(), cfg); err != nil {
			t.Fatal(err)
		}
	}

	if got := connections.Load(); got == 0 || got >= groups {
		t.Errorf("got %d connections, want fewer than the %d groups", got, groups)
	}
}

// The commit metadata holds the topic ID, without which a recreated topic would go unnoticed.
func TestAdminPool_PreservesOffsetCommitMetadata(t *testing.T) {
	tier.Set(t, tier.Integration)
	s := newKafkaFixture(t, 2)
	admin := group.NewPool().Admin([]string{s.brokers}, s.topic, group.Settings{})
	want := []rdkafka.Position{
		{Topic: s.topic, Offset: 7, Metadata: group.FormatMetadata("id", 2, 0)},
		{Topic: s.topic, Partition: 1, Offset: -1},
	}

	if err := admin.Commit(t.Context(), want[:1]); err != nil {
		t.Fatal(err)
	}
	asked := []rdkafka.Position{{Topic: s.topic}, {Topic: s.topic, Partition: 1}}
	if got, err := admin.Committed(t.Context(), asked, waitTimeout); err != nil || !slices.Equal(got, want) {
		t.Errorf("got %+v (%v), want %+v", got, err, want)
	}

	for range 2 { // the second time, the group is missing
		if err := admin.DeleteGroup(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	if got, err := admin.Committed(t.Context(), asked, waitTimeout); err != nil || got[0].Offset != -1 {
		t.Errorf("after the deletion: got %+v (%v), want no offset", got, err)
	}
}
