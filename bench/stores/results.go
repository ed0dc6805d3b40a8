package stores

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/bench/report"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// values holds what was measured in one round, by the label of the report's row.
type values map[string]float64

// row is a row of the report.
type row struct {
	label    string
	decimals int
}

// column is one setup of the report.
type column struct {
	title  string
	rounds []values
}

// of returns a figure of each round, or nil if it was not measured.
func (c column) of(label string) []float64 {
	if _, measured := c.rounds[0][label]; !measured {
		return nil
	}
	return slicesx.Map(c.rounds, func(v values) float64 { return v[label] })
}

// formatTable returns the medians of the rounds, without the rows that no column has. withRatios
// adds, in brackets, the first column's figure divided by each other one.
func formatTable(caption string, rows []row, columns []column, withRatios bool) string {
	titles := slicesx.Map(columns, func(c column) string { return c.title })

	var text strings.Builder
	text.WriteString("\n" + caption + "\n\n" + report.Header(slices.Insert(titles, 0, "")...))

	for _, r := range rows {
		cells := make([]string, len(columns))
		for i, c := range columns {
			figures := c.of(r.label)
			if figures == nil {
				continue
			}

			cells[i] = fmt.Sprintf("%.*f", r.decimals, report.Median(figures))
			ratios := report.Ratios(columns[0].of(r.label), figures)
			if withRatios && i > 0 && ratios != nil && slices.Min(ratios) > 0 {
				cells[i] += fmt.Sprintf(" (%.2f)", report.Median(ratios))
			}
		}

		if cmp.Or(cells...) != "" {
			text.WriteString(report.Row(slices.Insert(cells, 0, r.label)...))
		}
	}
	return text.String()
}
