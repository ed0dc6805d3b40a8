package reports

import (
	"bytes"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/status/health"
	"github.com/kafkasync/kafkasync/internal/dev/sim"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/store/condition"
	"github.com/kafkasync/kafkasync/internal/store/condition/conditiontest"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/target"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

// remedy is a condition that needs a person. Package e2e has those that need real servers.
type remedy struct {
	kind  condition.Kind
	setup sim.StoreSetup
	cause func(s *sim.StoreCluster)

	// says is the part of the fix that the person does by hand, before any command of the fix.
	says   string
	byHand func(s *sim.StoreCluster)
	// runs is set if the fix ends with a command.
	runs bool

	lingers time.Duration  // how long the condition stays after its cause has ended
	beside  condition.Kind // a condition that belongs to the cause, and stays
}

func remedies() []remedy {
	return slices.Concat(remediesByCommand(), remediesByHand(),
		remediesOfServers(), remediesOfProcesses(), []remedy{untrackedRemedy()})
}

func deploying(query string) func(*sim.StoreCluster) {
	return func(s *sim.StoreCluster) { s.Deploy(query) }
}

func remediesByCommand() []remedy {
	ordering := func(path string, command api.Command) func(*sim.StoreCluster) {
		return func(s *sim.StoreCluster) { s.MustCommand(path, command) }
	}

	all := []remedy{
		{kind: condition.Paused, cause: ordering("stores/search/pause", api.Acknowledge{})},
		{kind: condition.PipelineStopped, cause: ordering("pipelines/shop/pause", api.Pause{})},
		{kind: condition.HeldSwitch, cause: deploying(sim.FewItems)},
		{kind: condition.HeldQuery, setup: sim.StoreSetup{Kind: sim.Cache}, cause: deploying(sim.FewItems)},
		{
			kind:  condition.HeldDeletes,
			setup: sim.StoreSetup{Kind: sim.Cache, Query: sim.ViewedItems},
			cause: func(s *sim.StoreCluster) { s.DB.RefreshView(1) },
		},
		{kind: condition.HeldSweep, setup: sim.StoreSetup{Kind: sim.Cache, Rate: 5}, cause: func(s *sim.StoreCluster) {
			s.Deploy(sim.UpperItems)
			s.AwaitStore(time.Minute, "a reindex", func(one api.Store) bool { return one.Loading != nil })
			s.DB.CommitUnlogged(sim.Steps(sourcetest.Delete, 10, sim.StoreRows, ""))
		}},
		{kind: condition.DataLost, cause: func(s *sim.StoreCluster) { // so often that the next reindex is delayed
			for range 5 {
				s.Target.Wipe()
				s.AwaitFollowing(10*time.Minute, sim.AllItems)
			}
			s.Target.Wipe()
		}},
		{kind: condition.Differs, setup: sim.StoreSetup{Keys: sim.NoBackgroundPasses}, cause: func(s *sim.StoreCluster) {
			s.Target.Edit("2", []byte(`{"id":2,"name":"by hand"}`))
			s.MustCommand("stores/search/verify", api.ManageStore{})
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
		cause: func(s *sim.StoreCluster) {
			s.Target.Rejects.Store(hasName("odd"))
			s.DB.Commit(sim.Steps(sourcetest.Update, 1, 1, "odd"))
			sim.Sleep(2 * time.Minute) // past the early retry
		},
		says:   "the index mapping",
		byHand: func(s *sim.StoreCluster) { s.Target.Rejects.Store(nil) },
		runs:   true,
	}, {
		kind:  condition.Damage,
		setup: sim.StoreSetup{Keys: sim.NoBackgroundPasses},
		cause: func(s *sim.StoreCluster) {
			s.Target.Drops.Store(hasName("dropped"))
			s.DB.Commit(sim.Steps(sourcetest.Insert, sim.StoreRows+1, sim.StoreRows+400, "dropped"))
			s.AwaitDamage(time.Minute, api.DamageUnrepairable)
		},
		says:   "correct the target",
		byHand: func(s *sim.StoreCluster) { s.Target.Drops.Store(nil) },
		runs:   true,
	}, {
		kind:  condition.Removed,
		cause: func(s *sim.StoreCluster) { restartNodesWith(s, s.Plain) },
		runs:  true,
	}, {
		kind:   condition.NoProcess,
		cause:  (*sim.StoreCluster).StopProcesses,
		says:   "run 'kafkasync stores'",
		byHand: func(s *sim.StoreCluster) { s.StartProcess(sim.AllItems) },
	}, {
		kind:   condition.ConfigsDiffer,
		cause:  func(s *sim.StoreCluster) { s.StartProcess(sim.UpperItems) },
		says:   "every 'kafkasync stores' process that still uses the old config file",
		byHand: deploying(sim.UpperItems),
	}, {
		kind:   condition.Unstable,
		setup:  sim.StoreSetup{Kind: sim.Cache},
		cause:  deploying(sim.RandomItems),
		says:   "remove the current time and random values from the field",
		byHand: deploying(sim.AllItems),
	}, {
		kind:    condition.Drift,
		cause:   func(s *sim.StoreCluster) { s.Target.Edit("2", []byte(`{"id":2,"name":"by hand"}`)) },
		says:    "whether another program writes to the target", // it has stopped
		lingers: record.DriftRecoveryPeriod,
	}}
}

// restartNodesWith stops the store processes, and gives the nodes another config file.
func restartNodesWith(s *sim.StoreCluster, config string) {
	s.StopProcesses()
	for _, id := range []string{"a", "b", "c"} {
		s.Kill(id)
	}

	s.Config = config
	s.Revive("a", "b", "c")
}

// runPrinted runs the last command of a fix.
func runPrinted(s *sim.StoreCluster, fix string) {
	s.T.Helper()

	if strings.HasSuffix(fix, source.DeletesCommand) {
		s.MustCommand("deletes", api.DecideDeletes{Approve: []string{s.Status().WithheldDeletes[0].ID}})
		return
	}

	commands := regexp.MustCompile(`kafkasync (store|pipeline) (\w+) (\w+)( --repair)?`).FindAllStringSubmatch(fix, -1)
	if commands == nil {
		s.T.Fatalf("got the fix %q, want a command", fix)
	}

	last := commands[len(commands)-1]
	var body api.Command = api.Acknowledge{} // empty
	if last[4] != "" {
		body = api.ManageStore{Repair: true}
	}
	s.MustCommand(last[1]+"s/"+last[3]+"/"+last[2], body)
}

// printedFix waits for a condition, and returns the fix that the status prints for it.
func printedFix(s *sim.StoreCluster, kind condition.Kind) string {
	s.T.Helper()
	one := s.AwaitStore(3*time.Minute, "the condition "+string(kind), func(one api.Store) bool {
		return one.Conditions.OfKind(kind) != nil
	})
	return health.ProblemOf(&one, one.Conditions.OfKind(kind)).Fix
}

func followRemedy(s *sim.StoreCluster, r *remedy) {
	r.cause(s)
	printedFix(s, r.kind)

	sim.Sleep(2 * record.ProcessTimeout) // it does not end by itself
	fix := printedFix(s, r.kind)
	if !strings.Contains(fix, r.says) {
		s.T.Fatalf("got the fix %q, want %q in it", fix, r.says)
	}

	if r.byHand != nil {
		r.byHand(s)
	}
	if r.runs {
		runPrinted(s, fix)
	}

	isWell := func(status api.Status) bool {
		isOther := func(c condition.Condition) bool { return c.Kind != r.beside }
		return len(status.Stores) == 0 || !slices.ContainsFunc(status.Stores[0].Conditions, isOther)
	}
	sim.Sleep(r.lingers)
	s.Await(3*time.Minute, "no condition after: "+fix, isWell)

	sim.Sleep(time.Minute) // a process that has just started does not know its conditions yet
	s.Await(0, "still no condition after: "+fix, isWell)
}

func TestConditions_EndAfterTheirPrintedFix(t *testing.T) {
	tier.Set(t, tier.Simulation)

	for _, r := range remedies() {
		t.Run(string(r.kind), func(t *testing.T) {
			sim.RunStore(t, r.setup, func(s *sim.StoreCluster) { followRemedy(s, &r) })
		})
	}
}

// endsByItself says why nobody has to act on the kinds whose fix no test follows.
func endsByItself() map[condition.Kind]string {
	return map[condition.Kind]string{
		condition.PreviousQueryFails: "the query is already corrected, and the running reindex replaces the generation",
		condition.Moved:              "the running reindex replaces the generation",
		condition.MissedDeletes: "it expires after a day, because kafkasync cannot see whether the consumers " +
			"were cleaned up",
	}
}

// followedEndToEnd returns the names of the kinds that the tests of package e2e pass to followFix.
func followedEndToEnd(t *testing.T) (names []string) {
	call := regexp.MustCompile(`(?m)^\s*[^/\s]\S*\.followFix\(.*?, condition\.(\w+),`)

	files, _ := filepath.Glob("../../../../e2e/*_test.go") // the pattern is valid
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range call.FindAllSubmatch(text, -1) {
			names = append(names, string(m[1]))
		}
	}
	return names
}

func TestConditions_EachKindHasTestedFixOrEndsByItself(t *testing.T) {
	endToEnd := followedEndToEnd(t)

	for name, kind := range conditiontest.Kinds(t, "../../../..") {
		tested := slices.Contains(endToEnd, name) ||
			slices.ContainsFunc(remedies(), func(r remedy) bool { return r.kind == kind })

		switch reason := endsByItself()[kind]; {
		case !tested && reason == "":
			t.Errorf("%s: got no test of its fix, want one in remedies, a call of followFix in e2e, or a reason in endsByItself",
				kind)
		case tested && reason != "":
			t.Errorf("%s: got a test of its fix and a reason in endsByItself, want only one of them", kind)
		}
	}
}
