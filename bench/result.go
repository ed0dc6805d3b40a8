package main

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"
)

// sample is one measurement.
type sample struct {
	rows int
	took time.Duration
	// CPU times of the process, of its librdkafka threads (included in cpu), and of the WAL sender
	// or binlog dump thread.
	cpu, librdkafka, sender time.Duration
	// the CPU time of all other processes: Kafka, this program and unrelated ones
	others time.Duration
	peak   int64 // peak memory in bytes; 0 if unknown
}

func (s sample) rowsPerSecond() float64 { return float64(s.rows) / s.took.Seconds() }

func (s sample) microsecondsPerRow(d time.Duration) float64 {
	return float64(d.Nanoseconds()) / 1000 / float64(s.rows)
}

func (s sample) String() string {
	return fmt.Sprintf("%.0f rows/s, %.1f us of CPU a row (librdkafka's threads %.1f), the server's sender %.1f, others %.1f, %.0f MB",
		s.rowsPerSecond(), s.microsecondsPerRow(s.cpu), s.microsecondsPerRow(s.librdkafka), s.microsecondsPerRow(s.sender), s.microsecondsPerRow(s.others), megabytes(s.peak))
}

func megabytes(n int64) float64 { return float64(n) / 1e6 }

// sampleSeries holds the measurements of one reader on one workload, round by round.
type sampleSeries struct {
	workload, reader string
	samples          []sample
}

type benchReport struct {
	about                   [][2]string
	programs                []string // the publishers, kafkasync first
	lines                   []*sampleSeries
	latencies               map[string][]latency // by program and round; empty if not measured
	busy                    map[string][]latency // the same, while other processes keep all cores busy
	touchLatencies          []latency            // of parent rows that touches republish
	duringBackfill          []latency            // of changed rows, during backfills at the default rate
	duringUnlimitedBackfill []latency            // the same, during backfills without a limit
}

func newBenchReport(about [][2]string) *benchReport {
	return &benchReport{about: about, latencies: map[string][]latency{}, busy: map[string][]latency{}}
}

func (r *benchReport) addSample(workload, reader string, s sample) {
	l := r.seriesFor(workload, reader)
	if l == nil {
		l = &sampleSeries{workload: workload, reader: reader}
		r.lines = append(r.lines, l)
	}
	l.samples = append(l.samples, s)
}

func (r *benchReport) seriesFor(workload, reader string) *sampleSeries {
	for _, l := range r.lines {
		if l.workload == workload && l.reader == reader {
			return l
		}
	}
	return nil
}

func (l *sampleSeries) median(f func(sample) float64) float64 {
	return medianOfSorted(sortedValues(l.samples, f))
}

// medianThroughputRatio returns the median of the per-round ratios to base. The ratio of the
// medians would be noisier, because rounds differ more than the two measurements within a round.
func (l *sampleSeries) medianThroughputRatio(base *sampleSeries) float64 {
	return medianOfSorted(l.throughputRatiosByRound(base))
}

func (l *sampleSeries) throughputRatiosByRound(base *sampleSeries) []float64 {
	ratios := make([]float64, 0, len(l.samples))
	for i := range min(len(l.samples), len(base.samples)) {
		ratios = append(ratios, l.samples[i].rowsPerSecond()/base.samples[i].rowsPerSecond())
	}
	slices.Sort(ratios)
	return ratios
}

// sortedValues returns the values of f for all elements, in ascending order.
func sortedValues[T any](all []T, f func(T) float64) []float64 {
	values := make([]float64, len(all))
	for i, v := range all {
		values[i] = f(v)
	}
	slices.Sort(values)
	return values
}

// medianOfSorted returns the median of sorted values. If their number is even, it is the mean of
// the two middle ones.
func medianOfSorted(sorted []float64) float64 {
	n := len(sorted)
	return (sorted[(n-1)/2] + sorted[n/2]) / 2
}

