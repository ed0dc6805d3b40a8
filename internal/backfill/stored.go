package backfill

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/source"
)

// Why is the reason for a backfill.
type Why string

// The reasons for a backfill.
const (
	Ordered Why = "order"   // an operator asked for it
	Closing Why = "gap"     // it closes gaps by itself
	Refresh Why = "refresh" // the rule of its table has a refresh time
	Touched Why = "touch"   // changes of another table touch its rows
)

// State is the state of a backfill.
type State string

// The states of a backfill.
const (
	Running  State = "running"
	Paused   State = "paused"
	Canceled State = "canceled"
	Done     State = "done"
	Failed   State = "failed"
)

// Backfill is the stored state of one backfill. Its JSON is stored in the Raft log: fields are only ever added.
type Backfill struct {
	ID       uint64 `json:"-"`
	Revision uint64 `json:"-"` // of the stored backfill; 0: it is not stored yet

	Table string `json:"table"`
	Where string `json:"where,omitempty"` // a condition in the database's SQL; "": all rows
	For   string `json:"for,omitempty"`   // the only consumer that the rows are for; "": all consumers
	Rate  int    `json:"rate,omitempty"`  // maximum rows per second; 0: only the pipeline's limit
	Why   Why    `json:"why"`
	// Through is set on a backfill of touched rows that have their messages already: only the rows that they touch are published.
	Through bool `json:"through,omitempty"`

	State State  `json:"state"`
	Error string `json:"error,omitempty"` // why it waits or has failed
	// Fault is Error as data. Earlier releases have stored the text alone.
	Fault *kafkasync.Fault `json:"fault,omitempty"`
	Gaps  []source.Gap     `json:"gaps,omitempty"` // gaps that were open when it began; they are closed at its end

	Since int64     `json:"since,omitempty"` // sequence number drawn before the first row was read; 0: it has not begun
	After string    `json:"after,omitempty"` // key of the last row that was published
	Shape string    `json:"shape,omitempty"` // of the table, as source.Progress has it
	Topic string    `json:"topic,omitempty"` // of its messages
	Rows  int64     `json:"rows,omitempty"`  // published since it began
	Total int64     `json:"total,omitempty"` // approximate number of rows in the table; -1: not known
	Began time.Time `json:"began,omitzero"`
	Sent  time.Time `json:"sent,omitzero"` // when all rows of the table had been published; the sweep may wait after that
	// Took is how long it has read and published, without the turns of others and without outages.
	Took  time.Duration `json:"took,omitempty"`
	Ended time.Time     `json:"ended,omitzero"`
}

// sweeps reports whether the backfill ends with a sweep, since it publishes all rows. Touched rows are there, so they need none.
func (b *Backfill) sweeps() bool { return b.Where == "" && b.Why != Touched }

// closesGaps reports whether the backfill publishes all rows to all consumers. Only then does it close gaps of the table.
func (b *Backfill) closesGaps() bool { return b.sweeps() && b.For == "" }

// selects reports whether the backfill publishes touched rows that its condition selects.
func (b *Backfill) selects() bool { return b.Why == Touched && b.Where != "" }

// ended reports whether the backfill is done, canceled or failed.
func (b *Backfill) ended() bool { return b.State == Done || b.State == Canceled || b.State == Failed }

// restart resets the progress.
func (b *Backfill) restart() {
	b.Since, b.After, b.Shape, b.Topic, b.Rows, b.Gaps, b.Sent, b.Took = 0, "", "", "", 0, nil, time.Time{}, 0
	b.SetFault(nil)
}

// SetFault sets why the backfill waits or has failed; nil: all is well.
func (b *Backfill) SetFault(f *kafkasync.Fault) {
	b.Error, b.Fault = "", nil
	if f != nil {
		b.Error, b.Fault = f.Error(), &kafkasync.Fault{What: f.Summary(), Risk: f.Risk, Fix: f.Fix}
	}
}

// reshaped reports whether the table's shape differs between a page, which may have failed, and those before it.
func (b *Backfill) reshaped(p *rows) bool {
	return b.Shape != "" && p.progress.Shape != "" && p.progress.Shape != b.Shape
}

// changed reports whether the table's shape or its topic differs between a page and those before it. A page without messages has no topic.
func (b *Backfill) changed(p *rows) bool {
	topic := b.Topic
	if len(p.messages) > 0 && !b.selects() { // the rows that touched rows touch have other topics
		topic = p.messages[0].Topic
	}
	b.Shape, b.Topic = cmp.Or(b.Shape, p.progress.Shape), cmp.Or(b.Topic, topic)
	return b.Shape != p.progress.Shape || b.Topic != topic
}

// View is the stored state of a pipeline's tables.
type View struct {
	Backfills []Backfill
	Gaps      []source.Gap
	Covered   []source.Coverage
}

