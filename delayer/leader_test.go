package delayer

import (
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/kafkasync/kafkasync/internal/dev/devstack/devfake"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
)

// The only broker that has a partition dies, so the partition has no leader until the broker is
// back.
func TestLeaderless_DoesNotBlockOtherPartitions(t *testing.T) {
	const delay = 10 * time.Second
	tests := []struct {
		name   string
		joined bool          // the member has the partition already
		after  time.Duration // when the leader is lost, after the messages were written
		ends   bool          // the run must end, because messages for the partition are in flight
	}{
		{"it is assigned without a leader", false, 0, false},
		{"its messages are held", true, 3 * time.Second, false},
		{"its messages are in flight", true, delay - 10*time.Millisecond, true},
	}

	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			simulate(t, func(t *testing.T, w *simulation) {
				w.topic("products", 1, delay)
				w.topic("orders", 1, delay)
				n := w.node(nil)
				var r *running
				if tt.joined {
					r = n.run(delay)
					w.sleep(time.Second)
				}

				w.send("products", 1, 10, delay)
				w.sleep(tt.after)
				w.RemoveLeader("products", 0)
				if tt.ends {
					w.send("orders", 1, 10, delay)
					const want = "partition 0 of topic products has no leader, and has blocked"
					if err := <-r.done; !strings.Contains(err.Error(), want) {
						t.Errorf("got the error %v, want one that names the partition", err)
					}
				}

				if !tt.joined || tt.ends {
					r = n.run(delay)
				}
				for row := 11; row <= 60; row++ {
					w.send("orders", row, row, delay)
					w.sleep(time.Second)
				}
				w.sleep(delay + 5*time.Second)

				if c, other := r.counts("orders"), r.counts("products"); !c.Settled || c.Late.Sum > 50 && !tt.ends ||
					other.Settled {
					t.Errorf("got %+v and %+v, want all orders sent in time, and products that wait", c, other)
				}
				_, problem := r.Status().Snapshot()
				if problem == nil || !strings.Contains(problem.Error(), "partition 0 of topic products") {
					t.Errorf("got the problem %q, want one that names the partition", problem)
				}

				w.RestoreLeader("products", 0)
				w.sleep(10 * time.Second)
				if _, problem := r.Status().Snapshot(); problem != nil {
					t.Errorf("got the problem %q after the leader was back, want none", problem)
				}

				r.stop()
				a := w.audit()
				a.assertCorrect(t)
				if !tt.ends && len(a.repeats) > 0 {
					t.Errorf("got %d repeats, want none", len(a.repeats))
				}
			})
		})
	}
}

// Without a partition leader, it is unknown whether the committed offset still exists: records may
// be gone when the leader returns.
func TestDelayer_DetectsRecordsDeletedWhileKafkaPartitionHadNoLeader(t *testing.T) {
	const delay = 5 * time.Minute
	simulate(t, func(t *testing.T, w *simulation) {
		w.topic("products", 1, delay)
		w.send("products", 1, 50, delay)
		first := w.node(nil).run(delay)
		w.sleep(10 * time.Second)
		first.stop()

		w.RemoveLeader("products", 0)
		r := w.node(nil).run(delay)
		w.sleep(time.Minute)

		w.DeleteRecordsBefore("products", 0, 20)
		w.RestoreLeader("products", 0)
		w.sleep(delay)
		r.stop()

		w.audit().assertCorrect(t)
		if c := r.counts("products"); c.Lost != 20 || c.Resent != 30 {
			t.Errorf("got %d lost and %d sent, want 20 and 30", c.Lost, c.Resent)
		}
	})
}

// Kafka must behave like the in-memory simulation of the tests above.
func TestLeaderless_PartitionCanBeAssigned(t *testing.T) {
	t.Parallel()
	cluster, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.SeedTopics(2, "products"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(cluster.Close)

	h := kafkaHarness(t, strings.Join(cluster.ListenAddrs(), ","), nil)
	h.write(t, "products", 1, 3)
	lead := devfake.MakePartitionsLeaderless(t, cluster, "products", 1)

	x := joinGroup(t, h, "products")
	x.all()
	if first, second := x.fetchPartitionOffsets(0), x.fetchPartitionOffsets(1); first.Leaderless || !second.Leaderless {
		t.Errorf("got %+v and %+v, want the second one without a leader", first, second)
	}

	lead()
	if found := x.fetchPartitionOffsets(1); found.Leaderless || found.End != 3 {
		t.Errorf("got %+v once there is a leader, want the end 3", found)
	}

	again := []rdkafka.Position{{Topic: "products", Partition: 1}}
	x.unassign(again)
	x.assign(again)
	x.read(1, 3, 10, 1<<20)
}
