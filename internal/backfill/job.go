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

// Job is the stored state of one backfill. Its JSON is stored in the Raft log: fields are only ever added.
type Job struct {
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
func (j *Job) sweeps() bool { return j.Where == "" && j.Why != Touched }

// closesGaps reports whether the backfill publishes all rows to all consumers. Only then does it close gaps of the table.
func (j *Job) closesGaps() bool { return j.sweeps() && j.For == "" }

// selects reports whether the backfill publishes touched rows that its condition selects.
func (j *Job) selects() bool { return j.Why == Touched && j.Where != "" }

// ended reports whether the backfill is done, canceled or failed.
func (j *Job) ended() bool { return j.State == Done || j.State == Canceled || j.State == Failed }

// restart resets the progress.
func (j *Job) restart() {
	j.Since, j.After, j.Shape, j.Topic, j.Rows, j.Gaps, j.Sent, j.Took = 0, "", "", "", 0, nil, time.Time{}, 0
	j.SetFault(nil)
}

// SetFault sets why the backfill waits or has failed; nil: all is well.
func (j *Job) SetFault(f *kafkasync.Fault) {
	j.Error, j.Fault = "", nil
	if f != nil {
		j.Error, j.Fault = f.Error(), &kafkasync.Fault{What: f.Summary(), Risk: f.Risk, Fix: f.Fix}
	}
}

// reshaped reports whether the table's shape differs between a page, which may have failed, and those before it.
func (j *Job) reshaped(p *rows) bool {
	return j.Shape != "" && p.progress.Shape != "" && p.progress.Shape != j.Shape
}

// changed reports whether the table's shape or its topic differs between a page and those before it. A page without messages has no topic.
func (j *Job) changed(p *rows) bool {
	topic := j.Topic
	if len(p.messages) > 0 && !j.selects() { // the rows that touched rows touch have other topics
		topic = p.messages[0].Topic
	}
	j.Shape, j.Topic = cmp.Or(j.Shape, p.progress.Shape), cmp.Or(j.Topic, topic)
	return j.Shape != p.progress.Shape || j.Topic != topic
}

// View is the stored state of a pipeline's tables.
type View struct {
	Jobs    []Job
	Gaps    []source.Gap
	Covered []source.Coverage
}

// ErrChanged is returned by Save for a backfill that was changed in the store since it was read.
var ErrChanged = errors.New("the backfill has been changed since")

// Store holds the backfills of one pipeline in the cluster.
type Store interface {
	// Ready returns nil once every node can read the backfills that Save writes; with touched, also those of touched rows.
	Ready(ctx context.Context, touched bool) error
	// View returns the state that this node has applied. The lists must not be changed.
	View() View
	// Save returns the backfill as it is stored once a quorum has it, and closes gaps in the same step. One without a State is forgotten.
	Save(ctx context.Context, j Job, closed []source.Gap) (Job, error)
}

// record returns what stays of a backfill that was complete: how many rows the table had, what was repaired, and how long that took. The last
// one of each table is kept. Releases before keep only a few of them.
func (j *Job) record(ended time.Time) Job {
	return Job{
		ID: j.ID, Revision: j.Revision, Table: j.Table, Why: Closing, State: Done, Gaps: j.Gaps, Topic: j.Topic, Rows: j.Rows,
		Began: j.Began, Sent: j.Sent, Took: j.Took, Ended: ended,
	}
}

// Recorded reports whether only the record of a backfill is left.
func (j *Job) Recorded() bool { return j.State == Done && j.Why == Closing }

// Repairs reports whether the backfill closes gaps that lack changes. The rows from before a first start lack none.
func (j *Job) Repairs() bool {
	return slices.ContainsFunc(j.Gaps, func(g source.Gap) bool { return g.Cause != source.Existing })
}

// Rested returns when the next backfill of the table may begin by itself. The longer this one took, the later: else a cause that returns would keep
// a large table on its way to the consumers for ever.
func (j *Job) Rested() time.Time {
	return j.Sent.Add(min(24*time.Hour, 10*j.Took))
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
	for _, j := range slices.Backward(view.Jobs) { // the newest first
		if j.Recorded() {
			continue
		}
		if j.State == Canceled && slices.ContainsFunc(j.Gaps, func(g source.Gap) bool { return slices.Contains(view.Gaps, g) }) {
			continue // without the canceled backfill, another one of its gaps would begin
		}
		_, known := s.covered[j.Table]
		idle := j.Why == Closing && !slices.ContainsFunc(view.Gaps, func(g source.Gap) bool { return g.Table == j.Table && s.Mode.Closes(g) })
		gone := !j.ended() && (!known || idle) || j.Why == Refresh && s.Refresh(j.Table) == 0
		if j.ended() && j.Why != Refresh {
			if j.Why == Touched { // one for each table, since there may be several a second
				gone, touched[j.Table] = gone || touched[j.Table], true
			}
			if !gone {
				over++
			}
			gone = gone || over > kept && (j.Why != Ordered || time.Since(j.Ended) > watched)
		}
		switch {
		case gone && s.complete[j.Table].ID == j.ID:
			s.replace(ctx, j.record(j.Ended))
		case gone:
			j.State = ""
			s.replace(ctx, j)
		}
	}
}

// forgetRecords removes all records but the last of each table. Of tables that are not covered it keeps the newest: one may be created again, and
// scratch tables have ever new names.
func (s *schedule) forgetRecords(ctx context.Context, view *View) {
	const most = 1000
	uncovered := 0
	for _, j := range slices.Backward(view.Jobs) {
		if !j.Recorded() {
			continue
		}
		_, known := s.covered[j.Table]
		if !known {
			uncovered++
		}
		if s.complete[j.Table].ID != j.ID || !known && uncovered > most {
			j.State = ""
			s.replace(ctx, j)
		}
	}
}

// replace stores what is left of a backfill, if anything.
func (s *schedule) replace(ctx context.Context, j Job) {
	if _, err := s.Store.Save(ctx, j, nil); err != nil && !errors.Is(err, ErrChanged) {
		s.Logger.DebugContext(ctx, "forgetting a backfill", "table", j.Table, "err", err)
		return
	}
	delete(s.backfills, key(&j))
}
