package e2e_test

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
)

// consumerStats holds the statistics of a consumer chaos run.
type consumerStats struct {
	began     time.Time
	rounds    int
	rows      int            // in the table at the last comparison
	times     map[string]int // faults, by kind
	held      [3]int         // stale rows written after a freeze, by pool
	healed    [3]int         // rows that only a delay message repaired, by pool
	staleRows int            // left in the cache that ignores delay messages
}

func (s *consumerStats) note(kind string) { s.times[kind]++ }

// report returns the human-readable summary of a run.
func (cc *consumerChaos) report() string {
	y := cc.stats
	var text strings.Builder

	fmt.Fprintf(&text, "consumers: %d rounds in %s, "+
		"and at the end of each an index and a cache that equal the table (%d rows in the last one)\n",
		y.rounds, time.Since(y.began).Round(time.Second), y.rows)
	fmt.Fprintf(&text, "  %d transactions with %s\n", cc.load.done["transaction"], countsOf(cc.load.done, "transaction"))
	fmt.Fprintf(&text, "  %d consumers ran, %s\n",
		len(cc.pools[indexPool].all)+len(cc.pools[cachePool].all)+len(cc.pools[noDelayPool].all), countsOf(y.times, ""))
	fmt.Fprintf(&text, "  processes that woke up with old rows wrote %d of them to the cache and %d to the index, "+
		"which guards versions and refused them all (of %d refused writes, "+
		"most of them of delay messages behind newer ones)\n",
		y.held[cachePool], y.held[indexPool], cc.pools[indexPool].refused())
	fmt.Fprintf(&text, "  only a delay message has repaired %d rows of the index and %d rows of the cache, "+
		"which guards nothing\n", y.healed[indexPool], y.healed[cachePool])
	fmt.Fprintf(&text, "  a cache beside it, whose consumers ignore delay messages, "+
		"ended with %d rows that are wrong\n", y.staleRows)
	return text.String()
}

// countsOf formats counts, sorted by name, and leaves out the name but.
func countsOf(times map[string]int, except string) string {
	var all []string
	for _, kind := range slices.Sorted(maps.Keys(times)) {
		if kind != except {
			all = append(all, fmt.Sprintf("%d x %s", times[kind], kind))
		}
	}
	return strings.Join(all, ", ")
}
