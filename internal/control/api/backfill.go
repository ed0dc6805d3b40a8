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

	IDs int `json:"ids,omitempty"` // how many ids it publishes, if an operator has named them
	// RowsPerSecond is the rate since the backfill last began to work; absent if unknown.
	RowsPerSecond float64 `json:"rows_per_second,omitempty"`
	// AwaitsPipeline is set if State is running, but the pipeline is paused, waiting or stopped.
	AwaitsPipeline bool `json:"awaits_pipeline,omitempty"`
	// Withheld is set if the rows are sent, and the delete guard withholds the sweep.
	Withheld bool `json:"withheld,omitempty"`
}

// WhyRebuild is the Why of a backfill that the leader has started for one consumer.
const WhyRebuild = "rebuild"

// RecentStage sends the rows that were written since a gap began, before the whole table.
type RecentStage struct {
	Rows int64 `json:"rows"` // published so far
	Done bool  `json:"done"`
}

// Shown returns the state for display. A running backfill that is blocked by an error, or by its
// pipeline, is shown as "waiting".
func (b *Backfill) Shown() string {
	if b.State == "running" && (b.Error != "" || b.AwaitsPipeline) {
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

// IsUnfinished reports whether the backfill is running or paused.
func (b *Backfill) IsUnfinished() bool { return b.State == "running" || b.State == "paused" }

// IsRebuild reports whether the backfill sends a whole table to one consumer group.
func (b *Backfill) IsRebuild() bool { return b.For != "" && b.Where == "" && b.IDs == 0 }

// Selection says which rows the backfill publishes, such as "where id < 5"; "" for all.
func (b *Backfill) Selection() string {
	const maxRunes = 200

	switch {
	case b.Where != "":
		return "where " + human.Abbreviate(b.Where, maxRunes)
	case b.IDs > 0:
		return "with " + human.Pluralize(b.IDs, "id")
	}
	return ""
}

// Label names the backfill's tables, with its Selection and its consumer.
func (b *Backfill) Label() string {
	label := human.Join(" ", TableLabel(b.Table, b.Count), b.Selection())
	if b.For != "" {
		label += " for " + b.For
	}
	return label
}

// wantedRows estimates how many rows the backfill publishes in all; -1 if unknown. The size of the
// table says nothing about the rows that a condition or a partition selects.
func (b *Backfill) wantedRows() int64 {
	if b.Where != "" || b.Why == "partition" {
		return -1
	}
	return b.Total
}

// Share returns the fraction of the rows that has been published, from 0 to 1; -1 if unknown.
func (b *Backfill) Share() float64 {
	switch {
	case b.State == "done":
		return 1
	case b.wantedRows() <= 0, b.Withheld, b.Recent != nil && !b.Recent.Done:
		return -1
	}
	return min(1, float64(b.Rows)/float64(b.Total))
}

// Progress formats the published and the estimated total rows, as in "120 of about 500 rows".
func (b *Backfill) Progress() string {
	text := human.WithCommas(b.Rows) + " rows"
	if b.wantedRows() > b.Rows && !b.Withheld {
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

// TimeLeft returns the remaining time at the rate RowsPerSecond; 0 if unknown.
func (b *Backfill) TimeLeft() time.Duration {
	left := b.wantedRows() - b.Rows
	if b.Shown() != "running" || b.Why == "refresh" || b.RowsPerSecond <= 0 || left <= 0 {
		return 0
	}
	return time.Duration(float64(left) / b.RowsPerSecond * float64(time.Second))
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
	// Guarded keeps the delete guard on a backfill of a whole table for all consumers.
	Guarded bool `json:"guarded,omitempty"`
}

// RebuildConsumer starts a backfill of each table that a consumer reads, for that consumer.
type RebuildConsumer struct {
	Group string `json:"group"`
}

// ChangeBackfillState pauses, resumes or cancels a backfill.
type ChangeBackfillState struct {
	ID uint64 `json:"id"`
	Do string `json:"do"` // pause, resume or cancel
	// For selects all unfinished backfills for a consumer group, in place of ID.
	For string `json:"for,omitempty"`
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
