package cluster

import (
	"fmt"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/bench/report"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// result is one measurement of a case.
type result struct {
	p50, p99      float64 // milliseconds
	rate          float64 // achieved transactions per second
	rowsPerSecond float64 // of the large statement
	late          lateness

	cpu, brokerCPU float64 // in percent of one core: the connector, and the three brokers
	peak           float64 // the connector's memory in MB
}

// results holds the rounds of each contender and case.
type results map[[2]string][]result

func (rs results) add(contender string, w workload, r result) {
	key := [2]string{contender, w.name}
	rs[key] = append(rs[key], r)
}

// median returns the median of each figure, and the earliest delay message of all rounds. It
// returns false if the contender was not measured.
func (rs results) median(contender string, w workload) (result, bool) {
	rounds := rs[[2]string{contender, w.name}]
	if len(rounds) == 0 {
		return result{}, false
	}

	median := func(f func(result) float64) float64 { return report.Median(slicesx.Map(rounds, f)) }
	return result{
		p50:           median(func(r result) float64 { return r.p50 }),
		p99:           median(func(r result) float64 { return r.p99 }),
		rate:          median(func(r result) float64 { return r.rate }),
		rowsPerSecond: median(func(r result) float64 { return r.rowsPerSecond }),
		late: lateness{
			messages: int(median(func(r result) float64 { return float64(r.late.messages) })),
			least:    slices.Min(slicesx.Map(rounds, func(r result) float64 { return r.late.least })),
			p99:      median(func(r result) float64 { return r.late.p99 }),
		},
		cpu:       median(func(r result) float64 { return r.cpu }),
		brokerCPU: median(func(r result) float64 { return r.brokerCPU }),
		peak:      median(func(r result) float64 { return r.peak }),
	}, true
}

// markdown returns three tables, each with a row for each case.
func (rs results) markdown(o *Options, cases []workload) string {
	var text strings.Builder
	fmt.Fprintf(&text, "\nThree brokers, TLS to the database, SASL_SSL to Kafka: %t. Medians of the rounds.\n", o.secure)
	columns := fmt.Sprintf(" `delay: %s` | `delay: 0` | the same through the library | the writer publishes | "+
		"tuned Debezium, 3 partitions | 1 partition | 12 partitions |\n", o.delay)

	text.WriteString("\nFrom COMMIT to the consumer, p50 / p99:\n\n")
	text.WriteString("| case | tables | changes/s | round trip |" + columns + strings.Repeat("|---", 4+len(contenderNames())) + "|\n")
	for _, w := range cases {
		fmt.Fprintf(&text, "| `%s` | %d | %.0d | %s | %s |\n", w.name, w.tables, w.rate*w.width, w.roundTrip, rs.cells(w, w.formatSpeed))
	}

	text.WriteString("\nCPU in percent of a core, and peak memory:\n\n")
	text.WriteString("| case |" + columns + strings.Repeat("|---", 1+len(contenderNames())) + "|\n")
	for _, w := range cases {
		fmt.Fprintf(&text, "| `%s` | %s |\n", w.name, rs.cells(w, result.formatCost))
	}

	text.WriteString("\nRatios:\n\n")
	text.WriteString(report.Header("case", "with delay / Debezium with 3 partitions", "with 1", "with 12", "with / without delay",
		"the same for the brokers' CPU", "library / franz-go", "with delay / the writer"))
	for _, w := range cases {
		fmt.Fprintf(&text, "| `%s` | %s | %s | %s | %s | %s | %s | %s |\n", w.name,
			rs.ratio(w, withDelay, peerWithEqual, w.speedRatio),
			rs.ratio(w, withDelay, peerWithOne, w.speedRatio),
			rs.ratio(w, withDelay, peerWithTwelve, w.speedRatio),
			rs.ratio(w, withDelay, withoutDelay, w.speedRatio),
			rs.ratio(w, withDelay, withoutDelay, brokerCPURatio),
			rs.ratio(w, withLibrary, withoutDelay, w.speedRatio),
			rs.ratio(w, withDelay, ownWriter, w.speedRatio))
	}
	return text.String()
}

// cells returns one cell for each contender, which is empty if it was not measured.
func (rs results) cells(w workload, format func(result) string) string {
	cells := make([]string, len(contenderNames()))
	for i, contender := range contenderNames() {
		if m, ok := rs.median(contender, w); ok {
			cells[i] = format(m)
		}
	}
	return strings.Join(cells, " | ")
}

// ratio compares two contenders. It returns "" unless both were measured.
func (rs results) ratio(w workload, first, second string, format func(a, b result) string) string {
	a, hasFirst := rs.median(first, w)
	b, hasSecond := rs.median(second, w)
	if !hasFirst || !hasSecond {
		return ""
	}
	return format(a, b)
}

func (w workload) speedRatio(a, b result) string {
	if w.isStatement() {
		return fmt.Sprintf("%.2f times the rows/s", a.rowsPerSecond/b.rowsPerSecond)
	}
	return fmt.Sprintf("%.2f / %.2f", a.p50/b.p50, a.p99/b.p99)
}

func brokerCPURatio(a, b result) string { return fmt.Sprintf("%.2f", a.brokerCPU/b.brokerCPU) }

func (w workload) formatSpeed(r result) string {
	if w.isStatement() {
		return fmt.Sprintf("%.0f rows/s", r.rowsPerSecond)
	}

	text := fmt.Sprintf("%.1f / %.0f ms", r.p50, r.p99)
	if r.late.messages > 0 {
		text += fmt.Sprintf("; delay messages from %.0f ms late, p99 %.0f ms", r.late.least, r.late.p99)
	}
	if r.rate < 0.95*float64(w.rate) {
		text += fmt.Sprintf(" (the database reached only %.0f changes/s)", r.rate*float64(w.width))
	}
	return text
}

func (r result) formatCost() string {
	brokers := fmt.Sprintf("brokers %.0f%%", r.brokerCPU)
	if r.peak == 0 { // there is no connector
		return brokers
	}
	return fmt.Sprintf("%.0f%%, %.0f MB; %s", r.cpu, r.peak, brokers)
}
