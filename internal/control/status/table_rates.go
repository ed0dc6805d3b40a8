package status

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

// tableSampleEvery is longer than sampleEvery, because a sample copies the counters of all tables.
const tableSampleEvery = 10 * time.Second

// tableRates maps each pipeline to the changes per second of its tables. It omits idle tables.
type tableRates map[string]map[string]float64

// tableSample holds how many changes of each table a pipeline had published at one time.
type tableSample struct {
	at      time.Time
	changes map[string]uint64
}

// tableHistory holds the samples of the last recentSpan, by pipeline, the oldest first.
type tableHistory map[string][]tableSample

// measureTableRates keeps the rates of the tables current until ctx ends.
func (c *Collector) measureTableRates(ctx context.Context) {
	history := tableHistory{}

	for {
		rates := history.record(c.changesByTable(), time.Now())
		c.tableRates.Store(&rates)

		if !wait.For(ctx, wait.ClockAlignedPause(tableSampleEvery)) {
			return
		}
	}
}

// changesByTable returns the counters of the pipelines that this node runs.
func (c *Collector) changesByTable() map[string]map[string]uint64 {
	all := map[string]map[string]uint64{}

	for i, s := range c.PipelineSnapshots() {
		if s.LagSeconds >= 0 {
			all[s.Name] = c.Pipelines[i].Status.ChangesByTable()
		}
	}
	return all
}

// ratesOfTables returns the latest rates of a pipeline's tables, or nil if they are not known.
func (c *Collector) ratesOfTables(pipeline string) map[string]float64 {
	if rates := c.tableRates.Load(); rates != nil {
		return maps.Clone((*rates)[pipeline])
	}
	return nil
}

// record adds a sample of each pipeline that this node runs, and returns the rates.
func (h tableHistory) record(changes map[string]map[string]uint64, now time.Time) tableRates {
	maps.DeleteFunc(h, func(name string, _ []tableSample) bool { return changes[name] == nil })

	rates := tableRates{}
	for name, counts := range changes {
		latest := tableSample{now, counts}

		earlier := slices.DeleteFunc(h[name], func(old tableSample) bool { return now.Sub(old.at) > recentSpan+tableSampleEvery/2 })
		if len(earlier) > 0 && now.After(earlier[0].at) {
			rates[name] = latest.ratesSince(earlier[0])
		}
		h[name] = append(earlier, latest)
	}

	return rates
}

func (s tableSample) ratesSince(earlier tableSample) map[string]float64 {
	rates := map[string]float64{}
	seconds := s.at.Sub(earlier.at).Seconds()

	for table, count := range s.changes {
		if before := earlier.changes[table]; count > before {
			rates[table] = float64(count-before) / seconds
		}
	}
	return rates
}
