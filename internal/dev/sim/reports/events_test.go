package reports

import (
	"context"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/status/health"
	"github.com/kafkasync/kafkasync/internal/dev/sim"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/store/condition"
)

func eventsOf(s *sim.Cluster, id string) (events []api.Event) {
	s.T.Helper()
	s.Request(id, http.MethodGet, "/api/events", nil, &events)
	return events
}

// expectEvents checks on each running node how many events of a kind have a text, and returns them.
func expectEvents(s *sim.Cluster, want int, kind api.EventKind, text string) (found []api.Event) {
	s.T.Helper()

	for _, id := range slices.Sorted(maps.Keys(s.Running)) {
		all := eventsOf(s, id)
		found = slices.DeleteFunc(slices.Clone(all), func(e api.Event) bool {
			return e.Kind != kind || !strings.Contains(e.Text, text)
		})
		if len(found) != want {
			s.T.Fatalf("node %s: got %+v, want %d %s events with %q", id, all, want, kind, text)
		}
	}
	return found
}

// sinceOf returns when the problem with a text in its headline began.
func sinceOf(s *sim.Cluster, text string) time.Time {
	s.T.Helper()
	status := s.Status()

	problems := health.Evaluate(&status, time.Now()).Problems
	at := slices.IndexFunc(problems, func(p health.Problem) bool { return strings.Contains(p.What, text) })
	if at < 0 {
		s.T.Fatalf("got %+v, want a problem with %q", problems, text)
	}
	return problems[at].Since
}

func expectSoonAfter(s *sim.Cluster, what string, got, want time.Time) {
	s.T.Helper()
	if late := got.Sub(want); late < -time.Second || late > 15*time.Second {
		s.T.Errorf("%s: got %s, want at most 15 s after %s", what, got, want)
	}
}

func getWithoutToken(s *sim.Cluster, id, path string) string {
	s.T.Helper()
	req, err := http.NewRequestWithContext(s.T.Context(), http.MethodGet, "http://"+id+":7480"+path, http.NoBody)
	if err != nil {
		s.T.Fatal(err)
	}

	dial := func(ctx context.Context, _, address string) (net.Conn, error) {
		return s.Network.Dialer("")(ctx, address)
	}
	resp, err := (&http.Transport{DialContext: dial, DisableKeepAlives: true}).RoundTrip(req)
	if err != nil {
		s.T.Fatal(err)
	}
	defer resp.Body.Close()

	body, err := io.ReadAll(resp.Body)
	if err != nil {
		s.T.Fatal(err)
	}
	return string(body)
}

func TestEvents_UnwatchedProblemKeepsItsStartAcrossLeadersAndRestarts(t *testing.T) {
	tier.Set(t, tier.Simulation)
	sim.RunStore(t, sim.StoreSetup{}, func(s *sim.StoreCluster) {
		const secret, headline = "ann@example", "Store search is waiting"
		sim.Sleep(time.Minute)

		fault := func(int) (int, error) { return 0, &condition.DocumentError{ID: secret, Err: io.EOF} }
		s.Target.WriteFault.Store(&fault)
		s.Insert(1)
		began := time.Now()
		sim.Sleep(time.Minute)

		since := sinceOf(s.Cluster, headline)
		expectSoonAfter(s.Cluster, "the problem's start", since, began)

		leader, followers := s.Roles()
		s.Kill(leader)
		sim.Sleep(time.Minute)
		if got := sinceOf(s.Cluster, headline); !got.Equal(since) {
			t.Errorf("on the next leader: got the start %s, want %s", got, since)
		}
		expectEvents(s.Cluster, 1, api.EventLeader, "Node "+s.Status().Cluster.Leader+" became the leader")

		s.Kill(followers[0])
		s.Kill(followers[1])
		s.Revive("a", "b", "c")
		sim.Sleep(time.Minute)
		if got := sinceOf(s.Cluster, headline); !got.Equal(since) {
			t.Errorf("after the restart: got the start %s, want %s", got, since)
		}

		s.Target.WriteFault.Store(nil)
		sim.Sleep(90 * time.Second)
		expectEvents(s.Cluster, 1, api.EventResolved, headline)
		expectEvents(s.Cluster, 2, api.EventNode, "Node b started")
		expectEvents(s.Cluster, 1, api.EventLoad, "Store search is fully loaded")

		e := expectEvents(s.Cluster, 1, api.EventProblem, headline)[0]
		if !e.Time.Equal(since) || e.Store != "search" || strings.Contains(fmt.Sprint(e), secret) {
			t.Errorf("got %+v, want the store's error at %s, without the document's id", e, since)
		}
		got := getWithoutToken(s.Cluster, "a", "/api/events")
		if strings.Contains(got, secret) || !strings.Contains(got, "Store search is waiting: an error has occurred") {
			t.Errorf("without a token: got %s, want the store's event with a constant headline", got)
		}
	})
}

