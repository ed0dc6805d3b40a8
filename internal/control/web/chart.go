package web

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// chart is a small bar chart of the last hour, with one bar for each minute.
type chart struct {
	Title string // what the chart shows, as a sentence for a screen reader
	Now   string
	Most  string // the value of the highest bar
	Top   string // the value at the top of the vertical axis
	Bars  []bar
}

// bar is the bar for one minute of a chart. The chart is chartHeight high.
type bar struct {
	X, Y, Height float64
	Text         string // the minute and its value
}

const (
	chartHeight  = 30
	barStep      = 2
	minBarHeight = 0.5 // keeps a minute with 0 distinct from one without data
)

// rateChart builds a chart of a per-second rate. `what` is the chart's label, and `unit` what is
// counted. `current` is the current rate, or nil if unknown.
func rateChart(what, unit string, current *float64, minutes []api.Minute, now time.Time) chart {
	text := func(rate float64) string { return human.FormatRate(rate) + " " + unit + "/s" }

	c := newChart(minutes, now, api.Minute.Rate, text)
	c.Top = strings.Replace(c.Top, " "+unit, "", 1)
	c.Now = "not known"
	if current != nil {
		c.Now = text(*current)
	}
	c.Title = fmt.Sprintf("%s in the last hour: now %s, peak %s", what, c.Now, c.Most)
	return c
}

func lagChart(name string, current float64, minutes []api.Minute, now time.Time) chart {
	last := len(minutes) - 1
	// Include the current lag in the current minute's bar, because it is newer than the last
	// sample.
	if last >= 0 && minutes[last].Start.Equal(now.Truncate(time.Minute)) {
		minutes = slices.Clone(minutes)
		minutes[last].Lag = max(minutes[last].Lag, current)
	}

	c := newChart(minutes, now, func(m api.Minute) float64 { return m.Lag }, human.Seconds)
	c.Now = human.Seconds(current)
	c.Title = fmt.Sprintf("Lag of %s in the last hour: now %s, peak %s", name, c.Now, c.Most)
	return c
}

// newChart draws one bar per minute, skipping minutes with a negative (unknown) value. The last bar
// is the current minute.
func newChart(minutes []api.Minute, now time.Time, value func(api.Minute) float64, text func(float64) string) chart {
	present := now.Truncate(time.Minute)
	age := func(m api.Minute) int { return int(present.Sub(m.Start) / time.Minute) }
	minutes = slicesx.WithoutFunc(minutes, func(m api.Minute) bool {
		return age(m) < 0 || age(m) >= api.ChartMinutes || value(m) < 0
	})
	if len(minutes) == 0 {
		return chart{Most: "not known"}
	}

	peak := 0.0
	for _, m := range minutes {
		peak = max(peak, value(m))
	}
	top := axisTop(peak)
	c := chart{Most: text(peak), Top: text(top)}

	for _, m := range minutes {
		ago := age(m)
		v := value(m)
		height := max(minBarHeight, chartHeight*v/top)
		when := "this minute"
		if ago > 0 {
			when = fmt.Sprintf("%d min ago", ago)
		}

		at := api.ChartMinutes - 1 - ago
		c.Bars = append(c.Bars, bar{X: float64(at * barStep), Y: chartHeight - height, Height: height, Text: when + ": " + text(v)})
	}
	return c
}

// axisTop rounds a peak up to one significant digit. It is at least 1, so that a lag of
// milliseconds does not fill the chart.
func axisTop(peak float64) float64 {
	peak = max(peak, 1)
	unit := math.Pow10(int(math.Log10(peak)))
	return math.Ceil(peak/unit) * unit
}

// sparkline is a chart without axes, for a row of a table. Each series is one SVG path, because the
// page has a sparkline for every store.
type sparkline struct {
	Title  string
	Rate   string // the bars
	Behind string // the minutes in which the store lagged, as bars of the full height
}

func newSparkline(minutes []api.Minute, now time.Time) sparkline {
	rates := rateChart("Documents written", "documents", nil, minutes, now)
	lags := newChart(minutes, now, func(m api.Minute) float64 { return m.Lag }, human.Seconds)

	lagging := func(m api.Minute) float64 {
		if m.Lag > api.MaxInSyncSeconds {
			return 1
		}
		return -1
	}

	return sparkline{
		Title:  "In the last hour, the peak rate was " + rates.Most + ", and the peak lag " + lags.Most,
		Rate:   pathOf(rates.Bars),
		Behind: pathOf(newChart(minutes, now, lagging, human.Seconds).Bars),
	}
}

// pathOf returns the SVG path of vertical lines that stand for the bars.
func pathOf(bars []bar) string {
	var path strings.Builder

	for _, b := range bars {
		fmt.Fprintf(&path, "M%.0f %dv-%.0f", b.X+barStep/2, chartHeight, max(b.Height, 1))
	}
	return path.String()
}
