package api

import (
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/human"
)

// Backfill is the status of a job that publishes the existing rows of a table.
type Backfill struct {
	ID       uint64 `json:"id"`
	Pipeline string `json:"pipeline"`
	Table    string `json:"table"`
	Where    string `json:"where"` // a condition in the database's SQL; "": all rows
	For      string `json:"for"`   // the consumer that it is meant for; "": all
	Rate     int    `json:"rate"`  // maximum rows per second; 0: the pipeline's setting

	// Why says what started the backfill: "order" (an operator), "gap" (missed changes), "refresh"
	// (the periodic schedule of the table's rule), "touch" (a row changed in another table, and the
	// rows of this table that depend on it must be republished), "partition" (one came or left) or
	// "rebuild" (a consumer lacks messages).
	Why       string `json:"why"`
	State     string `json:"state"` // running, paused, canceled, done or failed
	LastError        // why the backfill is waiting or has failed

	Rows  int64      `json:"rows"`  // published since it began
	Total int64      `json:"total"` // estimated number of rows in the table; -1 if unknown
	Began *time.Time `json:"began"` // null before its first row
	Ended *time.Time `json:"ended"` // null until it has ended

	// FirstFill is set if the backfill is the table's initial snapshot. Why is then "gap", although
	// no change was missed.
	FirstFill bool `json:"first_fill"`
	// Recent is the first stage of a gap's repair, if it has one. Rows and Began do not include it.
	Recent *RecentStage `json:"recent,omitempty"`
	// Count is the number of tables, if Table is a pattern: see Status.Summarized.
	Count int `json:"count,omitempty"`
}

// WhyRebuild is the Why of a backfill that the leader has started for one consumer.
const WhyRebuild = "rebuild"

// RecentStage sends the rows that were written since a gap began, before the whole table.
type RecentStage struct {
	Rows int64 `json:"rows"` // published so far
	Done bool  `json:"done"`
}

// Shown returns the state for display. A running backfill that is blocked by an error is shown as
// "waiting".
func (b *Backfill) Shown() string {
	if b.State == "running" && b.Error != "" {
		return "waiting"
	}
	return b.State
}

// TriggerText returns the trigger of the backfill (the field Why) as text for display.
func (b *Backfill) TriggerText() string {
	if b.FirstFill {
		return "initial load"
	}
	return b.Why
}

// Share returns the fraction of the table that has been published, from 0 to 1; -1 if unknown.
func (b *Backfill) Share() float64 {
	switch {
	case b.State == "done":
		return 1
	case b.Total <= 0, b.Recent != nil && !b.Recent.Done:
		return -1
	}
	return min(1, float64(b.Rows)/float64(b.Total))
}

// Progress formats the published and the estimated total rows, as in "120 of about 500 rows".
func (b *Backfill) Progress() string {
	text := human.WithCommas(b.Rows) + " rows"
	if b.Total > b.Rows {
		text = human.WithCommas(b.Rows) + " of about " + human.WithCommas(b.Total) + " rows"
	}
	switch {
	case b.Recent != nil && !b.Recent.Done:
		return "recently changed rows first (" + human.WithCommas(b.Recent.Rows) + " so far)"
	case b.Recent != nil && b.Recent.Rows > 0:
		return text + ", after " + human.WithCommas(b.Recent.Rows) + " recently changed"
	}
	return text
}

// RateAndTimeLeft returns the average rows per second, and the remaining time at that rate; both
// are 0 if unknown.
func (b *Backfill) RateAndTimeLeft(now time.Time) (perSecond float64, left time.Duration) {
	if b.State != "running" || b.Why == "refresh" || b.Began == nil || b.Rows == 0 || b.Total <= b.Rows {
		return 0, 0
	}
	took := now.Sub(*b.Began)
	return float64(b.Rows) / max(took.Seconds(), 1), time.Duration(float64(took) * float64(b.Total-b.Rows) / float64(b.Rows))
}

// StartBackfill starts a backfill of each table that matches.
type StartBackfill struct {
	Pipeline string `json:"pipeline"`
	Table    string `json:"table"` // schema.table; * and ? as in a rule
	Where    string `json:"where"`
	For      string `json:"for"`
	Rate     int    `json:"rate"`

	IDs []string `json:"ids,omitempty"` // message keys to publish, whether or not their rows exist
	New bool     `json:"new,omitempty"` // For may name a consumer group that does not exist yet
}

// ChangeBackfillState pauses, resumes or cancels a backfill.
type ChangeBackfillState struct {
	ID uint64 `json:"id"`
	Do string `json:"do"` // pause, resume or cancel
}

// CloseGap deletes a table's gaps (records of missed changes) after an operator has resolved them.
type CloseGap struct {
	Pipeline string `json:"pipeline"`
	Table    string `json:"table"`
	DryRun   bool   `json:"dry_run"`
}

// Repair describes a gap (a range of missed changes) that a backfill repaired within the last day.
type Repair struct {
	Pipeline string    `json:"pipeline"`
	Table    string    `json:"table"`
	From     string    `json:"from"` // as in Gap
	To       string    `json:"to"`
	Cause    string    `json:"cause"`
	Rows     int64     `json:"rows"` // number of rows resent
	Began    time.Time `json:"began"`
	Ended    time.Time `json:"ended"`
	State    string    `json:"state"` // see SentAgain
	// Count is the number of tables, if Table is a pattern: see Status.Summarized.
	Count int `json:"count,omitempty"`
}

// The values of Repair.State, which tracks the delivery of the resent rows.
const (
	SentAgain = "sent again" // all rows, and the request to remove stale ones, are in Kafka
	Healed    = "healed"     // all known consumers have also read them
	// SweepIgnored takes the place of Healed if a consumer does not remove stale rows.
	SweepIgnored = "sweep ignored"
)