func TestEvents_ListCommandsReindexesAndGaps(t *testing.T) {
	sim.RunStore(t, sim.StoreSetup{Rate: 20}, func(s *sim.StoreCluster) {
		sim.Sleep(15 * time.Second)
		leader, followers := s.Roles()

		s.Execute(followers[0], "stores/search/wait", api.WaitForStore{})
		s.Execute(followers[0], "stores/search/explain", api.ExplainDocument{ID: "1"})
		s.Execute(followers[0], "pipelines/shop/drop", api.Drop{DryRun: true})
		if refusal := s.Command("pipelines/none/pause", api.Pause{}); refusal == "" {
			t.Error("got the pause of an unknown pipeline accepted, want it refused")
		}
		s.Execute(followers[0], "stores/search/rebuild", api.ManageStore{})
		sim.Sleep(time.Minute)

		expectEvents(s.Cluster, 1, api.EventCommand, "")
		expectEvents(s.Cluster, 1, api.EventCommand, "kafkasync store rebuild search")
		expectEvents(s.Cluster, 1, api.EventLoad, "Store search began a reindex")
		expectEvents(s.Cluster, 2, api.EventLoad, "Store search is fully loaded")
		expectEvents(s.Cluster, 1, api.EventBackfill, "The initial snapshot of pipeline shop has ended")

		s.Execute(leader, "backfills", api.StartBackfill{Pipeline: "shop", Table: "public.order_lines"})
		sim.Sleep(15 * time.Second)
		expectEvents(s.Cluster, 1, api.EventBackfill, "Backfill ") // the reindex has run one too

		// The node that executes this command is not the leader afterwards.
		s.Execute(leader, "transfer", api.Transfer{})
		sim.Sleep(15 * time.Second)
		expectEvents(s.Cluster, 1, api.EventCommand, "kafkasync member transfer --yes")

		s.LoseSlot()
		s.Execute(leader, "pipelines/shop/recover", api.Recover{NewSlot: true})
		s.AwaitPublished(5 * time.Minute)
		sim.Sleep(15 * time.Second)
		expectEvents(s.Cluster, 1, api.EventGap, "Pipeline shop has missed changes to public.items and public.order_lines")
		expectEvents(s.Cluster, 1, api.EventGap, "Pipeline shop has repaired the gap")
	})
}

func TestEvents_AreListedAndDatedWithoutLeader(t *testing.T) {
	sim.Run(t, "", func(s *sim.Cluster) {
		s.AwaitPublished(time.Minute)
		leader, followers := s.Roles()
		survivor := followers[1]

		s.Kill(followers[0])
		firstLoss := time.Now()
		sim.Sleep(time.Minute)
		s.Kill(leader)
		secondLoss := time.Now()
		sim.Sleep(time.Minute)

		expectSoonAfter(s, "the loss of the follower", sinceOf(s, "Node "+followers[0]), firstLoss)
		expectSoonAfter(s, "the loss of the quorum", sinceOf(s, "no leader can be elected"), secondLoss)
		expectEvents(s, 1, api.EventProblem, "Node "+followers[0]+" does not respond")
		expectEvents(s, 1, api.EventLeader, "Node "+survivor+" cannot reach a leader")

		s.Revive(leader, followers[0])
		sim.Sleep(time.Minute)
		e := expectEvents(s, 1, api.EventLeader, "Node "+survivor+" cannot reach a leader")[0]
		expectSoonAfter(s, "the event", e.Time, secondLoss)
	})
}

// A strict wait finds and repairs the damage between two of the recorder's looks at the status.
// The test asks for no status either, so only the store's record can cause the event.
func TestEvents_IncludeDamageThatWasRepairedWithinSeconds(t *testing.T) {
	sim.RunSpotChecks(t, sim.StoreSetup{Kind: sim.Index, Keys: sim.NoBackgroundPasses}, func(s *sim.StoreCluster) {
		const damaged = "Store search is damaged"
		sim.Sleep(time.Minute)

		began := time.Now()
		s.DeleteDocuments(sim.FifthOfIDs("oldest", 0)...)
		s.RunStoreWait(api.WaitForStore{Strict: true})
		s.AwaitDocuments(0, sim.AllItems)

		sim.Sleep(time.Minute)
		expectSoonAfter(s.Cluster, "the event", expectEvents(s.Cluster, 1, api.EventProblem, damaged)[0].Time, began)

		// The record keeps the damage's time, which is no news to the next leader.
		s.CrashLeader()
		sim.Sleep(2 * time.Minute)
		expectEvents(s.Cluster, 1, api.EventProblem, damaged)
		expectEvents(s.Cluster, 1, api.EventResolved, damaged)
	})
}
