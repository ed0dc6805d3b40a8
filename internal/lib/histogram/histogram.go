// Package histogram records durations in buckets, for status and metrics.
//
// Observe searches a few bounds and allocates nothing. A Histogram is not safe for
// concurrent use: to read one while another goroutine writes to it, hold a common
// lock and make a Clone.
package histogram

import "slices"

// Histogram counts durations, in seconds, in buckets. Create one with New.
type Histogram struct {
	Bounds []float64 // upper bounds, inclusive, ascending
	// one for each bound, and one for the durations above the last bound; not cumulative
	Counts []uint64
	Sum    float64
	Count  uint64
}

// New returns an empty histogram with these bounds, which must ascend. The default
// bounds reach from a millisecond to half an hour.
func New(bounds ...float64) Histogram {
	if len(bounds) == 0 {
		bounds = []float64{0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 30, 60, 300, 1800}
	}
	return Histogram{Bounds: slices.Clone(bounds), Counts: make([]uint64, len(bounds)+1)}
}

// Observe records the same duration n times.
func (h *Histogram) Observe(seconds float64, n uint64) {
	at, _ := slices.BinarySearch(h.Bounds, seconds)
	h.Counts[at] += n
	h.Sum += seconds * float64(n)
	h.Count += n
}

// Clone returns a copy that shares no memory with h.
func (h *Histogram) Clone() Histogram {
	c := *h
	c.Bounds = slices.Clone(h.Bounds)
	c.Counts = slices.Clone(h.Counts)
	return c
}
