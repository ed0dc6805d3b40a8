package stores

import (
	"fmt"
	"math/rand/v2"
	"net/http"
	"sync"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/dev/sim"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

func TestBusyTenant_DoesNotStarveRepairOfDamage(t *testing.T) {
	sim.RunTenants(t, sim.TenantSetup{Rows: sim.StoreRows, Keys: sim.NoBackgroundPasses}, func(s *sim.Tenants) {
		defer s.KeepBusy("t_a")()
		sim.Sleep(10 * time.Second)

		s.DeleteDocumentsOf("t_b", sim.StoreRows)
		s.WaitUntil(sim.NoticeWithin+15*time.Second, "the documents of t_b", func() bool {
			return s.DifferenceIn("t_b") == ""
		})

		for range 3 { // these repairs would have to back off
			sim.Sleep(2 * time.Second)
			s.DeleteDocumentsOf("t_b", sim.StoreRows)
			s.RunStoreWait(api.WaitForStore{Strict: true})

			if problem := s.DifferenceIn("t_b"); problem != "" {
				t.Fatalf("after a strict wait: %s", problem)
			}
		}
	})
}

// The pass pauses for 100 s after each thousand documents, and the stale ones are its last.
func TestBusyTenant_LetsBackgroundPassEnd(t *testing.T) {
	tier.Set(t, tier.Simulation)

	const rows = 1000
	sim.RunTenants(t, sim.TenantSetup{Rows: rows, PageTime: time.Second}, func(s *sim.Tenants) {
		s.Schemas.CommitIn("t_a", sim.Steps(sourcetest.Delete, 11, rows, ""))
		s.Schemas.CommitIn("t_b", sim.Steps(sourcetest.Insert, rows+1, 2*rows, "an item"))
		s.RunStoreWait(api.WaitForStore{})
		defer s.KeepBusy("t_a")()

		s.Schemas.CommitUnloggedIn("t_c", sim.Steps(sourcetest.Update, 998, 998, "unseen"))
		s.Schemas.CommitUnloggedIn("t_c", sim.Steps(sourcetest.Delete, 999, 999, ""))

		began := time.Now()
		for ; !hasEndedPassSince(s.Status(), began); sim.Sleep(5 * time.Second) {
			if one := s.Status().Stores[0]; one.StaleSeconds > 40 || time.Since(began) > 15*time.Minute {
				t.Fatalf("got %+v after %s, want a background pass that ends, and delays no other pass",
					one, time.Since(began))
			}
		}

		got := s.Status().Stores[0].Drift
		problem := s.DifferenceIn("t_c")
		if got == nil || got.Documents != 2 || problem != "" {
			t.Errorf("got the drift %+v and the difference %q, want only the two documents of t_c reported, and repaired",
				got, problem)
		}
	})
}

func hasEndedPassSince(status api.Status, since time.Time) bool {
	passes := status.Stores[0].Reconciliation
	return passes != nil && passes.AgeSeconds >= 0 && passes.AgeSeconds <= time.Since(since).Seconds()
}

func TestStrictWait_MeansTargetEqualsQuery(t *testing.T) {
	tier.Set(t, tier.Integration)
	runWaitLoops(t, 1)
}

func TestStrictWait_MeansTargetEqualsQueryWithFreshSeeds(t *testing.T) {
	tier.Set(t, tier.Simulation)
	runWaitLoops(t, sim.FreshSeeds(t, 8)...)
}

// runWaitLoops draws changes of tenants, damage, crashes and strict waits, once for each seed.
func runWaitLoops(t *testing.T, seeds ...uint64) {
	t.Helper()
	const rounds = 8

	for _, seed := range seeds {
		t.Run(fmt.Sprint("seed_", seed), func(t *testing.T) {
			sim.RunTenants(t, sim.TenantSetup{Rows: sim.StoreRows, PageTime: time.Second}, func(s *sim.Tenants) {
				l := &waitLoop{Tenants: s, random: rand.New(rand.NewPCG(seed, 3))}
				for range rounds {
					l.runRound()
				}

				s.Await(5*time.Minute, "all to be well", sim.IsHealthy)
				if got := s.Status().Stores[0].Drift; got != nil {
					t.Errorf("got the drift %+v, want none", got)
				}
			})
		})
	}
}

type waitLoop struct {
	*sim.Tenants

	random *rand.Rand
}

// runRound disturbs the store, and then waits for it. The first tenant stays busy in most rounds,
// so the waits can vouch only for the others.
func (l *waitLoop) runRound() {
	quiet := sim.TenantNames
	if l.random.IntN(4) > 0 {
		defer l.KeepBusy(quiet[0])()
		quiet = quiet[1:]
	}

	var waits sync.WaitGroup
	defer waits.Wait()

	// A wait that began before a disturbance vouches for nothing, but may be joined by a later one.
	for range 1 + l.random.IntN(4) {
		l.disturb(quiet[l.random.IntN(len(quiet))])
		if l.random.IntN(3) == 0 {
			waits.Go(func() { l.waitStrictly() })
		}
		sim.Sleep(time.Duration(l.random.IntN(3)) * time.Duration(l.random.IntN(5000)) * time.Millisecond)
	}

	for began := time.Now(); !l.waitStrictly(); sim.Sleep(time.Second) {
		if time.Since(began) > 3*time.Minute {
			l.T.Fatalf("got %+v, want a strict wait to succeed", l.Status().Stores)
		}
	}

	got, want := sim.OfTenants(l.Target.Visible(false), quiet), sim.OfTenants(l.Schemas.Documents(), quiet)
	if problem := sim.FirstDifference(got, want); problem != "" {
		l.T.Fatalf("after a strict wait: %s", problem)
	}
	if got := l.Status().Stores[0].Damage; got != nil {
		l.T.Fatalf("after a strict wait: got the damage %+v, want none", got)
	}
}

func (l *waitLoop) waitStrictly() (succeeded bool) {
	var result api.Result
	l.Request("a", http.MethodPost, "/api/stores/search/wait", api.WaitForStore{Strict: true}, &result)
	return result.Done
}

// disturb draws an event. Damage takes all of a tenant's documents, because spot checks may miss a
// small loss.
func (l *waitLoop) disturb(name string) {
	text := fmt.Sprint("change ", l.random.Uint32())

	switch draw := l.random.IntN(10); {
	case draw < 4:
		l.T.Logf("%s: damage in %s", time.Now().Format(time.TimeOnly), name)
		l.DeleteDocumentsOf(name, sim.StoreRows)
	case draw < 6:
		l.Schemas.ChangeLine(name)
	case draw < 8:
		first := 1 + l.random.Int64N(sim.StoreRows-10)
		l.Schemas.CommitIn(name, sim.Steps(sourcetest.Update, first, first+10, text))
	case draw < 9:
		l.Schemas.CommitIn(name, sourcetest.Tx{{Kind: sourcetest.Truncate, Row: sourcetest.ItemRow(0, "")}})
		l.Schemas.CommitIn(name, sim.Steps(sourcetest.Insert, 1, sim.StoreRows-l.random.Int64N(10), text))
	default:
		l.T.Logf("%s: a kill of the store process", time.Now().Format(time.TimeOnly))
		l.KillProcess()
		l.StartProcess(sim.ItemsAndLine)
	}
}
