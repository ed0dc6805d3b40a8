package web

import (
	"fmt"
	"slices"
	"time"
)

// chart is a small bar chart of the last hour, with one bar for each minute.
type chart struct {
	Title string // what the chart shows, as a sentence for a screen reader
	Now   string
	Most  string // the highest bar
	Bars  []bar
}

// bar is a minute in a chart whose height is chartHeight.
type bar struct {
	X, Y, Height float64
	Text         string // when, and how much
}

const (
	chartHeight = 30
	barStep     = 2
	leastBar    = 0.5 // so that a minute with 0 differs from one that is not known
)

func rateChart(p *Pipeline, minutes []Minute, now time.Time) chart {
	c := newChart(minutes, now, Minute.Rate, PerSecond)
	c.Now = "not known"
	if p.MessagesPerSecond != nil {
		c.Now = PerSecond(*p.MessagesPerSecond)
	}
	c.Title = fmt.Sprintf("Messages published by %s in the last hour: now %s, peak %s", p.Name, c.Now, c.Most)
	return c
}

func lagChart(p *Pipeline, minutes []Minute, now time.Time) chart {
	last := len(minutes) - 1
	if last >= 0 && minutes[last].Start.Equal(now.Truncate(time.Minute)) { // the status is newer than the last measurement
		minutes = slices.Clone(minutes)
		minutes[last].Lag = max(minutes[last].Lag, p.LagSeconds)
	}
	c := newChart(minutes, now, func(m Minute) float64 { return m.Lag }, Seconds)
	c.Now = Seconds(p.LagSeconds)
	c.Title = fmt.Sprintf("How far %s was behind in the last hour: now %s, peak %s", p.Name, c.Now, c.Most)
	return c
}

// newChart draws the minutes of which value is not below 0. The last bar is the present minute.
func newChart(minutes []Minute, now time.Time, value func(Minute) float64, text func(float64) string) chart {
	present := now.Truncate(time.Minute)
	age := func(m Minute) int { return int(present.Sub(m.Start) / time.Minute) }
	minutes = slices.DeleteFunc(slices.Clone(minutes), func(m Minute) bool { return age(m) < 0 || age(m) >= ChartMinutes || value(m) < 0 })
	if len(minutes) == 0 {
		return chart{Most: "not known"}
	}
	most := 0.0
	for _, m := range minutes {
		most = max(most, value(m))
	}
	c := chart{Most: text(most)}
	for _, m := range minutes {
		ago, v := age(m), value(m)
		height := max(leastBar, chartHeight*v/max(most, 1)) // a lag of milliseconds is not to fill the chart
		when := "this minute"
		if ago > 0 {
			when = fmt.Sprintf("%d min ago", ago)
		}
		at := ChartMinutes - 1 - ago
		c.Bars = append(c.Bars, bar{X: float64(at * barStep), Y: chartHeight - height, Height: height, Text: when + ": " + text(v)})
	}
	return c
}

// ChartMinutes is how many minutes the charts show.
const ChartMinutes = 60

// Minute is what a pipeline did in one minute. Nodes send it to one another as JSON: fields are only ever added.
type Minute struct {
	Start    time.Time `json:"start"`
	Messages uint64    `json:"messages"` // published
	Seconds  float64   `json:"seconds"`  // of the minute in which they were counted
	Lag      float64   `json:"lag"`      // the largest, in seconds
}

// Rate returns the messages published per second; -1 if none were counted.
func (m Minute) Rate() float64 {
	if m.Seconds <= 0 {
		return -1
	}
	return float64(m.Messages) / m.Seconds
}
