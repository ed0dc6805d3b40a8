package stores

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/dev/sim"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

func simulateTwoProcesses(t *testing.T, scenario func(s *sim.StoreCluster)) {
	t.Helper()
	sim.RunStore(t, sim.StoreSetup{Kind: sim.Cache}, func(s *sim.StoreCluster) {
		s.StartProcess(sim.AllItems)
		sim.Sleep(15 * time.Second)
		scenario(s)
	})
}

func storeHandovers(s *sim.StoreCluster) int {
	return strings.Count(s.Log.String(), "this process hands its work")
}

func warnsOfHandover(one api.Store) bool {
	return slices.ContainsFunc(one.Warnings, func(w kafkasync.Fault) bool {
		return strings.HasPrefix(w.What, "process ") && strings.Contains(w.What, "has handed its work")
	})
}

func TestStoreHandover_PeerTakesOverFromProcessThatLosesServer(t *testing.T) {
	tier.Set(t, tier.Simulation)
	for name, cut := range map[string]func(p *sim.StoreProcess){
		"silent database": func(p *sim.StoreProcess) { p.ToDatabase.Set(sim.Silent) },
		"silent target":   func(p *sim.StoreProcess) { p.ToTarget.Set(sim.Silent) },
		"refusing target": func(p *sim.StoreProcess) { p.ToTarget.Set(sim.Refused) },
	} {
		t.Run(name, func(t *testing.T) {
			simulateTwoProcesses(t, func(s *sim.StoreCluster) {
				for i, p := range s.Processes { // one of them is in charge of the store
					cut(p)
					s.DB.Commit(sim.Steps(sourcetest.Update, 1, 20, fmt.Sprint("cut ", i)))
					s.AwaitDocuments(15*time.Second, sim.AllItems)
					s.AwaitStore(2*time.Second, "a store that follows, and a warning", func(one api.Store) bool {
						return one.State == api.StoreFollowing && warnsOfHandover(one)
					})

					s.KeepEditing(30 * time.Second)
					s.AwaitDocuments(0, sim.AllItems)

					p.ToDatabase.Set(nil)
					p.ToTarget.Set(nil)
					s.Await(25*time.Second, "a healthy cluster", sim.IsHealthy)
					sim.Sleep(5 * time.Second)
				}

				if got := storeHandovers(s); got != 2 {
					s.T.Errorf("got %d handovers, want 2", got)
				}
			})
		})
	}
}

func TestStoreHandover_EndsIfNoPeerIsLeft(t *testing.T) {
	simulateTwoProcesses(t, func(s *sim.StoreCluster) {
		s.Processes[0].ToDatabase.Set(sim.Silent)
		s.KeepEditing(15 * time.Second)

		s.Processes[0].ToDatabase.Set(sim.Slow) // too slow for a probe, but not for a load
		s.KeepEditing(30 * time.Second)
		s.AwaitStore(0, "a handover", warnsOfHandover)

		s.KillProcess()
		s.ChangeRows(30)
		s.AwaitDocuments(time.Minute, sim.AllItems)
	})
}

func TestStoreHandover_NoLoopIfAllProcessesFareAlike(t *testing.T) {
	tier.Set(t, tier.Simulation)
	for _, c := range []struct {
		name string
		a, b sim.LinkFault
		most int
	}{
		{"outage", sim.Silent, sim.Silent, 0},
		{"refusals", sim.Refused, sim.Refused, 0},
		{"slow server", sim.Slow, sim.Slow, 0},
		{"packet loss", sim.Lossy(1), sim.Lossy(2), 4},
	} {
		t.Run(c.name, func(t *testing.T) {
			simulateTwoProcesses(t, func(s *sim.StoreCluster) {
				s.Processes[0].ToDatabase.Set(c.a)
				s.Processes[1].ToDatabase.Set(c.b)
				s.KeepEditing(3 * time.Minute)

				s.Processes[0].ToDatabase.Set(nil)
				s.Processes[1].ToDatabase.Set(nil)
				s.AwaitDocuments(30*time.Second, sim.AllItems)
				if got := storeHandovers(s); got > c.most {
					s.T.Errorf("got %d handovers, want at most %d", got, c.most)
				}
			})
		})
	}
}
