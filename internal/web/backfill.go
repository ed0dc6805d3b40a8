package web

import (
	"fmt"
	"time"
)

// Backfill is the publishing of the existing rows of a table.
type Backfill struct {
	ID       uint64     `json:"id"`
	Pipeline string     `json:"pipeline"`
	Table    string     `json:"table"`
	Where    string     `json:"where"` // a condition in the database's SQL; "": all rows
	For      string     `json:"for"`   // the one consumer that it is for; "": all
	Rate     int        `json:"rate"`  // most rows a second; 0: as the pipeline says
	Why      string     `json:"why"`   // order: an operator started it; gap: it closes gaps; refresh: the table's rule wants it; touch: changes of another table touch its rows
	State    string     `json:"state"` // running, paused, canceled, done or failed
	Trouble             // why it waits or has failed
	Rows     int64      `json:"rows"`  // published since it began
	Total    int64      `json:"total"` // about how many rows the table has; -1 while that is not known
	Began    *time.Time `json:"began"` // null before its first row
	Ended    *time.Time `json:"ended"` // null while it may go on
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
		return "first fill"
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

// Activity is something that a pipeline does beside following the log.
type Activity struct {
	Text  string
	Share float64 // the part that is done, from 0 to 1; -1 while that is not known
	Left  string  // the time that is left; "" while that is not known

	Buttons []Button
}

const (
	// catchUpLimit is the lag from which on a pipeline catches up, instead of only following the log.
	catchUpLimit = 10 // seconds
	// mostFilled is how many backfills of a pipeline are listed one by one.
	mostFilled = 3
)

// Activities returns what a pipeline is doing, with how much is left.
func (s *Status) Activities(p *Pipeline, now time.Time) (all []Activity) {
	if p.State == "streaming" {
		left := ""
		if p.CatchUpSeconds != nil {
			left = "about " + Seconds(*p.CatchUpSeconds)
		}
		switch {
		case p.Transaction != nil:
			text := fmt.Sprintf("publishes a large transaction: %s rows so far", Grouped(int64(p.Transaction.Rows)))
			if p.LagBytes > 0 {
				text += ", " + Size(p.LagBytes) + " of log left"
			}
			all = append(all, Activity{Text: text, Share: -1, Left: left})
		case p.LagSeconds >= catchUpLimit && p.LagBytes > 0:
			all = append(all, Activity{Text: fmt.Sprintf("catches up: %s of log left", Size(p.LagBytes)), Share: -1, Left: left})
		}
	}
	var begun, waiting []*Backfill
	for i := range s.Backfills {
		b := &s.Backfills[i]
		switch {
		case b.Pipeline != p.Name || b.Why == "refresh" || b.State != "running" && b.State != "paused":
		case b.Rows > 0 || b.State == "paused":
			begun = append(begun, b)
		default:
			waiting = append(waiting, b)
		}
	}
	begun = append(begun, waiting...)
	for _, b := range begun[:min(len(begun), mostFilled)] {
		all = append(all, b.activity(now))
	}
	if more := len(begun) - mostFilled; more > 0 {
		all = append(all, Activity{Text: "then publishes the rows of " + Count(more, "more table"), Share: -1})
	}
	return append(all, s.firstFills(p, begun)...)
}

// firstFills tells of the tables whose rows from before the first start none of the backfills sends.
func (s *Status) firstFills(p *Pipeline, backfills []*Backfill) (all []Activity) {
	sent := make(map[string]bool, len(backfills))
	for _, b := range backfills {
		sent[b.Table] = true
	}
	for _, gaps := range alike(s.Gaps, func(g *Gap) (closing, has bool) {
		return g.Closing, g.Pipeline == p.Name && g.FirstFill() && !sent[g.Table]
	}) {
		tables := make([]string, len(gaps))
		for i, g := range gaps {
			tables[i] = g.Table
		}
		text := "will publish the rows of " + Joined(tables, 3)
		if !gaps[0].Closing {
			text = fmt.Sprintf("has not published the rows that were in %s at its first start (%s)", Joined(tables, 3), gaps[0].Advice())
		}
		all = append(all, Activity{Text: text, Share: -1})
	}
	return all
}

func (b *Backfill) activity(now time.Time) Activity {
	a := Activity{Text: "publishes the rows of " + b.Table, Share: b.Share()}
	switch b.Shown() {
	case "waiting":
		a.Text = "cannot publish the rows of " + b.Table + " yet"
	case "paused":
		a.Text = fmt.Sprintf("has paused the rows of %s (kafkasync backfill resume %d)", b.Table, b.ID)
		a.Buttons = []Button{resumeBackfillButton(b.ID)}
	}
	a.Text += ": " + b.Progress()
	if _, rest := b.Pace(now); rest > 0 {
		a.Left = "about " + Seconds(rest.Seconds())
	}
	return a
}

// Progress says how many rows were published, and of how many.
func (b *Backfill) Progress() string {
	if b.Total > b.Rows {
		return Grouped(b.Rows) + " of about " + Grouped(b.Total) + " rows"
	}
	return Grouped(b.Rows) + " rows"
}

// Pace returns the rows per second so far, and the time that is left at that pace; 0 while they are not known.
func (b *Backfill) Pace(now time.Time) (perSecond float64, left time.Duration) {
	if b.State != "running" || b.Why == "refresh" || b.Began == nil || b.Rows == 0 || b.Total <= b.Rows {
		return 0, 0
	}
	took := now.Sub(*b.Began)
	return float64(b.Rows) / max(took.Seconds(), 1), time.Duration(float64(took) * float64(b.Total-b.Rows) / float64(b.Rows))
}
