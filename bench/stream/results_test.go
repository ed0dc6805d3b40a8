package stream

import (
	"strings"
	"testing"
	"time"
)

// The rounds differ by a factor of ten, the readers within a round by two, so the ratio must be
// two.
func TestThroughputRatio_ComparesSamplesOfSameRound(t *testing.T) {
	r := newResults()
	for _, took := range []time.Duration{time.Second, 10 * time.Second, 3 * time.Second} {
		r.addSample("bulk", recvlogicalLabel, sample{rows: 1000, took: 2 * took})
		r.addSample("bulk", ours, sample{rows: 1000, took: took})
		r.addSample(sameRecords, bareLabel, sample{rows: 1000, took: took / 2})
	}

	const want = "| bulk | kafkasync to Kafka | 333 (100 to 1000) | 2.00 (2.00 to 2.00) | 0.50 (0.50 to 0.50) |"
	if got := r.markdown(nil); !strings.Contains(got, want) {
		t.Errorf("got %s, want the median, the slowest and the fastest round, and both ratios", got)
	}
}

// Rows/s are better when they are higher, all else when it is lower. The rounds differ by a factor
// of ten.
func TestReport_ComparesCompetitorsUsingSamplesOfSameRound(t *testing.T) {
	r := newResults()
	for _, n := range []time.Duration{1, 10, 3} {
		r.addSample(commitLabel, ours, sample{rows: 1000, took: n * time.Second, cpu: n * time.Millisecond, peak: 50e6})
		r.addSample(commitLabel, "peer", sample{
			rows: 1000, took: 4 * n * time.Second, cpu: 5 * n * time.Millisecond, peak: 100e6,
		})
		r.addLatency("peer", quiet, Latency{p50: 6 * float64(n), p99: 14 * float64(n)})
		r.addLatency(ours, quiet, Latency{p50: float64(n), p99: 2 * float64(n)})
	}

	got := r.markdown([]string{ours, "peer"})
	for _, want := range []string{
		"| " + ours + " | 333 | 3.0 | 50 | 3.0 | 6.0 | | |\n",
		"| peer | 83 (4.0) | 15.0 (5.0) | 100 (2.0) | 18.0 (6.0) | 42.0 (7.0) | | |\n",
	} {
		if !strings.Contains(got, want) {
			t.Errorf("got\n%s\nwant %q in it", got, want)
		}
	}
}