// ErrChanged is returned by Save for a backfill that was changed in the store since it was read.
var ErrChanged = errors.New("the backfill was changed concurrently")

// Store holds the backfills of one pipeline in the cluster.
type Store interface {
	// Ready returns nil once every node can read the backfills that Save writes; with touched, also those of touched rows.
	Ready(ctx context.Context, touched bool) error
	// View returns the state that this node has applied. The lists must not be changed.
	View() View
	// Save returns the backfill as it is stored once a quorum has it, and closes gaps in the same step. One without a State is forgotten.
	Save(ctx context.Context, one Backfill, closed []source.Gap) (Backfill, error)
}

// record returns what stays of a backfill that was complete: how many rows the table had, what was repaired, and how long that took. The last
// one of each table is kept. Releases before keep only a few of them.
func (b *Backfill) record(ended time.Time) Backfill {
	return Backfill{
		ID: b.ID, Revision: b.Revision, Table: b.Table, Why: Closing, State: Done, Gaps: b.Gaps, Topic: b.Topic, Rows: b.Rows,
		Began: b.Began, Sent: b.Sent, Took: b.Took, Ended: ended,
	}
}

// Recorded reports whether only the record of a backfill is left.
func (b *Backfill) Recorded() bool { return b.State == Done && b.Why == Closing }

// Repairs reports whether the backfill closes gaps that lack changes. The rows from before a first start lack none.
func (b *Backfill) Repairs() bool {
	return slices.ContainsFunc(b.Gaps, func(g source.Gap) bool { return g.Cause != source.Existing })
}

// FirstFill reports whether the backfill only sends the rows from before a first start.
func (b *Backfill) FirstFill() bool { return b.Why == Closing && len(b.Gaps) > 0 && !b.Repairs() }

// Rested returns when the next backfill of the table may begin by itself. The longer this one took, the later: else a cause that returns would keep
// a large table on its way to the consumers for ever.
func (b *Backfill) Rested() time.Time {
	return b.Sent.Add(min(24*time.Hour, 10*b.Took))
}

// forget removes backfills that are of no use any more: those of tables that are not covered, those that began by themselves for gaps that
// are closed or that the mode leaves open by now, refreshes that no rule asks for, and all but the newest of those that have ended.
// 'backfill start --watch' looks once a second, so those that an operator has started stay until it has seen how they ended.
func (s *schedule) forget(ctx context.Context, view *View) {
	const (
		kept    = 20
		watched = time.Minute
	)
	over, touched := 0, map[string]bool{}
	for _, one := range slices.Backward(view.Backfills) { // the newest first
		if one.Recorded() {
			continue
		}
		if one.State == Canceled && slices.ContainsFunc(one.Gaps, func(g source.Gap) bool { return slices.Contains(view.Gaps, g) }) {
			continue // without the canceled backfill, another one of its gaps would begin
		}
		_, known := s.covered[one.Table]
		idle := one.Why == Closing && !slices.ContainsFunc(view.Gaps, func(g source.Gap) bool { return g.Table == one.Table && s.Mode.Closes(g) })
		gone := !one.ended() && (!known || idle) || one.Why == Refresh && s.Refresh(one.Table) == 0
		if one.ended() && one.Why != Refresh {
			if one.Why == Touched { // one for each table, since there may be several a second
				gone, touched[one.Table] = gone || touched[one.Table], true
			}
			if !gone {
				over++
			}
			gone = gone || over > kept && (one.Why != Ordered || time.Since(one.Ended) > watched)
		}
		switch {
		case gone && s.complete[one.Table].ID == one.ID:
			s.replace(ctx, one.record(one.Ended))
		case gone:
			one.State = ""
			s.replace(ctx, one)
		}
	}
}

// forgetRecords removes all records but the last of each table. Of tables that are not covered it keeps the newest: one may be created again, and
// scratch tables have ever new names.
func (s *schedule) forgetRecords(ctx context.Context, view *View) {
	const maxUncovered = 1000
	uncovered := 0
	for _, one := range slices.Backward(view.Backfills) {
		if !one.Recorded() {
			continue
		}
		_, known := s.covered[one.Table]
		if !known {
			uncovered++
		}
		if s.complete[one.Table].ID != one.ID || !known && uncovered > maxUncovered {
			one.State = ""
			s.replace(ctx, one)
		}
	}
}

// replace stores what is left of a backfill, if anything.
func (s *schedule) replace(ctx context.Context, one Backfill) {
	if _, err := s.Store.Save(ctx, one, nil); err != nil && !errors.Is(err, ErrChanged) {
		s.Logger.DebugContext(ctx, "removing a backfill record failed", "table", one.Table, "err", err)
		return
	}
	delete(s.backfills, key(&one))
}
