package raftstate

import "sync"

// grants remembers, for each pipeline, the last unbroken series of leases that this process got.
type grants struct {
	mu     sync.Mutex
	series map[string]epochRange
}

type epochRange struct{ first, last uint64 }

// add records a lease, and returns the first epoch of its series.
func (g *grants) add(pipeline string, epoch uint64) (first uint64) {
	g.mu.Lock()
	defer g.mu.Unlock()

	held, known := g.series[pipeline]
	if !known || held.last+1 != epoch {
		held.first = epoch
	}
	held.last = epoch

	if g.series == nil {
		g.series = map[string]epochRange{}
	}
	g.series[pipeline] = held
	return held.first
}