func (r *benchReport) markdown() string {
	var text strings.Builder
	text.WriteString("| | |\n|---|---|\n")
	for _, a := range r.about {
		fmt.Fprintf(&text, "| %s | %s |\n", a[0], a[1])
	}
	if len(r.lines) == 0 { // only the stores were measured
		return text.String()
	}
	text.WriteString("\nMedians; in brackets the slowest and the fastest round. A ratio is the median of the rounds' ratios.\n" +
		"All others are Kafka, where it takes part, this program, and strangers: beside a bare reader of a log, next to nothing on a quiet machine.\n\n")
	r.writeReadersTable(&text)
	r.writeCompetitorsTable(&text)
	writeLatencyTable(&text, r.latencies[ours], "")
	writeLatencyTable(&text, r.busy[ours], ", while other processes kept all cores busy")
	writeLatencyTable(&text, r.touchLatencies, " about a row that the written one touches")
	writeLatencyTable(&text, r.duringBackfill, fmt.Sprintf(", while backfills of the table went on at %d rows a second, as they do by default", defaultBackfillRate))
	writeLatencyTable(&text, r.duringUnlimitedBackfill, ", while they went on at full speed")
	return text.String()
}

func (r *benchReport) writeReadersTable(text *strings.Builder) {
	text.WriteString("| workload | reader | rows/s | ratio | to " + bareProducer + " | CPU us/row | of it librdkafka's threads | the server's sender CPU us/row | all others CPU us/row | peak memory MB |\n")
	text.WriteString("|---|---|---|---|---|---|---|---|---|---|\n")
	slices.SortStableFunc(r.lines, func(a, b *sampleSeries) int {
		return cmp.Or(cmp.Compare(b.samples[0].rows, a.samples[0].rows), cmp.Compare(a.workload, b.workload), cmp.Compare(b.reader, a.reader))
	})
	for _, l := range r.lines {
		r.writeRow(text, l)
	}
}

// baselineOf returns the baseline that l is compared with: pg_recvlogical or a plain read of all
// ids, on the same workload. It returns nil if there is none.
func (r *benchReport) baselineOf(l *sampleSeries) *sampleSeries {
	return cmp.Or(r.seriesFor(l.workload, recvlogical), r.seriesFor(l.workload, idScanLabel))
}

func (r *benchReport) writeRow(text *strings.Builder, l *sampleSeries) {
	rates := sortedValues(l.samples, sample.rowsPerSecond)
	fmt.Fprintf(text, "| %s | %s | %.0f (%.0f to %.0f) |", l.workload, l.reader, medianOfSorted(rates), rates[0], rates[len(rates)-1])
	r.writeRatioCell(text, l, r.baselineOf(l))
	// Compare with the bare producer only if both wrote the same number of records, which excludes
	// the workload of single-row transactions.
	if p := r.seriesFor(sameRecords, bareProducer); p != nil && p != l && l.samples[0].rows == p.samples[0].rows {
		r.writeRatioCell(text, l, p)
	} else {
		text.WriteString(" |")
	}
	column := func(format string, f func(sample) float64) {
		if v := l.median(f); v > 0 {
			fmt.Fprintf(text, " "+format, v)
		}
		text.WriteString(" |")
	}
	column("%.1f", func(s sample) float64 { return s.microsecondsPerRow(s.cpu) })
	column("%.1f", func(s sample) float64 { return s.microsecondsPerRow(s.librdkafka) })
	column("%.1f", func(s sample) float64 { return s.microsecondsPerRow(s.sender) })
	column("%.1f", func(s sample) float64 { return s.microsecondsPerRow(s.others) })
	column("%.0f", func(s sample) float64 { return megabytes(s.peak) })
	text.WriteString("\n")
}

// writeRatioCell prints a table cell with the throughput of l relative to base. The cell is empty
// if base is nil.
func (r *benchReport) writeRatioCell(text *strings.Builder, l, base *sampleSeries) {
	if base != nil {
		ratios := l.throughputRatiosByRound(base)
		fmt.Fprintf(text, " %.2f (%.2f to %.2f)", medianOfSorted(ratios), ratios[0], ratios[len(ratios)-1])
	}
	text.WriteString(" |")
}

