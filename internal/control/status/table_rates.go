package status

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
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
func (r *Collector) measureTableRates(ctx context.Context) {
	history := tableHistory{}

	for {
		rates := history.record(r.PipelineSnapshots(), time.Now())
		r.tableRates.Store(&rates)

		if !wait.For(ctx, wait.ClockAlignedPause(tableSampleEvery)) {
			return
		}
	}
}

// ratesOfTables returns the latest rates of a pipeline's tables, or nil if they are not known.
func (r *Collector) ratesOfTables(pipeline string) map[string]float64 {
	if rates := r.tableRates.Load(); rates != nil {
		return maps.Clone((*rates)[pipeline])
	}
	return nil
}

// record adds a sample of each pipeline that this node runs, and returns the rates.
func (h tableHistory) record(snapshots []pipeline.Snapshot, now time.Time) tableRates {
	rates := tableRates{}

	for i := range snapshots {
		s := &snapshots[i]
		if s.LagSeconds < 0 { // the pipeline runs on another node
			delete(h, s.Name)
			continue
		}

		latest := tableSample{now, map[string]uint64{}}
		for key, count := range s.Changes {
			if key.Op != kafkasync.Refreshed {
				latest.changes[key.Table] += count
			}
		}

		earlier := slices.DeleteFunc(h[s.Name], func(old tableSample) bool { return now.Sub(old.at) > recentSpan+tableSampleEvery/2 })
		if len(earlier) > 0 && now.After(earlier[0].at) {
			rates[s.Name] = latest.ratesSince(earlier[0])
		}
		h[s.Name] = append(earlier, latest)
	}

	return rates
}

func (s tableSample) ratesSince(earlier tableSample) map[string]float64 {
	rates, seconds := map[string]float64{}, s.at.Sub(earlier.at).Seconds()

	for table, count := range s.changes {
		if before := earlier.changes[table]; count > before {
			rates[table] = float64(count-before) / seconds
		}
	}
	return rates
}
