package api

import (
	"time"

	"github.com/kafkasync/kafkasync/internal/histogram"
)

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

// Figures holds the metrics of a pipeline that do not come from its runs.
type Figures struct {
	GapsOpen      int
	RetainedBytes int64 // of log that the server keeps for the pipeline
	Backfills     BackfillCounts
	Paused        bool
	Removed       bool // the file does not name it any more, and it was not dropped
}

// BackfillCounts counts the backfills that have not ended.
type BackfillCounts struct {
	Running int // without refreshes, which have no end
	Waiting int // their table cannot be read until an operator puts something right
	Paused  int
}

// Delayed holds this node's metrics of one delay of one topic. It is declared here so that this package does
// not import the delayer.
type Delayed struct {
	Topic                   string
	Delay                   time.Duration
	Resent, Collapsed, Lost uint64              // delay messages, since the process started
	Late                    histogram.Histogram // one observation for each delay message that was re-sent
	Waiting                 int64               // upper bound; -1: not known yet, and then the gauge is left out
}

// StoreSeries returns the key of a store in a history, whose other keys are pipelines. The Messages of its minutes are documents.
func StoreSeries(store string) string { return "stores/" + store }