// writeLatencyTable prints the medians of the rounds, if there are any.
func writeLatencyTable(text *strings.Builder, rounds []latency, captionSuffix string) {
	if len(rounds) == 0 {
		return
	}
	fmt.Fprintf(text, "\nFrom the moment a writer knew of its commit until a consumer had the message%s:\n\n", captionSuffix)
	text.WriteString("| transactions/s | p50 ms | p99 ms | slowest ms | kafkasync's CPU | peak memory MB |\n|---|---|---|---|---|---|\n|")
	column := func(format string, f func(latency) float64) {
		values := sortedValues(rounds, f)
		fmt.Fprintf(text, " "+format+" ("+format+" to "+format+") |", medianOfSorted(values), values[0], values[len(values)-1])
	}
	column("%.0f", func(l latency) float64 { return l.rate })
	column("%.1f", func(l latency) float64 { return milliseconds(l.p50) })
	column("%.1f", func(l latency) float64 { return milliseconds(l.p99) })
	column("%.1f", func(l latency) float64 { return milliseconds(l.max) })
	column("%.0f %%", func(l latency) float64 { return l.cpu * 100 })
	column("%.0f", func(l latency) float64 { return megabytes(l.peakBytes) })
	fmt.Fprintf(text, "\n\n%d messages a round; the CPU is that of one core.\n", rounds[0].messages)
}

// metricColumn describes one column of the table that compares kafkasync with competing programs.
type metricColumn struct {
	title, format  string
	of             func(r *benchReport, program string) []float64 // one value for each round
	higherIsBetter bool                                           // a higher value is better
}

func reportMetricColumns() []metricColumn {
	commit := func(f func(sample) float64) func(*benchReport, string) []float64 {
		return func(r *benchReport, program string) []float64 {
			if l := r.seriesFor(bulkUpdateLabel, program); l != nil {
				return mapValues(l.samples, f)
			}
			return nil
		}
	}
	trip := func(f func(latency) float64) func(*benchReport, string) []float64 {
		return func(r *benchReport, program string) []float64 { return mapValues(r.latencies[program], f) }
	}
	busy := func(f func(latency) float64) func(*benchReport, string) []float64 {
		return func(r *benchReport, program string) []float64 { return mapValues(r.busy[program], f) }
	}
	return []metricColumn{
		{"rows/s after COMMIT", "%.0f", commit(sample.rowsPerSecond), true},
		{"CPU us/row", "%.1f", commit(func(s sample) float64 { return s.microsecondsPerRow(s.cpu) }), false},
		{"peak memory MB", "%.0f", commit(func(s sample) float64 { return megabytes(s.peak) }), false},
		{"p50 ms", "%.1f", trip(func(l latency) float64 { return milliseconds(l.p50) }), false},
		{"p99 ms", "%.1f", trip(func(l latency) float64 { return milliseconds(l.p99) }), false},
		{"p50 ms, cores busy", "%.1f", busy(func(l latency) float64 { return milliseconds(l.p50) }), false},
		{"p99 ms, cores busy", "%.1f", busy(func(l latency) float64 { return milliseconds(l.p99) }), false},
	}
}

func mapValues[T any](all []T, f func(T) float64) []float64 {
	values := make([]float64, len(all))
	for i, v := range all {
		values[i] = f(v)
	}
	return values
}

// writeCompetitorsTable prints the comparison with the programs selected with the -peer flag, if
// there are any.
func (r *benchReport) writeCompetitorsTable(text *strings.Builder) {
	if len(r.programs) < 2 {
		return
	}
	text.WriteString("\nBeside other programs. In brackets, how many times better kafkasync did: the median of the rounds' ratios.\n\n| program |")
	for _, m := range reportMetricColumns() {
		text.WriteString(" " + m.title + " |")
	}
	text.WriteString("\n|---" + strings.Repeat("|---", len(reportMetricColumns())) + "|\n")
	for _, program := range r.programs {
		text.WriteString("| " + program + " |")
		for _, m := range reportMetricColumns() {
			text.WriteString(m.formatCell(r, program) + " |")
		}
		text.WriteString("\n")
	}
}

// formatCell returns the table cell for one benchmarked program: the median of this metric over all
// rounds. For a competitor, the cell also shows the median ratio to kafkasync, in parentheses.
func (m metricColumn) formatCell(r *benchReport, program string) string {
	values := m.of(r, program)
	if len(values) == 0 {
		return ""
	}
	var ratios []float64
	for i, own := range m.of(r, ours) {
		ratio := values[i] / own
		if m.higherIsBetter {
			ratio = own / values[i]
		}
		ratios = append(ratios, ratio)
	}
	slices.Sort(values)
	slices.Sort(ratios)
	text := fmt.Sprintf(" "+m.format, medianOfSorted(values))
	if program != ours {
		text += fmt.Sprintf(" (%.1f)", medianOfSorted(ratios))
	}
	return text
}
