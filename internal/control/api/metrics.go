package api

import (
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/histogram"
)

// ChartMinutes is how many minutes of history the charts on the status page show.
const ChartMinutes = 60

// Minute holds a pipeline's throughput and lag during one minute. Nodes exchange it as JSON, so
// fields may be added, but never changed or removed.
type Minute struct {
	Start    time.Time `json:"start"`
	Messages uint64    `json:"messages"` // published
	Seconds  float64   `json:"seconds"`  // how much of the minute the count covers
	Lag      float64   `json:"lag"`      // the maximum, in seconds
}

// Rate returns the messages published per second, or -1 if no time was measured in this minute.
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
	UnlimitedWAL  bool  // the status warns that this WAL may fill the disk
	Backfills     BackfillCounts
	Cascades      *Cascades // nil unless this node leads, and follows them
	Paused        bool
	Removed       bool // removed from the config file, but not dropped
}

// BackfillCounts counts the backfills that have not ended.
type BackfillCounts struct {
	Running int // without recurring backfills, which never end
	Waiting int // blocked until an operator makes the table readable
	Paused  int
}

// DelayMetrics holds this node's metrics for the delayer, which sends each message a second
// time after a delay. There is one DelayMetrics per topic and delay. The type is declared here so
// that this package does not import package delayer.
type DelayMetrics struct {
	Topic string
	Delay time.Duration
	// These count delay messages since the process started. Collapsed counts those that were
	// skipped because a newer message was resent for the same row.
	Resent, Collapsed, Lost uint64
	// Late records, for each delay message, how long after its due time it was sent.
	Late histogram.Histogram
	// Waiting is an upper bound on the number of messages whose delayed second copy has not been
	// sent yet. It is -1 while unknown, and the Prometheus gauge is then omitted.
	Waiting int64
}

// ChartKeyForStore returns a store's key in the chart history, whose other keys are pipeline names.
// For a store, Minute.Messages counts documents.
func ChartKeyForStore(store string) string { return "stores/" + store }
