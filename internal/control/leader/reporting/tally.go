package reporting

import (
	"strings"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
	"github.com/kafkasync/kafkasync/internal/store/condition"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

// tally is what a store has done since this node became the leader.
type tally struct {
	mu       sync.Mutex
	steps    condition.Set // of the leader's last steps
	written  uint64        // documents
	embedded record.EmbedCounts
	cost     costHistory

	counted map[string]record.Progress // by generation: see RecordCounts
}

func (t *tally) snapshot() (steps condition.Set, embedded record.EmbedCounts) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.steps, t.embedded
}

// Forget discards the tallies, as a follower must.
func (rep *Reporter) Forget() { rep.tallies.Forget() }

// ForgetFunc discards all that is kept about the stores whose names match.
func (rep *Reporter) ForgetFunc(matches func(store string) bool) {
	rep.tallies.ForgetFunc(matches)
	rep.lookupTimes.ForgetFunc(func(storeAndTable string) bool {
		store, _, _ := strings.Cut(storeAndTable, "/")
		return matches(store)
	})
}

// RecordWork adds what a process has done between two of its reports.
func (rep *Reporter) RecordWork(name string, before, latest *record.Report) {
	t := rep.tallies.Of(name)
	t.mu.Lock()
	defer t.mu.Unlock()

	if latest.Written > before.Written {
		t.written += latest.Written - before.Written
	}
	t.embedded.AddDifference(before.Embedded, latest.Embedded)
	t.cost.add(latest.Cost.Since(before.Cost), time.Now())
}

// RecordCounts keeps the last report of the process in charge from before a pause, during which no
// process counts the documents.
func (rep *Reporter) RecordCounts(name string, r *record.Report) {
	t := rep.tallies.Of(name)
	t.mu.Lock()
	defer t.mu.Unlock()

	t.counted = r.Generations
}

// lastCount returns how many documents a generation had when it last ran; -1 if that is unknown.
func (t *tally) lastCount(generation string) int64 {
	t.mu.Lock()
	defer t.mu.Unlock()

	if p, has := t.counted[generation]; has {
		return p.Documents
	}
	return -1
}

// RecordCost adds the cost of work that the leader has done for a store.
func (rep *Reporter) RecordCost(name string, cost record.Cost) {
	t := rep.tallies.Of(name)
	t.mu.Lock()
	defer t.mu.Unlock()

	t.cost.add(cost, time.Now())
}

// RecordSteps keeps the conditions of the leader's last steps for a store.
func (rep *Reporter) RecordSteps(name string, found condition.Set) {
	t := rep.tallies.Of(name)
	t.mu.Lock()
	defer t.mu.Unlock()

	t.steps = found
}

// ChartSamples returns the number of written documents and the lag of each store, for the charts on
// the status page. The lag is -1 if no process is running the store.
func (rep *Reporter) ChartSamples(now time.Time) map[string]pipeline.MetricsSample {
	all := map[string]pipeline.MetricsSample{}

	for _, name := range rep.stores.Names() {
		t := rep.tallies.Of(name)
		t.mu.Lock()
		written := t.written
		t.mu.Unlock()

		all[name] = pipeline.MetricsSample{Messages: written, LagBytes: -1, LagSeconds: rep.lagSeconds(name, now)}
	}
	return all
}

func (rep *Reporter) lagSeconds(name string, now time.Time) float64 {
	lag := -1.0
	if now.Sub(rep.stores.LastSeen(name)) > record.ProcessTimeout {
		return lag
	}

	for _, r := range rep.stores.Live(name) {
		if r.Paused {
			continue
		}

		for _, progress := range r.Generations {
			lag = max(lag, progress.Lag.Seconds())
		}
		if p := rep.stores.Pipelines.Find(r.Definition.Pipeline); p != nil {
			lag = max(lag, p.Status.SampleMetrics(now).LagSeconds)
		}
	}
	return lag
}
