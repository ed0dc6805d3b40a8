package stream

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/bench/report"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// The programs that are compared, as the report names them.
const (
	ours             = "kafkasync to Kafka"
	backfillLabel    = "kafkasync's backfill"
	recvlogicalLabel = "pg_recvlogical to /dev/null"
	bareLabel        = "librdkafka alone"
	idScanLabel      = "the ids alone, to nowhere"
)

// The workloads whose names contain no size.
const (
	commitLabel = "one UPDATE, from its COMMIT to the last message"
	sameRecords = "same records, no database"
)

// The conditions under which a latency is measured. Each ends the caption of a table.
const (
	quiet                    = ""
	busyCores                = ", while other processes kept all cores busy"
	touched                  = " about a row that the written one touches"
	duringBackfills          = ", while backfills of the table went on at 20000 rows a second, as they do by default"
	duringUnlimitedBackfills = ", while they went on at full speed"
)

// results holds the measurements, round by round.
type results struct {
	samples   map[series][]sample
	latencies map[series][]Latency
}

// series identifies the measurements of a program on a workload, or under a condition.
type series struct{ workload, program string }

func newResults() *results { return &results{map[series][]sample{}, map[series][]Latency{}} }

func (r *results) addSample(workload, program string, s sample) {
	key := series{workload, program}
	r.samples[key] = append(r.samples[key], s)
}

func (r *results) addLatency(program, condition string, l Latency) {
	key := series{condition, program}
	r.latencies[key] = append(r.latencies[key], l)
}

// markdown returns the report. programs are the names of the contenders.
func (r *results) markdown(programs []string) string {
	var text strings.Builder
	text.WriteString("\nMedians; in brackets the slowest and the fastest round. A ratio is the median of the rounds' ratios.\n" +
		"All others are Kafka, where it takes part, this program, and strangers: " +
		"beside a bare reader of a log, next to nothing on a quiet machine.\n\n")
	r.writeThroughputs(&text)

	if len(programs) > 1 {
		r.writeComparison(&text, programs)
	}

	for _, condition := range []string{quiet, busyCores, touched, duringBackfills, duringUnlimitedBackfills} {
		r.writeLatencies(&text, condition)
	}
	return text.String()
}

func (r *results) writeThroughputs(text *strings.Builder) {
	text.WriteString(report.Header("workload", "reader", "rows/s", "ratio", "to "+bareLabel, "CPU us/row", "of it librdkafka's threads",
		"the server's sender CPU us/row", "all others CPU us/row", "peak memory MB"))

	rows := func(key series) int { return r.samples[key][0].rows }
	order := func(a, b series) int {
		return cmp.Or(cmp.Compare(rows(b), rows(a)), cmp.Compare(a.workload, b.workload), cmp.Compare(b.program, a.program))
	}

	bare := series{sameRecords, bareLabel}
	for _, key := range slices.SortedFunc(maps.Keys(r.samples), order) {
		rates := r.rates(key)
		median := func(format string, f func(sample) float64) string {
			return report.UnlessZero(format, report.Median(slicesx.Map(r.samples[key], f)))
		}

		// A workload has at most one of these baselines.
		baseline := append(r.rates(series{key.workload, recvlogicalLabel}), r.rates(series{key.workload, idScanLabel})...)

		// Compare with the bare producer only if both wrote the same number of records, which
		// excludes the workload of single-row transactions.
		toBare := ""
		if key != bare && r.samples[bare] != nil && rows(key) == rows(bare) {
			toBare = spread("%.2f", report.Ratios(rates, r.rates(bare)))
		}

		text.WriteString(report.Row(
			key.workload,
			key.program,
			spread("%.0f", rates),
			spread("%.2f", report.Ratios(rates, baseline)),
			toBare,
			median("%.1f", sample.cpuPerRow),
			median("%.1f", func(s sample) float64 { return s.microsecondsPerRow(s.librdkafka) }),
			median("%.1f", func(s sample) float64 { return s.microsecondsPerRow(s.sender) }),
			median("%.1f", func(s sample) float64 { return s.microsecondsPerRow(s.others) }),
			median("%.0f", sample.peakMegabytes),
		))
	}
}

