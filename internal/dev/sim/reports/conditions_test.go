package reports

import (
	"cmp"
	"errors"
	"fmt"
	"html"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/status/health"
	"github.com/kafkasync/kafkasync/internal/dev/sim"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/store/condition"
	"github.com/kafkasync/kafkasync/internal/store/condition/conditiontest"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/source"
)

// Package diagnosis tests the pairs with their real causes. Here a process reports them.
// TestConditions_EveryPairIsPrinted in cmd/kafkasync runs the commands that print them.
func TestConditions_EveryPairIsShownEverywhere(t *testing.T) {
	tier.Set(t, tier.Simulation)

	kinds := append(slices.Sorted(maps.Values(conditiontest.Kinds(t, "../../../.."))), conditiontest.Unknown)
	var names []string
	for i := range kinds {
		names = append(names, fmt.Sprintf("s%02d", i))
	}

	sim.RunScripted(t, names, func(s *sim.Cluster) {
		var stores []*sim.ScriptedStore
		for _, name := range names {
			p := s.StartScripted(name, "1")
			defer p.Stop()

			p.FinishLoad()
			p.StartReindex()
			stores = append(stores, p)
		}

		for _, onNext := range kinds {
			injected := map[string]condition.Set{}
			for i, p := range stores {
				known := p.StoreRecord()
				injected[p.Name] = condition.Set{
					conditiontest.New(p.Name, kinds[i], known.Live.Name),
					conditiontest.New(p.Name, onNext, known.Next.Name),
				}
				p.EditReport(func(r *record.Report) { r.Conditions = injected[p.Name] })
			}

			sim.Sleep(time.Second)
			expectShown(s, injected)
			expectNamedByWait(s, injected)
		}
	})
}

// expectShown checks the status as JSON, as the problems of 'status' and 'store list', and on the
// page.
func expectShown(s *sim.Cluster, injected map[string]condition.Set) {
	status := s.Status()
	views := map[string]string{
		"status":     fmt.Sprint(health.Evaluate(&status, time.Now()).Problems),
		"store list": fmt.Sprint(health.StoreProblems(&status)),
	}

	for _, one := range status.Stores {
		pair := injected[one.Name]
		views["the page"] = html.UnescapeString(string(s.RawRequest("a", http.MethodGet, "/store?name="+one.Name, nil)))

		for i, want := range pair {
			got := one.Conditions.First(func(c *condition.Condition) bool { return c.What == want.What })
			if got == nil || got.Kind != want.Kind || got.Effect != want.Effect || got.Next != (i == 1) ||
				got.Since.IsZero() {
				s.T.Errorf("got %+v in the JSON, want %+v", got, want)
			}

			for view, text := range views {
				if !strings.Contains(text, ": "+want.What) || !strings.Contains(text, want.Fix) {
					s.T.Errorf("%s lacks %s or its fix, beside %s", view, want.What, pair[1-i].What)
				}
			}
		}

		if waiting := one.State == api.StoreWaiting; waiting != (pair.Stopper() != nil) {
			s.T.Errorf("got the state %s for %s and %s", one.State, pair[0].What, pair[1].What)
		}
	}
}

// expectNamedByWait checks that a wait for the endless reindex names all that holds the store up.
func expectNamedByWait(s *sim.Cluster, injected map[string]condition.Set) {
	var waits sync.WaitGroup
	defer waits.Wait()

	for name, pair := range injected {
		waits.Go(func() {
			_, err := s.NewClient().Execute(s.T.Context(), "/api/stores/"+name+"/wait",
				api.WaitForStore{TimeoutSeconds: 0.01})

			for _, c := range pair {
				text := cmp.Or(map[condition.Kind]string{condition.Paused: "the store is paused"}[c.Kind], c.What)
				holdsUp := c.Stops() || c.Effect == condition.NeedsApproval

				if err == nil || strings.Contains(err.Error(), text) != holdsUp {
					s.T.Errorf("got %v from the wait, want %s named: %t", err, c.What, holdsUp)
				}
			}
		})
	}
}

func TestVerify_RecordsTenantThatFailedMeanwhile(t *testing.T) {
	sim.RunScripted(t, []string{"search"}, func(s *sim.Cluster) {
		p := s.StartScripted("search", "1")
		defer p.Stop()

		p.EditReport(func(r *record.Report) { r.Definition.Tenants = &source.Tenants{Match: "t_*"} })
		p.FinishLoad()
		id := p.RunCommand("verify").Verification

		var failure record.TenantEvent
		failure.AddFailure("t_a", errors.New("no such column"))
		p.SendEvents(record.Event{Tenants: &failure}, record.Event{Verified: &record.Verification{ID: id}})

		got := s.Status().Stores[0].Verification
		text := health.FormatVerificationResult(got)
		if !slices.Equal(got.Omitted, []string{"t_a"}) || !strings.Contains(text, "t_a") {
			t.Errorf("got %+v and %q, want t_a omitted and named", got, text)
		}
	})
}

func TestVerdict_GivesProgressOfStoreThatIsFarBehind(t *testing.T) {
	sim.RunScripted(t, []string{"search"}, func(s *sim.Cluster) {
		p := s.StartScripted("search", "1")
		defer p.Stop()
		p.FinishLoad()

		pass := func(took time.Duration, checked int64, ended bool) {
			id := p.StoreRecord().Live.Passes.CurrentOrNextID()
			p.SendEvents(record.Event{RequestPass: "a change"}, record.Event{Pass: &record.PassEvent{ID: id}})
			sim.Sleep(took)

			progress := &record.PassProgress{Checked: checked, Work: took / 10}
			p.SendEvents(record.Event{Pass: &record.PassEvent{ID: id, Progress: progress, Ended: ended}})
		}
		pass(2*time.Minute, 9000, true)
		sim.Sleep(5 * time.Second)
		pass(100*time.Second, 3000, false)

		status := s.Status()
		got := health.Evaluate(&status, time.Now())
		s.ExpectText("the verdict", got.Text,
			"Store search is 1.7 min behind, and waits for a pass",
			"3,000 of about 9,000 documents done, about 3.3 min left",
			"kafkasync store wait search --strict")

		if strings.Contains(got.Text, "All is well") || len(got.Problems)+len(status.Problems) > 0 {
			t.Errorf("got %+v, want a headline of its own, and no problem", got)
		}
	})
}
