package pipelines

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/dev/sim"
	"github.com/kafkasync/kafkasync/internal/lib/faultkind"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

func refuseItems(s *sim.Cluster) {
	s.Kafka.RefuseTopic("items", &kafkasync.Fault{
		Class: kafkasync.Wait, Kind: faultkind.TopicDenied, What: "Kafka denies the topic items", Fix: "grant the ACL",
	})
}

func awaitWaitForItems(s *sim.Cluster) {
	s.T.Helper()
	s.Await(time.Minute, "a wait for the topic", func(status api.Status) bool {
		p := status.Pipelines[0]
		return p.State == "waiting" && strings.Contains(p.Error, "denies the topic items")
	})
}

func TestRefusedTopic_GetsGapWhileOtherTablesFlow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := sim.NewCluster(t, allTables)
		defer s.Shutdown()
		refuseItems(s)
		s.Start("a", "b", "c")
		s.AwaitCluster()

		truncateItems(s)
		s.Insert(3)
		s.DB.Commit(sourcetest.Tx{{Kind: sourcetest.Insert, Row: sourcetest.OrderLineRow(2, 1, "a later line")}})
		sim.Sleep(3 * time.Minute)

		lines := countMessages(s, func(m kafkasync.Message) bool { return m.Topic == "order_lines" && m.Op == kafkasync.Created })
		status := s.Status()
		if p := status.Pipelines[0]; lines != 1 || len(status.Gaps) != 1 || len(p.Warnings) != 1 {
			t.Fatalf("got %d new lines, the gaps %+v and the warnings %+v, want one of each", lines, status.Gaps, p.Warnings)
		}
		s.ExpectText("the warning", status.Pipelines[0].Warnings[0].Error(), "denies the topic items", "grant the ACL")

		s.Kafka.RefuseTopic("items", nil)
		s.Await(2*time.Minute, "a healthy cluster", sim.IsHealthy)

		if got := countMessages(s, func(m kafkasync.Message) bool { return m.Topic == "items" && m.Sweep == 0 }); got != 3 {
			t.Errorf("got %d items, want the 3 that exist", got)
		}
		if p := s.Status().Pipelines[0]; p.Epoch != 1 || len(p.Warnings) > 0 {
			t.Errorf("got epoch %d and the warnings %+v, want no restart and none", p.Epoch, p.Warnings)
		}
	})
}

func TestRefusedTopic_HidesNoLossInAnotherTopic(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := sim.NewCluster(t, allTables)
		defer s.Shutdown()
		refuseItems(s)
		s.Start("a", "b", "c")
		s.AwaitCluster()
		sim.Sleep(time.Minute)

		if err := s.Kafka.CreateTopic(t.Context(), "order_lines"); err != nil {
			t.Fatal(err)
		}
		sim.Sleep(3 * time.Minute)

		if got := countMessages(s, func(m kafkasync.Message) bool { return m.Topic == "order_lines" }); got == 0 {
			t.Error("got no message in the recreated topic, want its table resent")
		}
	})
}

func TestRefusedTopic_HoldsPipelineIfItWasInUse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := sim.NewCluster(t, allTables)
		defer s.Shutdown()
		s.Start("a", "b", "c")
		s.AwaitCluster()
		s.AwaitPublished(time.Minute)
		before := len(s.Kafka.Records())

		refuseItems(s)
		sim.Sleep(2 * time.Minute) // the check for lost messages meets the refusal first
		s.Insert(1)
		sim.Sleep(2 * time.Minute)
		awaitWaitForItems(s)

		s.Kafka.RefuseTopic("items", nil)
		sim.Sleep(2 * time.Minute)
		if got := len(s.Kafka.Records()) - before; got != 1 {
			t.Errorf("got %d messages, want only that of the insert", got)
		}
	})
}

func TestRefusedTopic_HoldsPipelineWithoutAutomaticRepairs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := sim.NewCluster(t, "backfill: off\n    "+allTables)
		defer s.Shutdown()
		refuseItems(s)
		s.Start("a", "b", "c")

		awaitWaitForItems(s)
	})
}
