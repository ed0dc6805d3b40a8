package main

import (
	"fmt"
	"strings"
	"time"
)

// clusterResult is one measurement of a case.
type clusterResult struct {
	latency

	rowsPerSecond float64 // of the large statement
	brokerCPU     float64 // the three brokers' share of one core
	late          lateness
}

// clusterResults holds the rounds of each contender and case.
type clusterResults map[[2]string][]clusterResult

func (all clusterResults) add(contender string, c clusterCase, r clusterResult) {
	key := [2]string{contender, c.name}
	all[key] = append(all[key], r)
}

// median returns the median of each figure, and the earliest delay message of all rounds. It
// returns false if the contender was not measured.
func (all clusterResults) median(contender string, c clusterCase) (m clusterResult, ok bool) {
	rounds := all[[2]string{contender, c.name}]
	if len(rounds) == 0 {
		return m, false
	}

	median := func(f func(clusterResult) float64) float64 { return medianOfSorted(sortedValues(rounds, f)) }
	m.p50 = time.Duration(median(func(r clusterResult) float64 { return float64(r.p50) }))
	m.p99 = time.Duration(median(func(r clusterResult) float64 { return float64(r.p99) }))
	m.rate = median(func(r clusterResult) float64 { return r.rate })
	m.rowsPerSecond = median(func(r clusterResult) float64 { return r.rowsPerSecond })

	m.peakBytes = int64(median(func(r clusterResult) float64 { return float64(r.peakBytes) }))
	m.cpu = median(func(r clusterResult) float64 { return r.cpu })
	m.brokerCPU = median(func(r clusterResult) float64 { return r.brokerCPU })

	m.late.messages = int(median(func(r clusterResult) float64 { return float64(r.late.messages) }))
	m.late.p99 = time.Duration(median(func(r clusterResult) float64 { return float64(r.late.p99) }))
	m.late.least = time.Duration(sortedValues(rounds, func(r clusterResult) float64 { return float64(r.late.least) })[0])
	return m, true
}

// markdown returns three tables, each with a row for each case.
func (all clusterResults) markdown(o clusterOptions, cases []clusterCase) string {
	var text strings.Builder
	fmt.Fprintf(&text, "\nThree brokers, TLS to the database, SASL_SSL to Kafka: %t. Medians of the rounds.\n", o.secure)
	columns := fmt.Sprintf(" `delay: %s` | `delay: 0` | the same through the library | tuned Debezium | the writer publishes |\n", o.delay)

	text.WriteString("\nFrom COMMIT to the consumer, p50 / p99:\n\n")
	text.WriteString("| case | tables | changes/s | round trip |" + columns + "|---|---|---|---|---|---|---|---|---|\n")
	for _, c := range cases {
		fmt.Fprintf(&text, "| `%s` | %d | %.0d | %s | %s |\n", c.name, c.tables, c.rate*c.width, c.roundTrip, all.cells(c, c.formatSpeed))
	}

	text.WriteString("\nCPU in percent of a core, and peak memory:\n\n")
	text.WriteString("| case |" + columns + "|---|---|---|---|---|---|\n")
	for _, c := range cases {
		fmt.Fprintf(&text, "| `%s` | %s |\n", c.name, all.cells(c, clusterResult.formatCost))
	}

	text.WriteString("\nRatios:\n\n")
	text.WriteString("| case | with delay / Debezium | without / Debezium | with / without | the same for the brokers' CPU | library / franz-go | with delay / the writer |\n")
	text.WriteString("|---|---|---|---|---|---|---|\n")
	for _, c := range cases {
		fmt.Fprintf(&text, "| `%s` | %s | %s | %s | %s | %s | %s |\n", c.name,
			all.ratio(c, withDelay, peerDebezium, c.speedRatio),
			all.ratio(c, withoutDelay, peerDebezium, c.speedRatio),
			all.ratio(c, withDelay, withoutDelay, c.speedRatio),
			all.ratio(c, withDelay, withoutDelay, brokerCPURatio),
			all.ratio(c, withLibrary, withoutDelay, c.speedRatio),
			all.ratio(c, withDelay, ownWriter, c.speedRatio))
	}
	return text.String()
}

// cells returns one cell for each contender, which is empty if it was not measured.
func (all clusterResults) cells(c clusterCase, format func(clusterResult) string) string {
	cells := make([]string, len(clusterContenders()))
	for i, contender := range clusterContenders() {
		if m, ok := all.median(contender, c); ok {
			cells[i] = format(m)
		}
	}
	return strings.Join(cells, " | ")
}

// ratio compares two contenders. It returns "" unless both were measured.
func (all clusterResults) ratio(c clusterCase, first, second string, format func(a, b clusterResult) string) string {
	a, hasFirst := all.median(first, c)
	b, hasSecond := all.median(second, c)
	if !hasFirst || !hasSecond {
		return ""
	}
	return format(a, b)
}

func (c clusterCase) speedRatio(a, b clusterResult) string {
	if c.isStatement() {
		return fmt.Sprintf("%.2f times the rows/s", a.rowsPerSecond/b.rowsPerSecond)
	}
	return fmt.Sprintf("%.2f / %.2f", a.p50.Seconds()/b.p50.Seconds(), a.p99.Seconds()/b.p99.Seconds())
}

func brokerCPURatio(a, b clusterResult) string { return fmt.Sprintf("%.2f", a.brokerCPU/b.brokerCPU) }

func (c clusterCase) formatSpeed(r clusterResult) string {
	if c.isStatement() {
		return fmt.Sprintf("%.0f rows/s", r.rowsPerSecond)
	}

	text := fmt.Sprintf("%.1f / %.0f ms", milliseconds(r.p50), milliseconds(r.p99))
	if r.late.messages > 0 {
		text += fmt.Sprintf("; delay messages from %.0f ms late, p99 %.0f ms", milliseconds(r.late.least), milliseconds(r.late.p99))
	}
	if r.rate < 0.95*float64(c.rate) {
		text += fmt.Sprintf(" (the database reached only %.0f changes/s)", r.rate*float64(c.width))
	}
	return text
}

func (r clusterResult) formatCost() string {
	brokers := fmt.Sprintf("brokers %.0f%%", 100*r.brokerCPU)
	if r.peakBytes == 0 { // there is no connector
		return brokers
	}
	return fmt.Sprintf("%.0f%%, %.0f MB; %s", 100*r.cpu, megabytes(r.peakBytes), brokers)
}
