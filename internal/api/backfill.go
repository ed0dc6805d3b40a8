package api

import (
	"time"

	"github.com/kafkasync/kafkasync/internal/human"
)

// Backfill is the publishing of the existing rows of a table.
type Backfill struct {
	ID        uint64     `json:"id"`
	Pipeline  string     `json:"pipeline"`
	Table     string     `json:"table"`
	Where     string     `json:"where"` // a condition in the database's SQL; "": all rows
	For       string     `json:"for"`   // the one consumer that it is for; "": all
	Rate      int        `json:"rate"`  // most rows a second; 0: as the pipeline says
	Why       string     `json:"why"`   // order: an operator started it; gap: it closes gaps; refresh: the table's rule wants it; touch: changes of another table touch its rows
	State     string     `json:"state"` // running, paused, canceled, done or failed
	LastError            // why it waits or has failed
	Rows      int64      `json:"rows"`  // published since it began
	Total     int64      `json:"total"` // about how many rows the table has; -1 while that is not known
	Began     *time.Time `json:"began"` // null before its first row
	Ended     *time.Time `json:"ended"` // null while it may go on
	// FirstFill is set if it only sends the rows from before the first start. Why is gap then, although no change is missing.
	FirstFill bool `json:"first_fill"`
}

// Shown returns the state for a person: waiting instead of running, if an error keeps it from its rows.
func (b *Backfill) Shown() string {
	if b.State == "running" && b.Error != "" {
		return "waiting"
	}
	return b.State
}

// Reason returns Why for a person.
func (b *Backfill) Reason() string {
	if b.FirstFill {
		return "initial load"
	}
	return b.Why
}

// Share is the part of the table that was published, from 0 to 1; -1 while that is not known.
func (b *Backfill) Share() float64 {
	switch {
	case b.State == "done":
		return 1
	case b.Total <= 0:
		return -1
	}
	return min(1, float64(b.Rows)/float64(b.Total))
}

// Progress says how many rows were published, and of how many.
func (b *Backfill) Progress() string {
	if b.Total > b.Rows {
		return human.Grouped(b.Rows) + " of about " + human.Grouped(b.Total) + " rows"
	}
	return human.Grouped(b.Rows) + " rows"
}

// Pace returns the rows per second so far, and the time that is left at that pace; 0 while they are not known.
func (b *Backfill) Pace(now time.Time) (perSecond float64, left time.Duration) {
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
}

// SteerBackfill pauses, resumes or cancels a backfill.
type SteerBackfill struct {
	ID uint64 `json:"id"`
	Do string `json:"do"` // pause, resume or cancel
}

// CloseGap deletes the gaps of a table that an operator has dealt with.
type CloseGap struct {
	Pipeline string `json:"pipeline"`
	Table    string `json:"table"`
	DryRun   bool   `json:"dry_run"`
}

// Repair is a gap of the last day that a backfill has closed.
type Repair struct {
	Pipeline string    `json:"pipeline"`
	Table    string    `json:"table"`
	From     string    `json:"from"` // as of the gap
	To       string    `json:"to"`
	Cause    string    `json:"cause"`
	Rows     int64     `json:"rows"` // that were sent again
	Began    time.Time `json:"began"`
	Ended    time.Time `json:"ended"`
	State    string    `json:"state"` // see SentAgain and Healed
}

// The states of a repair.
const (
	SentAgain = "sent again" // Kafka has all rows of the table, and the sweep
	Healed    = "healed"     // all consumers that are known have read them, too
)
