package node_test

import (
	"bytes"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/store/condition"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/target"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

// remedy is a condition that needs a person. Package e2e has those that need real servers.
type remedy struct {
	kind  condition.Kind
	setup storeSetup
	cause func(s *simStoreCluster)

	// says is the part of the fix that the person does by hand, before any command of the fix.
	says   string
	byHand func(s *simStoreCluster)
	// runs is set if the fix ends with a command.
	runs bool
}

func deploying(query string) func(*simStoreCluster) {
	return func(s *simStoreCluster) { s.deploy(query) }
}

func remediesByCommand() []remedy {
	ordering := func(path string, command api.Command) func(*simStoreCluster) {
		return func(s *simStoreCluster) { s.order(path, command) }
	}

	all := []remedy{
		{kind: condition.Paused, cause: ordering("stores/search/pause", api.Acknowledge{})},
		{kind: condition.PipelineStopped, cause: ordering("pipelines/shop/pause", api.Pause{})},
		{kind: condition.HeldSwitch, cause: deploying(fewItems)},
		{kind: condition.HeldQuery, setup: storeSetup{kind: cache}, cause: deploying(fewItems)},
		{kind: condition.HeldDeletes, setup: storeSetup{kind: cache, query: viewedItems}, cause: func(s *simStoreCluster) { s.db.refreshView(1) }},
		{kind: condition.HeldSweep, setup: storeSetup{kind: cache, rate: 5}, cause: func(s *simStoreCluster) {
			s.deploy(upperItems)
			s.shows(time.Minute, "a reindex", func(one api.Store) bool { return one.Filling != nil })
			s.db.commitUnlogged(steps(sourcetest.Delete, 10, storeRows, ""))
		}},
		{kind: condition.DataLost, cause: func(s *simStoreCluster) { // so often that the next reindex is delayed
			for range 3 {
				s.target.wipe()
				s.follows(5*time.Minute, allItems)
			}
			s.target.wipe()
		}},
		{kind: condition.Differs, setup: storeSetup{keys: noBackgroundPasses}, cause: func(s *simStoreCluster) {
			s.target.edit("2", []byte(`{"id":2,"name":"by hand"}`))
			s.order("stores/search/verify", api.ManageStore{})
		}},
	}

	for i := range all {
		all[i].runs = true
	}
	return all
}

func remediesByHand() []remedy {
	hasName := func(name string) *func(target.Document) bool {
		return new(func(d target.Document) bool { return bytes.Contains(d.Body, []byte(name)) })
	}

	return []remedy{{
		kind: condition.Rejected,
		cause: func(s *simStoreCluster) {
			s.target.rejects.Store(hasName("odd"))
			s.db.Commit(steps(sourcetest.Update, 1, 1, "odd"))
		},
		says:   "the index mapping",
		byHand: func(s *simStoreCluster) { s.target.rejects.Store(nil) },
		runs:   true,
	}, {
		kind:  condition.Damage,
		setup: storeSetup{keys: noBackgroundPasses},
		cause: func(s *simStoreCluster) {
			s.target.drops.Store(hasName("dropped"))
			s.db.Commit(steps(sourcetest.Insert, storeRows+1, storeRows+400, "dropped"))
			s.reportsDamage(time.Minute, api.DamageUnrepairable)
		},
		says:   "correct the target",
		byHand: func(s *simStoreCluster) { s.target.drops.Store(nil) },
		runs:   true,
	}, {
		kind:  condition.Removed,
		cause: func(s *simStoreCluster) { s.restartNodesWith(s.plain) },
		runs:  true,
	}, {
		kind:   condition.NoProcess,
		cause:  (*simStoreCluster).stopProcesses,
		says:   "run 'kafkasync stores'",
		byHand: func(s *simStoreCluster) { s.startProcess(allItems) },
	}, {
		kind:   condition.ConfigsDiffer,
		cause:  func(s *simStoreCluster) { s.startProcess(upperItems) },
		says:   "every 'kafkasync stores' process that still uses the old config file",
		byHand: deploying(upperItems),
	}}
}

// restartNodesWith stops the store processes, and gives the nodes another config file.
func (s *simStoreCluster) restartNodesWith(config string) {
	s.stopProcesses()
	for _, id := range []string{"a", "b", "c"} {
		s.kill(id)
	}

	s.config = config
	s.revive("a", "b", "c")
}

// has waits for a condition.
func (s *simStoreCluster) has(kind condition.Kind) *condition.Condition {
	s.t.Helper()
	one := s.shows(3*time.Minute, "the condition "+string(kind), func(one api.Store) bool { return one.Conditions.OfKind(kind) != nil })
	return one.Conditions.OfKind(kind)
}

// runPrinted runs the last command of a fix.
func (s *simStoreCluster) runPrinted(fix string) {
	s.t.Helper()

	commands := regexp.MustCompile(`kafkasync (store|pipeline) (\w+) (\w+)( --repair)?`).FindAllStringSubmatch(fix, -1)
	if commands == nil {
		s.t.Fatalf("got the fix %q, want a command", fix)
	}

	last := commands[len(commands)-1]
	var body api.Command = api.Acknowledge{} // empty
	if last[4] != "" {
		body = api.ManageStore{Repair: true}
	}
	s.order(last[1]+"s/"+last[3]+"/"+last[2], body)
}

func TestConditions_EndAfterTheirPrintedFix(t *testing.T) {
	tier.Set(t, tier.Simulation)

	for _, r := range append(remediesByCommand(), remediesByHand()...) {
		t.Run(string(r.kind), func(t *testing.T) {
			simulateStore(t, r.setup, func(s *simStoreCluster) {
				r.cause(s)
				s.has(r.kind)

				sleep(2 * record.ProcessTimeout) // it does not end by itself
				fix := s.has(r.kind).Fix
				if !strings.Contains(fix, r.says) {
					s.t.Fatalf("got the fix %q, want %q in it", fix, r.says)
				}

				if r.byHand != nil {
					r.byHand(s)
				}
				if r.runs {
					s.runPrinted(fix)
				}

				s.await(3*time.Minute, "no condition after: "+fix, func(status api.Status) bool {
					return len(status.Stores) == 0 || len(status.Stores[0].Conditions) == 0
				})
			})
		})
	}
}
