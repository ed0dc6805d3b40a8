package reporting

import (
	"cmp"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

const (
	// A store's recent cost covers about costWindow, and is sampled every costSampleEvery.
	costWindow      = time.Minute
	costSampleEvery = 10 * time.Second
	// minExplainedLag is the lag, in seconds, from which the status names a store's bottleneck.
	minExplainedLag = 5
)

// costHistory is what a store has cost since this node became the leader. tally.mu guards it.
type costHistory struct {
	total   record.Cost
	samples []costSample // oldest first
}

type costSample struct {
	at    time.Time
	total record.Cost
}

func (c *costHistory) add(cost record.Cost, now time.Time) {
	c.samples = slices.DeleteFunc(c.samples, func(s costSample) bool { return now.Sub(s.at) > costWindow })
	if n := len(c.samples); n == 0 || now.Sub(c.samples[n-1].at) >= costSampleEvery {
		c.samples = append(c.samples, costSample{now, c.total})
	}
	c.total = c.total.Plus(cost)
}

func (c *costHistory) status(now time.Time) *api.StoreCost {
	c.add(record.Cost{}, now)
	first := c.samples[0]
	return &api.StoreCost{Total: c.total, Recent: c.total.Since(first.total), RecentSeconds: now.Sub(first.at).Seconds()}
}

// RecordLookupTime adds the time of the pipeline's new lookups to a store's cost. The pipeline's
// totals outlast the leadership, so those seen are never forgotten.
func (rep *Reporter) RecordLookupTime(name string, known *record.Record) {
	for _, gen := range known.ActiveGenerations() {
		m := rep.stores.Pipelines.Find(gen.Definition.Pipeline)
		if m == nil || gen.Trace == nil {
			continue
		}

		for _, t := range gen.Trace.Tables {
			total := m.Dependencies.Usage(name, t.Table).LookupTime
			seen := rep.lookupTimes.Of(name + "/" + t.Table).Swap(int64(total))

			if grown := total - time.Duration(seen); grown > 0 {
				rep.RecordCost(name, record.Cost{Lookups: grown.Seconds()})
			}
		}
	}
}

// addLoadStatus adds a store's cost, throttle and bottleneck. The store's lag must be complete.
func (rep *Reporter) addLoadStatus(one *api.Store, known *record.Record, pipelines []api.Pipeline) {
	h := rep.tallies.Of(one.Name)
	live := rep.stores.Live(one.Name)
	h.mu.Lock()
	one.Cost = h.cost.status(time.Now())
	h.mu.Unlock()

	one.WriteOnly = len(live) > 0 && !live[0].Verifiable
	one.Replica = worstReplicaUse(live)
	one.Throttle = rep.stores.Throttle(one.Pipeline)
	if gen := known.Live; gen != nil && len(live) > 0 && !one.WriteOnly && rep.stores.PipelineConfig(one.Pipeline).BackgroundShare > 0 {
		checked := gen.LoadStartTime()
		if last := gen.Passes.Last; last != nil {
			checked = last.Ended
		}
		one.UncheckedSeconds = new(max(0, time.Since(checked).Seconds()))
	}

	if one.LagSeconds >= minExplainedLag && !known.IsPaused() {
		one.WaitingFor = bottleneckOf(one, live, pipelines)
	}
}

// worstReplicaUse returns the longest wait of all processes and generations, and any fallback.
func worstReplicaUse(live record.Reports) (worst *record.ReplicaUse) {
	for i := range live {
		for _, p := range live[i].Generations {
			if p.Replica == nil {
				continue
			}

			worst = cmp.Or(worst, &record.ReplicaUse{})
			worst.WaitSeconds = max(worst.WaitSeconds, p.Replica.WaitSeconds)
			worst.Fallback = max(worst.Fallback, p.Replica.Fallback) // the same one in any order
		}
	}
	return worst
}

// bottleneckOf returns the stage that has the most lag; "" if the measurements do not say.
func bottleneckOf(one *api.Store, live record.Reports, pipelines []api.Pipeline) record.Bottleneck {
	// If no stage accounts for half of the lag, the lag is that of the consumer group.
	worst, most := record.OnKafka, one.LagSeconds/2
	consider := func(stage record.Bottleneck, lag float64) {
		if lag > most {
			worst, most = stage, lag
		}
	}

	for i := range pipelines {
		if pipelines[i].Name == one.Pipeline {
			consider(record.OnPipeline, pipelines[i].LagSeconds)
		}
	}
	for i := range live {
		p := live[i].Generations[one.Generation]
		consider(p.Bottleneck, p.Lag.Seconds())
	}
	for i := range one.Tables {
		if d := one.Tables[i].Deferred; d != nil {
			consider(record.OnLookups, d.StaleSeconds)
		}
	}
	return worst
}
