package node_test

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
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/store/condition"
)

func (s *simCluster) eventsOf(id string) (events []api.Event) {
	s.t.Helper()
	s.request(id, http.MethodGet, "/api/events", nil, &events)
	return events
}

// expectEvents checks on each running node how many events of a kind have a text, and returns them.
func (s *simCluster) expectEvents(want int, kind api.EventKind, text string) (found []api.Event) {
	s.t.Helper()

	for _, id := range slices.Sorted(maps.Keys(s.running)) {
		all := s.eventsOf(id)
		found = slices.DeleteFunc(slices.Clone(all), func(e api.Event) bool {
			return e.Kind != kind || !strings.Contains(e.Text, text)
		})
		if len(found) != want {
			s.t.Fatalf("node %s: got %+v, want %d %s events with %q", id, all, want, kind, text)
		}
	}
	return found
}

// sinceOf returns when the problem with a text in its headline began.
func (s *simCluster) sinceOf(text string) time.Time {
	s.t.Helper()
	status := s.status()

	problems := health.Evaluate(&status, time.Now()).Problems
	at := slices.IndexFunc(problems, func(p health.Problem) bool { return strings.Contains(p.What, text) })
	if at < 0 {
		s.t.Fatalf("got %+v, want a problem with %q", problems, text)
	}
	return problems[at].Since
}

func (s *simCluster) expectSoonAfter(what string, got, want time.Time) {
	s.t.Helper()
	if late := got.Sub(want); late < -time.Second || late > 15*time.Second {
		s.t.Errorf("%s: got %s, want at most 15 s after %s", what, got, want)
	}
}

func (s *simCluster) getWithoutToken(id, path string) string {
	s.t.Helper()
	req, err := http.NewRequestWithContext(s.t.Context(), http.MethodGet, "http://"+id+":7480"+path, http.NoBody)
	if err != nil {
		s.t.Fatal(err)
	}

	dial := func(ctx context.Context, _, address string) (net.Conn, error) {
		return s.network.Dialer("")(ctx, address)
	}
	resp, err := (&http.Transport{DialContext: dial, DisableKeepAlives: true}).RoundTrip(req)
	if err != nil {
		s.t.Fatal(err)
	}
	defer resp.Body.Close()

	body, err := io.ReadAll(resp.Body)
	if err != nil {
		s.t.Fatal(err)
	}
	return string(body)
}

func TestEvents_UnwatchedProblemKeepsItsStartAcrossLeadersAndRestarts(t *testing.T) {
	tier.Set(t, tier.Simulation)
	simulateStore(t, storeSetup{}, func(s *simStoreCluster) {
		const secret, headline = "ann@example", "Store search is waiting"
		sleep(time.Minute)

		fault := func(int) (int, error) { return 0, &condition.DocumentError{ID: secret, Err: io.EOF} }
		s.target.writeFault.Store(&fault)
		s.insert(1)
		began := time.Now()
		sleep(time.Minute)

		since := s.sinceOf(headline)
		s.expectSoonAfter("the problem's start", since, began)

		leader, followers := s.roles()
		s.kill(leader)
		sleep(time.Minute)
		if got := s.sinceOf(headline); !got.Equal(since) {
			t.Errorf("on the next leader: got the start %s, want %s", got, since)
		}
		s.expectEvents(1, api.EventLeader, "Node "+s.status().Cluster.Leader+" became the leader")

		s.kill(followers[0])
		s.kill(followers[1])
		s.revive("a", "b", "c")
		sleep(time.Minute)
		if got := s.sinceOf(headline); !got.Equal(since) {
			t.Errorf("after the restart: got the start %s, want %s", got, since)
		}

		s.target.writeFault.Store(nil)
		sleep(90 * time.Second)
		s.expectEvents(1, api.EventResolved, headline)
		s.expectEvents(2, api.EventNode, "Node b started")
		s.expectEvents(1, api.EventLoad, "Store search is fully loaded")

		e := s.expectEvents(1, api.EventProblem, headline)[0]
		if !e.Time.Equal(since) || e.Store != "search" || strings.Contains(fmt.Sprint(e), secret) {
			t.Errorf("got %+v, want the store's error at %s, without the document's id", e, since)
		}
		got := s.getWithoutToken("a", "/api/events")
		if strings.Contains(got, secret) || !strings.Contains(got, "Store search: "+api.Hidden) {
			t.Errorf("without a token: got %s, want the store's event without its text", got)
		}
	})
}

