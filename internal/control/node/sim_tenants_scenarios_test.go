package node_test

import (
	"fmt"
	"math/rand/v2"
	"net/http"
	"sync"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

func TestBusyTenant_DoesNotStarveRepairOfDamage(t *testing.T) {
	simulateTenants(t, tenantSetup{rows: storeRows, keys: noBackgroundPasses}, func(s *simTenants) {
		defer s.keepBusy("t_a")()
		sleep(10 * time.Second)

		s.deleteDocumentsOf("t_b", storeRows)
		s.waitUntil(noticeWithin+15*time.Second, "the documents of t_b", func() bool {
			return s.differenceIn("t_b") == ""
		})

		for range 3 { // these repairs would have to back off
			sleep(2 * time.Second)
			s.deleteDocumentsOf("t_b", storeRows)
			s.runStoreWait(api.WaitForStore{Strict: true})

			if problem := s.differenceIn("t_b"); problem != "" {
				t.Fatalf("after a strict wait: %s", problem)
			}
		}
	})
}

// The pass pauses for 100 s after each thousand documents, and the stale ones are its last.
func TestBusyTenant_LetsBackgroundPassEnd(t *testing.T) {
	tier.Set(t, tier.Simulation)

	const rows = 1000
	simulateTenants(t, tenantSetup{rows: rows, pageTime: time.Second}, func(s *simTenants) {
		s.schemas.commitIn("t_a", steps(sourcetest.Delete, 11, rows, ""))
		s.schemas.commitIn("t_b", steps(sourcetest.Insert, rows+1, 2*rows, "an item"))
		s.runStoreWait(api.WaitForStore{})
		defer s.keepBusy("t_a")()

		s.schemas.commitUnloggedIn("t_c", steps(sourcetest.Update, 998, 998, "unseen"))
		s.schemas.commitUnloggedIn("t_c", steps(sourcetest.Delete, 999, 999, ""))

		began := time.Now()
		for ; !hasEndedPassSince(s.status(), began); sleep(5 * time.Second) {
			if one := s.status().Stores[0]; one.StaleSeconds > 40 || time.Since(began) > 15*time.Minute {
				t.Fatalf("got %+v after %s, want a background pass that ends, and delays no other pass",
					one, time.Since(began))
			}
		}

		got := s.status().Stores[0].Drift
		problem := s.differenceIn("t_c")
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
	runWaitLoops(t, freshSeeds(t, 8)...)
}

// runWaitLoops draws changes of tenants, damage, crashes and strict waits, once for each seed.
func runWaitLoops(t *testing.T, seeds ...uint64) {
	t.Helper()
	const rounds = 8

	for _, seed := range seeds {
		t.Run(fmt.Sprint("seed_", seed), func(t *testing.T) {
			simulateTenants(t, tenantSetup{rows: storeRows, pageTime: time.Second}, func(s *simTenants) {
				l := &waitLoop{simTenants: s, random: rand.New(rand.NewPCG(seed, 3))}
				for range rounds {
					l.runRound()
				}

				s.await(5*time.Minute, "all to be well", healthy)
				if got := s.status().Stores[0].Drift; got != nil {
					t.Errorf("got the drift %+v, want none", got)
				}
			})
		})
	}
}

type waitLoop struct {
	*simTenants

	random *rand.Rand
}

// runRound disturbs the store, and then waits for it. The first tenant stays busy in most rounds,
// so the waits can vouch only for the others.
func (l *waitLoop) runRound() {
	quiet := tenantNames
	if l.random.IntN(4) > 0 {
		defer l.keepBusy(quiet[0])()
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
		sleep(time.Duration(l.random.IntN(3)) * time.Duration(l.random.IntN(5000)) * time.Millisecond)
	}

	for began := time.Now(); !l.waitStrictly(); sleep(time.Second) {
		if time.Since(began) > 3*time.Minute {
			l.t.Fatalf("got %+v, want a strict wait to succeed", l.status().Stores)
		}
	}

	got, want := ofTenants(l.target.visible(false), quiet), ofTenants(l.schemas.documents(), quiet)
	if problem := firstDifference(got, want); problem != "" {
		l.t.Fatalf("after a strict wait: %s", problem)
	}
	if got := l.status().Stores[0].Damage; got != nil {
		l.t.Fatalf("after a strict wait: got the damage %+v, want none", got)
	}
}

func (l *waitLoop) waitStrictly() (succeeded bool) {
	var result api.Result
	l.request("a", http.MethodPost, "/api/stores/search/wait", api.WaitForStore{Strict: true}, &result)
	return result.Done
}

// disturb draws an event. Damage takes all of a tenant's documents, because spot checks may miss a
// small loss.
func (l *waitLoop) disturb(name string) {
	text := fmt.Sprint("change ", l.random.Uint32())

	switch draw := l.random.IntN(10); {
	case draw < 4:
		l.t.Logf("%s: damage in %s", time.Now().Format(time.TimeOnly), name)
		l.deleteDocumentsOf(name, storeRows)
	case draw < 6:
		l.schemas.changeLine(name)
	case draw < 8:
		first := 1 + l.random.Int64N(storeRows-10)
		l.schemas.commitIn(name, steps(sourcetest.Update, first, first+10, text))
	case draw < 9:
		l.schemas.commitIn(name, sourcetest.Tx{{Kind: sourcetest.Truncate, Row: sourcetest.ItemRow(0, "")}})
		l.schemas.commitIn(name, steps(sourcetest.Insert, 1, storeRows-l.random.Int64N(10), text))
	default:
		l.t.Logf("%s: a kill of the store process", time.Now().Format(time.TimeOnly))
		l.killProcess()
		l.startProcess(itemsAndLine)
	}
}
