package delayer

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// busyTables is a load on topics of 12 partitions. Table n gets a share of 1/n of the changes.
type busyTables struct {
	tables, perSecond, nodes int
	delay                    time.Duration
}

// run publishes for 30 s, and returns once all delay messages must have come. It calls watch for
// each second in which they do.
func (b busyTables) run(w *simulation, watch func(*running)) *audit {
	const lasts, step = 30 * time.Second, 20 * time.Millisecond

	shares := []float64{0}
	for n := 1; n <= b.tables; n++ {
		w.topic(fmt.Sprint("t", n), 12, b.delay)
		shares = append(shares, shares[n-1]+1/float64(n))
	}

	random := rand.New(rand.NewPCG(1, 1))
	for range lasts / step {
		for range b.perSecond / int(time.Second/step) {
			table, _ := slices.BinarySearch(shares, random.Float64()*shares[b.tables])
			w.publish(w.message(fmt.Sprint("t", table), int(w.seq), b.delay))
		}
		w.sleep(step)
	}

	// The nodes start late, because simulating their idle minutes would only cost time.
	const lead = 10 * time.Second
	w.sleep(max(0, b.delay-lasts-lead))
	var nodes []*running
	for range b.nodes {
		nodes = append(nodes, w.node(nil).run(b.delay))
	}

	for range (2*lead + lasts) / time.Second {
		w.sleep(time.Second)
		watch(nodes[0])
	}
	for _, r := range nodes {
		r.stop()
	}
	return w.audit()
}

// writesByTick counts the writes to partitions, given the time at which each message was sent.
func writesByTick(a *audit, sentAt func(*expectation) time.Time) []int {
	type write struct {
		topic     string
		partition int32
		at        int64
	}

	writes := map[write]bool{}
	for _, p := range a.promises {
		writes[write{p.topic, p.partition, sentAt(p).UnixMilli()}] = true
	}

	counts := map[int64]int{}
	for w := range writes {
		counts[w.at/sendTick.Milliseconds()]++
	}

	ticks := slices.Sorted(maps.Keys(counts))
	var byTick []int
	for tick := ticks[0]; tick <= ticks[len(ticks)-1]; tick++ {
		byTick = append(byTick, counts[tick])
	}
	return byTick
}

func sum(counts []int) (total int) {
	for _, n := range counts {
		total += n
	}
	return total
}

func TestRun_LetsManyBusyPartitionsTakeTurns(t *testing.T) {
	tier.Set(t, tier.Integration)
	requireEvenTurns(t, 1)
}

func TestRun_LetsManyBusyPartitionsTakeTurnsOnThreeNodes(t *testing.T) {
	tier.Set(t, tier.Kafka)
	requireEvenTurns(t, 3)
}

// requireEvenTurns checks that turns halve the writes for 100 busy tables, and spread them evenly.
func requireEvenTurns(t *testing.T, nodes int) {
	t.Helper()
	simulate(t, func(t *testing.T, w *simulation) {
		load := busyTables{tables: 100, perSecond: 1500, nodes: nodes, delay: 5 * time.Minute}

		a := load.run(w, func(r *running) { requireNothingOverdue(t, r) })

		a.assertCorrect(t)
		for _, p := range a.promises {
			if late := p.delayMessages[0].Real.Sub(p.due()); late > load.delay/100 {
				t.Fatalf("got a delay message %s late, want at most 1%% of the delay", late)
			}
		}

		got := writesByTick(a, func(p *expectation) time.Time { return p.delayMessages[0].Real })
		withoutTurns := writesByTick(a, func(p *expectation) time.Time { return p.due().Truncate(sendTick) })
		t.Logf("%d writes, and %d without turns; by tick: %v", sum(got), sum(withoutTurns), got)
		if 2*sum(got) > sum(withoutTurns) {
			t.Errorf("got %d writes, want at most half of the %d that each tick would make",
				sum(got), sum(withoutTurns))
		}

		const ramp = int(2 * maxTurn / sendTick)
		steady := got[ramp : len(got)-ramp]
		if mean := sum(steady) / len(steady); 2*slices.Max(steady) > 3*mean || 2*slices.Min(steady) < mean {
			t.Errorf("got %v writes by tick, want each within half of their mean, %d", steady, mean)
		}
	})
}

// requireNothingOverdue checks the figures behind the status and the alert for late messages.
func requireNothingOverdue(t *testing.T, r *running) {
	t.Helper()
	all, err := r.Status().Snapshot()
	if err != nil {
		t.Fatal(err)
	}

	for _, c := range all {
		late := c.Late.Counts[slices.Index(c.Late.Bounds, 1)+1:]
		if c.Overdue > time.Second || slices.Max(late) > 0 {
			t.Fatalf("%s: got %s overdue, and the counts %v for over a second late, want neither",
				c.Topic, c.Overdue, late)
		}
	}
}

func TestRun_TakesNoTurnsWithFewPartitionsOrShortDelay(t *testing.T) {
	for name, load := range map[string]busyTables{
		"few partitions": {tables: 4, perSecond: 200, nodes: 1, delay: 5 * time.Minute},
		"a short delay":  {tables: 20, perSecond: 200, nodes: 1, delay: time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, w *simulation) {
				a := load.run(w, func(*running) {})

				a.assertFlawless(t)
				for _, p := range a.promises {
					if late := p.delayMessages[0].Real.Sub(p.due()); late > sendTick+pollEvery {
						t.Fatalf("got a delay message %s late, want it at the next tick", late)
					}
				}
			})
		})
	}
}

func TestLongestTurn_StaysWithinOnePercentOfDelay(t *testing.T) {
	for delay, want := range map[time.Duration]int64{
		time.Second: 1, 2 * time.Minute: 1, 140 * time.Second: 2, 5 * time.Minute: 6, 24 * time.Hour: 12,
	} {
		if got := longestTurn(delay); got != want {
			t.Errorf("%s: got %d ticks, want %d", delay, got, want)
		}
	}
}