func TestEvents_ListCommandsReindexesAndGaps(t *testing.T) {
	simulateStore(t, storeSetup{rate: 20}, func(s *simStoreCluster) {
		sleep(15 * time.Second)
		leader, followers := s.roles()

		s.execute(followers[0], "stores/search/wait", api.WaitForStore{})
		s.execute(followers[0], "stores/search/explain", api.ExplainDocument{ID: "1"})
		s.execute(followers[0], "pipelines/shop/drop", api.Drop{DryRun: true})
		if refusal := s.command("pipelines/none/pause", api.Pause{}); refusal == "" {
			t.Error("got the pause of an unknown pipeline accepted, want it refused")
		}
		s.execute(followers[0], "stores/search/rebuild", api.ManageStore{})
		sleep(time.Minute)

		s.expectEvents(1, api.EventCommand, "")
		s.expectEvents(1, api.EventCommand, "kafkasync store rebuild search")
		s.expectEvents(1, api.EventLoad, "Store search began a reindex")
		s.expectEvents(2, api.EventLoad, "Store search is fully loaded")
		s.expectEvents(1, api.EventBackfill, "The initial snapshot of pipeline shop has ended")

		s.execute(leader, "backfills", api.StartBackfill{Pipeline: "shop", Table: "public.order_lines"})
		sleep(15 * time.Second)
		s.expectEvents(1, api.EventBackfill, "Backfill ") // the reindex has run one too

		// The node that executes this command is not the leader afterwards.
		s.execute(leader, "transfer", api.Transfer{})
		sleep(15 * time.Second)
		s.expectEvents(1, api.EventCommand, "kafkasync member transfer --yes")

		s.loseSlot()
		s.execute(leader, "pipelines/shop/recover", api.Recover{NewSlot: true})
		s.awaitPublished(5 * time.Minute)
		sleep(15 * time.Second)
		s.expectEvents(1, api.EventGap, "Pipeline shop has missed changes to public.items and public.order_lines")
		s.expectEvents(1, api.EventGap, "Pipeline shop has repaired the gap")
	})
}

func TestEvents_AreListedAndDatedWithoutLeader(t *testing.T) {
	simulate(t, "", func(s *simCluster) {
		s.awaitPublished(time.Minute)
		leader, followers := s.roles()
		survivor := followers[1]

		s.kill(followers[0])
		firstLoss := time.Now()
		sleep(time.Minute)
		s.kill(leader)
		secondLoss := time.Now()
		sleep(time.Minute)

		s.expectSoonAfter("the loss of the follower", s.sinceOf("Node "+followers[0]), firstLoss)
		s.expectSoonAfter("the loss of the quorum", s.sinceOf("no leader can be elected"), secondLoss)
		s.expectEvents(1, api.EventProblem, "Node "+followers[0]+" does not respond")
		s.expectEvents(1, api.EventLeader, "Node "+survivor+" cannot reach a leader")

		s.revive(leader, followers[0])
		sleep(time.Minute)
		e := s.expectEvents(1, api.EventLeader, "Node "+survivor+" cannot reach a leader")[0]
		s.expectSoonAfter("the event", e.Time, secondLoss)
	})
}

// A strict wait finds and repairs the damage between two of the recorder's looks at the status.
// The test asks for no status either, so only the store's record can cause the event.
func TestEvents_IncludeDamageThatWasRepairedWithinSeconds(t *testing.T) {
	simulateSpotChecks(t, storeSetup{kind: index, keys: noBackgroundPasses}, func(s *simStoreCluster) {
		const damaged = "Store search is damaged"
		sleep(time.Minute)

		began := time.Now()
		s.deleteDocuments(fifthOfIDs("oldest", 0)...)
		s.runStoreWait(api.WaitForStore{Strict: true})
		s.awaitDocuments(0, allItems)

		sleep(time.Minute)
		s.expectSoonAfter("the event", s.expectEvents(1, api.EventProblem, damaged)[0].Time, began)

		// The record keeps the damage's time, which is no news to the next leader.
		s.crashLeader()
		sleep(2 * time.Minute)
		s.expectEvents(1, api.EventProblem, damaged)
		s.expectEvents(1, api.EventResolved, damaged)
	})
}
