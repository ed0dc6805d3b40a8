// Package report turns measurements into the figures and Markdown tables of the report.
package report

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// Median returns the middle value, or the mean of the two middle ones.
func Median(values []float64) float64 {
	sorted := slices.Sorted(slices.Values(values))
	n := len(sorted)
	return (sorted[(n-1)/2] + sorted[n/2]) / 2
}

// Ratios divides the values of each round. The ratio of the medians would be noisier, because
// rounds differ more than the two measurements within a round.
func Ratios(values, base []float64) (all []float64) {
	for i := range min(len(values), len(base)) {
		all = append(all, values[i]/base[i])
	}
	return all
}

// Percentile returns the p-th percentile, by the nearest-rank method.
func Percentile(values []time.Duration, p int) time.Duration {
	sorted := slices.Sorted(slices.Values(values))
	return sorted[max(0, (len(sorted)*p+99)/100-1)]
}

// PercentileMillis returns the p-th percentile in milliseconds.
func PercentileMillis(values []time.Duration, p int) float64 { return Millis(Percentile(values, p)) }

// Millis returns a duration in milliseconds.
func Millis(d time.Duration) float64 { return float64(d.Microseconds()) / 1000 }

// Megabytes returns a number of bytes in MB.
func Megabytes(n int64) float64 { return float64(n) / 1e6 }

// Header returns the first two lines of a table.
func Header(titles ...string) string {
	return Row(titles...) + strings.Repeat("|---", len(titles)) + "|\n"
}

// Row returns a line of a table.
func Row(cells ...string) string {
	var line strings.Builder
	for _, cell := range cells {
		line.WriteString(strings.TrimSuffix("| "+cell, " ") + " ")
	}
	return line.String() + "|\n"
}

// UnlessZero formats a figure. It returns an empty cell for a figure that was not measured.
func UnlessZero(format string, v float64) string {
	if v <= 0 {
		return ""
	}
	return fmt.Sprintf(format, v)
}
