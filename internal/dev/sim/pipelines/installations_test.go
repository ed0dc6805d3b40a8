package pipelines

import (
	"maps"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/installation/installationtest"
	"github.com/kafkasync/kafkasync/internal/dev/sim"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

const allTables = "tables: [{match: public.*, delay: 0}]"

// newNeighbor returns another installation on the Kafka of s, with its own database.
func newNeighbor(s *sim.Cluster, name string) *sim.Cluster {
	neighbor := sim.NewCluster(s.T, allTables)
	neighbor.Kafka = s.Kafka
	neighbor.Config = "\nname: " + name + neighbor.Config
	return neighbor
}

func awaitTakenName(s *sim.Cluster) {
	s.T.Helper()
	s.Await(time.Minute, "a stop for the name", func(status api.Status) bool {
		p := status.Pipelines[0]
		return p.State == "stopped" && strings.Contains(p.Error, "belongs to another kafkasync")
	})
}

func truncateItems(s *sim.Cluster) {
	s.DB.Commit(sourcetest.Tx{{Kind: sourcetest.Truncate, Row: sourcetest.Row{Table: sourcetest.Items}}})
}

// publishersAfter returns the installations of the messages after the first n.
func publishersAfter(s *sim.Cluster, n int) []string {
	found := map[string]bool{}
	for _, m := range s.Kafka.Records()[n:] {
		found[m.Installation] = true
	}
	return slices.Collect(maps.Keys(found))
}

func TestInstallations_OnlyOwnerOfNamePublishesThroughRandomEvents(t *testing.T) {
	random := tier.Random(t)

	sim.Run(t, "", func(owner *sim.Cluster) {
		owner.AwaitPublished(time.Minute)
		ids := map[*sim.Cluster]string{owner: publishersAfter(owner, 0)[0]}

		other := newNeighbor(owner, "kafkasync")
		defer other.Shutdown()
		other.Start("a", "b", "c")
		awaitTakenName(other)

		crashLeader := func(s *sim.Cluster) {
			leader, _ := s.Roles()
			s.Kill(leader)
			sim.Sleep(5 * time.Second)
			s.Revive(leader)
		}
		events := []func(){
			func() { crashLeader(owner) },
			func() { crashLeader(other) },
			func() { other.Execute("a", "pipelines/shop/resume", api.Resume{}) },
			owner.Kafka.Reader.DeleteOwnerTopics,
			func() {
				other.Execute("b", "adopt", api.Adopt{})
				owner, other = other, owner
			},
		}

		order := random.Perm(2 * len(events))
		for _, i := range order {
			events[i%len(events)]()
			sim.Sleep(20 * time.Second)
			awaitTakenName(other)
			owner.Await(time.Minute, "an owner that is healthy", sim.IsHealthy)

			before := len(owner.Kafka.Records())
			owner.Insert(1)
			other.Insert(1)
			sim.Sleep(5 * time.Second)

			got := publishersAfter(owner, before)
			if ids[owner] == "" && len(got) > 0 && got[0] != ids[other] {
				ids[owner] = got[0]
			}
			if !slices.Equal(got, []string{ids[owner]}) {
				t.Fatalf("after event %d of %v: got messages of %q, want only those of %q", i, order, got, ids[owner])
			}
		}
	})
}

// Each restart puts an owner's seq further ahead of the clock.
func TestAdopt_ContinuesAboveSeqOfFormerOwner(t *testing.T) {
	sim.Run(t, "", func(owner *sim.Cluster) {
		other := newNeighbor(owner, "kafkasync")
		defer other.Shutdown()
		owner.AwaitPublished(time.Minute)
		other.Start("a", "b", "c")

		for range 3 {
			awaitTakenName(other)
			owner.Kafka.Reader.DeleteOwnerTopics() // the owner restores only its own record
			sim.Sleep(time.Minute)

			for range 3 {
				owner.Execute("a", "pipelines/shop/pause", api.Pause{})
				owner.Execute("a", "pipelines/shop/resume", api.Resume{})
				owner.Insert(1)
				sim.Sleep(2 * time.Second)
			}

			before := owner.Kafka.Records()
			last := before[len(before)-1]
			other.Execute("b", "adopt", api.Adopt{})
			other.Insert(1)
			sim.Sleep(20 * time.Second)

			after := owner.Kafka.Records()
			if got := after[len(after)-1]; got.Installation == last.Installation || got.Seq <= last.Seq {
				t.Fatalf("got the seq %d of %s, want one of the new owner above %d", got.Seq, got.Installation, last.Seq)
			}
			owner, other = other, owner
		}
	})
}

func TestStore_SkipsTruncateOfAnotherInstallation(t *testing.T) {
	sim.RunStore(t, sim.StoreSetup{OneNode: true}, func(s *sim.StoreCluster) {
		documents := s.Documents(sim.AllItems)

		other, _ := s.Kafka.OpenSink(s.T.Context(), &sim.Host{})
		truncate := kafkasync.Message{
			Topic: "items", Value: []byte(`{"id":null}`), Op: kafkasync.Truncated, Installation: "staging",
			Pipeline: "shop", Table: "public.items", Seq: time.Now().Add(time.Hour).UnixMicro(), Committed: time.Now(),
		}
		if err := other.Publish(s.T.Context(), []kafkasync.Message{truncate}); err != nil {
			s.T.Fatal(err)
		}

		for range 50 { // a repair would bring deleted documents back
			s.ExpectUnchanged(documents, 100*time.Millisecond)
		}
	})
}

func TestStore_StopsWhenNameIsAdopted(t *testing.T) {
	sim.RunStore(t, sim.StoreSetup{OneNode: true}, func(s *sim.StoreCluster) {
		next := newNeighbor(s.Cluster, "kafkasync")
		defer next.Shutdown()
		next.Start("a", "b", "c")
		awaitTakenName(next)

		next.Execute("a", "adopt", api.Adopt{})
		awaitTakenName(s.Cluster)
		sim.Sleep(3 * time.Second)

		if groups := slicesx.Filter(s.Kafka.GroupNames(), s.Kafka.HasMembers); len(groups) > 0 {
			s.T.Errorf("got members in the groups %q, want the store to have left", groups)
		}
	})
}

func TestTakenTopic_GetsGapWhileOtherTablesFlow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := sim.NewCluster(t, allTables)
		defer s.Shutdown()

		other, _ := s.Kafka.Open(t.Context())
		if err := other.Publish(t.Context(), []kafkasync.Message{{Topic: "items", Key: []byte("theirs")}}); err != nil {
			t.Fatal(err)
		}
		s.Start("a", "b", "c")
		s.AwaitCluster()

		s.Insert(3)
		s.DB.Commit(sourcetest.Tx{{Kind: sourcetest.Insert, Row: sourcetest.OrderLineRow(2, 1, "a later line")}})
		sim.Sleep(time.Minute)

		items := countMessages(s, func(m kafkasync.Message) bool { return m.Topic == "items" })
		lines := countMessages(s, func(m kafkasync.Message) bool { return m.Topic == "order_lines" && m.Op == kafkasync.Created })
		status := s.Status()
		if items != 1 || lines != 1 || len(status.Gaps) != 1 || status.Pipelines[0].Epoch != 1 {
			t.Fatalf("got %d items, %d new lines, the gaps %+v and epoch %d, want one of each", items, lines, status.Gaps, status.Pipelines[0].Epoch)
		}
		s.ExpectText("the warning", status.Pipelines[0].Warnings[0].Error(), "the topic items", "another program", "kafkasync adopt --yes")

		s.ExpectText("the dry run", s.Execute("b", "adopt", api.Adopt{DryRun: true}).Text, "publishes to items")
		s.Execute("b", "adopt", api.Adopt{})
		s.AwaitPublished(2 * time.Minute)
		s.ExpectText("a second adoption", s.Command("adopt", api.Adopt{}), "nothing is waiting")
	})
}

