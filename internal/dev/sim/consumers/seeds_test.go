package consumers

import (
	"fmt"
	"maps"
	"runtime/debug"
	"slices"
	"testing"

	"github.com/kafkasync/kafkasync/internal/datapath/backfill"
	"github.com/kafkasync/kafkasync/internal/dev/sim"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// A world's heap is small, so by default a fifth of the CPU would go to the garbage collector.
func TestMain(m *testing.M) {
	debug.SetGCPercent(800)
	debug.SetMemoryLimit(2 << 30)
	m.Run()
}

// After a change of what the seeds draw, the gate may need other ones to cover every feature.
func TestConsumers_PassJudges(t *testing.T) {
	covered := map[string]bool{}
	for _, seed := range []uint64{1, 11, 13, 14, 32, 36, 51, 68, 132, 371} {
		struck := playSeed(t, seed).struck

		for feature, isDrawn := range drawPlan(seed).features() {
			covered[feature] = covered[feature] || isDrawn
		}
		for _, k := range eventKinds() {
			covered[string(k.kind)] = covered[string(k.kind)] || struck[k.kind] > 0
		}
	}

	maps.DeleteFunc(covered, func(_ string, isCovered bool) bool { return isCovered })
	if len(covered) > 0 {
		t.Errorf("got no seed with %q, want one for each", slices.Sorted(maps.Keys(covered)))
	}
}

func TestConsumers_PassJudgesWithFreshSeeds(t *testing.T) {
	tier.Set(t, tier.Simulation)
	for _, seed := range sim.FreshSeeds(t, 40) {
		t.Run(fmt.Sprint("seed_", seed), func(t *testing.T) { playSeed(t, seed) })
	}
}

// features says for each choice of a setup and its readers whether the plan has made it.
func (p plan) features() map[string]bool {
	has := func(matches func(readerSpec) bool) bool { return slices.ContainsFunc(p.readers, matches) }

	return map[string]bool{
		"three nodes": p.threeNodes, "a shared topic": p.sharedTopic, "named tables": p.namedTables,
		"compaction": p.compacted, "a payload": p.payload, "a delay": p.delayed,
		"notices: resend": p.resends, "slow pages": p.slowPages,
		"backfill: gaps": p.backfill == backfill.Gaps, "backfill: off": p.backfill == backfill.Off,
		"a touch by mapping": p.touch == byMapping, "a touch by condition": p.touch == byCondition,

		"a frozen reader":       p.hasReader(frozen),
		"an assigning reader":   p.hasReader(assigning),
		"an uncommitted reader": p.hasReader(uncommitted),
		"a late reader":         has(func(r readerSpec) bool { return r.startsAt > 0 }),
		"a replica":             has(func(r readerSpec) bool { return r.fromReplica }),
		"Isolate":               has(func(r readerSpec) bool { return r.isolates }),
		"TableGone":             has(func(r readerSpec) bool { return r.saysGone }),
	}
}
