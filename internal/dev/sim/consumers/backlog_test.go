package consumers

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/roster"
	"github.com/kafkasync/kafkasync/internal/dev/sim"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/sink/kafka"
)

const skipBacklog eventKind = "skip backlog"

func backlogEventKinds() []kindOfEvent {
	return []kindOfEvent{{kind: skipBacklog, strike: (*world).skipBacklog, resends: 1, losesMessages: true}}
}

// skipBacklog is 'kafkasync consumer reset --to latest --rebuild', for all topics that the leader
// allows. An odd choice interrupts it after the first partition.
func (w *world) skipBacklog(e event) bool {
	r := w.readers[e.reader]
	if r.isRunning() || len(w.Running) == 0 {
		return false
	}
	shown := new(w.Status()).Consumer(r.name)
	if shown == nil {
		return false
	}

	allowed := slicesx.Filter(shown.Topics, func(t api.ConsumerTopic) bool { return t.RebuildRows != nil })
	listing, err := w.Kafka.Find(w.T.Context(), kafka.GroupQuery{
		Topics:   slicesx.Set(slicesx.Map(allowed, func(t api.ConsumerTopic) string { return t.Topic })),
		Expected: []string{r.name},
		Skip:     func(other string) bool { return other != r.name },
	})
	if err != nil || len(listing.Groups) == 0 {
		return false
	}

	positions, err := listing.Groups[0].PositionsAfterSkip()
	if err != nil || len(positions) == 0 {
		return false
	}
	if e.choice%2 == 1 {
		positions = positions[:1]
	}

	for _, at := range positions {
		w.Kafka.Topics.Group(r.name).SetCommitted(at)
	}
	return true
}

// drawPlanWithSkips adds to a seed's plan that a Sync stops around some of its events, and has its
// backlog skipped.
func drawPlanWithSkips(seed uint64) plan {
	d := dice{rand.New(rand.NewPCG(seed, 2))}

	p := drawPlan(seed)
	for p.compacted || p.loadsByHand() || p.readers[0].kind != library { // the leader would allow no skip
		p = drawPlan(d.Uint64())
	}

	for range oneOf(d, 1, 1, 2) {
		near := oneOf(d, p.events...)
		stopped := max(0, near.at-d.upTo(delay))
		skipped := stopped + 2*roster.PollEvery + d.upTo(2*delay)
		returns := skipped + second + d.upTo(oneOf(d, 5*second, 2*minute))

		p.events = append(p.events,
			event{kind: pause, at: stopped, lasts: returns - stopped},
			event{kind: write, at: stopped + second, table: near.table, choice: d.Uint64N(1000)},
			event{kind: skipBacklog, at: skipped, choice: d.Uint64N(1000)})
	}

	slices.SortStableFunc(p.events, func(a, b event) int { return cmp.Compare(a.at, b.at) })
	return p
}

func playSeedWithSkips(t *testing.T, seed uint64) outcome {
	t.Helper()
	return playDrawn(t, seed, drawPlanWithSkips(seed), "TestSkippedBacklog_PassesJudgesWithFreshSeeds")
}

func TestSkippedBacklog_PassesJudges(t *testing.T) {
	skips := 0
	for seed := range uint64(3) {
		skips += playSeedWithSkips(t, seed).struck[skipBacklog]
	}

	if skips == 0 {
		t.Error("got no skip, want seeds that have one")
	}
}

func TestSkippedBacklog_PassesJudgesWithFreshSeeds(t *testing.T) {
	tier.Set(t, tier.Simulation)
	for _, seed := range sim.FreshSeeds(t, 20) {
		t.Run(fmt.Sprint("seed_", seed), func(t *testing.T) { playSeedWithSkips(t, seed) })
	}
}