func TestTruncate_IsWithheldOnceAnotherInstallationPublishes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := sim.NewCluster(t, allTables)
		defer s.Shutdown()
		drop := allowDrops(s)
		s.Start("a", "b", "c")
		s.AwaitCluster()
		s.AwaitPublished(time.Minute)

		next := newNeighbor(s, "next")
		defer next.Shutdown()
		next.Start("a", "b", "c")
		next.AwaitCluster()
		next.Execute("a", "adopt", api.Adopt{})
		next.Await(2*time.Minute, "a healthy cluster", sim.IsHealthy)

		truncateItems(s)
		drop("public.order_lines")
		s.Execute("a", "tables/forget", api.ForgetTable{Pipeline: "shop", Table: "public.order_lines", Truncate: true})
		sim.Sleep(4 * time.Minute)

		warnings := s.Status().Pipelines[0].Warnings
		if got := countMessages(s, isTruncate); got > 0 || len(warnings) != 1 {
			t.Fatalf("got %d truncates and the warnings %+v, want none and one", got, warnings)
		}
		s.ExpectText("the warning", warnings[0].What, "another installation has published")
	})
}

func TestTruncate_OnUnreadableTopicWaitsOnlyForDroppedTable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := sim.NewCluster(t, allTables)
		defer s.Shutdown()
		drop := allowDrops(s)
		s.Start("a", "b", "c")
		s.AwaitCluster()
		s.AwaitPublished(time.Minute)
		s.Kafka.Reader.Fail(installationtest.Failures{Read: ck.NewError(ck.ErrTopicAuthorizationFailed, "denied", false)})

		truncateItems(s)
		drop("public.order_lines")
		sim.Sleep(4 * time.Minute)

		warnings := s.Status().Pipelines[0].Warnings
		if got := countMessages(s, isTruncate); got != sim.Partitions || len(warnings) != 1 {
			t.Fatalf("got %d truncates and the warnings %+v, want those of the items, and one", got, warnings)
		}
		s.ExpectText("the warning", warnings[0].What, "may not read the topic")

		s.Execute("a", "tables/forget", api.ForgetTable{Pipeline: "shop", Table: "public.order_lines", Truncate: true})
		sim.Sleep(time.Minute)
		if got := countMessages(s, isTruncate); got != 2*sim.Partitions {
			t.Errorf("got %d truncates after the approval, want those of both tables", got)
		}
	})
}
