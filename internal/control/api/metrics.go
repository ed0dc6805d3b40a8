package api

import (
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/histogram"
)

// ChartMinutes is how many minutes the charts show.
const ChartMinutes = 60

// Minute is what a pipeline did in one minute. Nodes send it to one another as JSON: fields are
// only ever added.
type Minute struct {
	Start    time.Time `json:"start"`
	Messages uint64    `json:"messages"` // published
	Seconds  float64   `json:"seconds"`  // how much of the minute the count covers
	Lag      float64   `json:"lag"`      // the maximum, in seconds
}

// Rate returns the messages published per second; -1 if none were counted.
func (m Minute) Rate() float64 {
	if m.Seconds <= 0 {
		return -1
	}
	return float64(m.Messages) / m.Seconds
}

// PipelineMetrics holds the metrics of a pipeline that the streaming code does not measure itself,
// such as the retained WAL and the number of backfills.
type PipelineMetrics struct {
	GapsOpen      int
	RetainedBytes int64 // WAL that the server retains for the pipeline
	Backfills     BackfillCounts
	Paused        bool
	Removed       bool // removed from the config file, but not dropped
}

// BackfillCounts counts the backfills that have not ended.
type BackfillCounts struct {
	Running int // without recurring backfills, which never end
	Waiting int // blocked until an operator makes the table readable
	Paused  int
}

// DelayMetrics holds this node's metrics for the messages of one topic that are re-sent after one
// delay. It is declared here so that this package does not import the delayer.
type DelayMetrics struct {
	Topic                   string
	Delay                   time.Duration
	Resent, Collapsed, Lost uint64 // delay messages, since the process started
	// Late records, for each redelivered message, how long after its due time it was sent.
	Late histogram.Histogram
	// Waiting is an upper bound on the messages that wait to be re-sent. It is -1 while unknown,
	// and the gauge is then omitted.
	Waiting int64
}

// ChartKeyForStore returns a store's key in the chart history, whose other keys are pipeline names.
// For a store, Minute.Messages counts documents.
func ChartKeyForStore(store string) string { return "stores/" + store }