func (r *results) rates(key series) []float64 {
	return slicesx.Map(r.samples[key], sample.rowsPerSecond)
}

// writeComparison prints the medians of each contender, and how many times better kafkasync did.
func (r *results) writeComparison(text *strings.Builder, programs []string) {
	text.WriteString("\nBeside other programs. In brackets, how many times better kafkasync did: the median of the rounds' ratios.\n\n")
	text.WriteString(report.Header("program", "rows/s after COMMIT", "CPU us/row", "peak memory MB",
		"p50 ms", "p99 ms", "p50 ms, cores busy", "p99 ms, cores busy"))

	own := r.compared(ours)
	for _, program := range programs {
		cells := []string{program}
		for i, c := range r.compared(program) {
			cells = append(cells, c.format(own[i], program != ours))
		}
		text.WriteString(report.Row(cells...))
	}
}

// figure is a cell of the comparison.
type figure struct {
	rounds         []float64
	decimals       int
	higherIsBetter bool
}

func (r *results) compared(program string) []figure {
	commits := r.samples[series{commitLabel, program}]
	all := []figure{
		{slicesx.Map(commits, sample.rowsPerSecond), 0, true},
		{slicesx.Map(commits, sample.cpuPerRow), 1, false},
		{slicesx.Map(commits, sample.peakMegabytes), 0, false},
	}

	for _, condition := range []string{quiet, busyCores} {
		rounds := r.latencies[series{condition, program}]
		all = append(all,
			figure{slicesx.Map(rounds, func(l Latency) float64 { return l.p50 }), 1, false},
			figure{slicesx.Map(rounds, func(l Latency) float64 { return l.p99 }), 1, false})
	}
	return all
}

func (f figure) format(own figure, withRatio bool) string {
	if len(f.rounds) == 0 {
		return ""
	}

	text := fmt.Sprintf("%.*f", f.decimals, report.Median(f.rounds))
	if !withRatio {
		return text
	}

	better := report.Ratios(f.rounds, own.rounds)
	if f.higherIsBetter {
		better = report.Ratios(own.rounds, f.rounds)
	}
	return fmt.Sprintf("%s (%.1f)", text, report.Median(better))
}

// writeLatencies prints kafkasync's latency under a condition, if it was measured.
func (r *results) writeLatencies(text *strings.Builder, condition string) {
	rounds := r.latencies[series{condition, ours}]
	if len(rounds) == 0 {
		return
	}

	cell := func(format string, f func(Latency) float64) string { return spread(format, slicesx.Map(rounds, f)) }

	fmt.Fprintf(text, "\nFrom the moment a writer knew of its commit until a consumer had the message%s:\n\n", condition)
	text.WriteString(report.Header("transactions/s", "p50 ms", "p99 ms", "slowest ms", "kafkasync's CPU", "peak memory MB"))
	text.WriteString(report.Row(
		cell("%.0f", func(l Latency) float64 { return l.rate }),
		cell("%.1f", func(l Latency) float64 { return l.p50 }),
		cell("%.1f", func(l Latency) float64 { return l.p99 }),
		cell("%.1f", func(l Latency) float64 { return l.max }),
		cell("%.0f %%", func(l Latency) float64 { return l.cpu }),
		cell("%.0f", func(l Latency) float64 { return l.peak }),
	))
	fmt.Fprintf(text, "\n%d messages a round; the CPU is that of one core.\n", rounds[0].messages)
}

// spread formats the median, the least and the greatest of the values, if there are any.
func spread(format string, values []float64) string {
	if len(values) == 0 {
		return ""
	}
	return fmt.Sprintf(format+" ("+format+" to "+format+")", report.Median(values), slices.Min(values), slices.Max(values))
}
