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

// A backfill of a large table outlives the node that began it. Its keyset cursor and all that its
// end depends on are therefore one record in Raft, which the next leader resumes.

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

// Backfill is the stored state of one backfill. Its JSON is stored in the Raft log, so a change of
// its fields needs a migration.
type Backfill struct {
	ID       uint64 `json:"-"`
	Revision uint64 `json:"-"` // of the stored backfill; 0: it is not stored yet

	Kind  Kind   `json:"kind"`
	Table string `json:"table"`
	Where string `json:"where,omitempty"` // a condition in the database's SQL; "": all rows
	For   string `json:"for,omitempty"`   // the only consumer of the rows; "": all consumers
	Rate  int    `json:"rate,omitempty"`  // maximum rows per second; 0: only the pipeline's limit
	// IDs names the rows to publish, whether or not they exist; see publishIDs.
	IDs []string `json:"ids,omitempty"`
	// Through is set for the middle table of a chained touch, such as image -> variant ->
	// product. The selected rows (variants) were already published. They are read only to find and
	// publish the rows of the next table (products).
	Through bool `json:"through,omitempty"`
	// Partitions selects the rows of a backfill of that kind; see QueuePartitions.
	Partitions source.Partitions `json:"partitions,omitzero"`

	// Tenants is set if Table stands for that table of all tenants. The backfill is then For a
	// store, and Skipped lists the tenants that it could not read.
	Tenants *source.Tenants `json:"tenants,omitempty"`
	Skipped []string        `json:"skipped,omitempty"`

	State State  `json:"state"`
	Error string `json:"error,omitempty"` // why it waits or has failed
	// Fault is the structured form of Error.
	Fault *kafkasync.Fault `json:"fault,omitempty"`
	Gaps  []source.Gap     `json:"gaps,omitempty"` // the gaps that it repairs, as of its start

	Recent RecentStage `json:"recent,omitzero"` // the fields below describe only the whole table

	// Since is a message sequence number from just before the backfill read its first row, so all
	// of the backfill's messages have higher ones. It is 0 until the backfill starts.
	Since int64     `json:"since,omitempty"`
	After string    `json:"after,omitempty"` // key of the last row that was published
	Shape string    `json:"shape,omitempty"` // the table's key and columns; see source.Progress
	Topic string    `json:"topic,omitempty"` // of its messages
	Rows  int64     `json:"rows,omitempty"`  // published since it began
	Total int64     `json:"total,omitempty"` // approximate rows in the table; -1: unknown
	Began time.Time `json:"began,omitzero"`
	// Sent is when the last row was published. The final message, which makes consumers delete
	// stale rows, may be sent later.
	Sent time.Time `json:"sent,omitzero"`
	// Took is the time spent reading and publishing, excluding outages and the time slices of other
	// backfills.
	Took  time.Duration `json:"took,omitempty"`
	Ended time.Time     `json:"ended,omitzero"`

	// SweepAgainAt is set while a complete backfill owes its second sweep.
	SweepAgainAt time.Time `json:"sweep_again_at,omitzero"`

	// CountAtStart is the table's source.RowCount when the backfill started.
	CountAtStart int64 `json:"count_at_start,omitempty"`
	// Approves holds the gaps that the table had when an operator ordered a Resend, which may be
	// none. The order approves no later loss. It is nil up to format 12.
	Approves []source.Gap `json:"approves,omitzero"`
	// Withheld is set from when the delete guard asks an operator until the sweep is sent, even if
	// the backfill starts over.
	Withheld bool `json:"withheld,omitempty"`
	// CountAtEnd is the table's source.RowCount when the delete guard last objected. GapsAtEnd holds
	// the gaps that the table had when it first did, so Rows reflects their losses.
	CountAtEnd int64        `json:"count_at_end,omitempty"`
	GapsAtEnd  []source.Gap `json:"gaps_at_end,omitempty"`

	// LastRoutine is the table's last routine repair. Each complete backfill hands it on.
	LastRoutine RoutineRepair `json:"last_routine,omitzero"`
}

// hasEnded reports whether the backfill is done, canceled or failed.
func (b *Backfill) hasEnded() bool {
	return b.State == Done || b.State == Canceled || b.State == Failed
}

// IsUnfinished reports whether the backfill is running or paused.
func (b *Backfill) IsUnfinished() bool { return b.State == Running || b.State == Paused }

// IsUnfinishedRepair reports whether the backfill will close the gaps that its table had at its
// start.
func (b *Backfill) IsUnfinishedRepair() bool {
	return !b.hasEnded() && b.Kind.closesGaps()
}

// resetProgress makes the backfill start over at the table's first row.
func (b *Backfill) resetProgress() {
	b.Since = 0
	b.After = ""
	b.Shape = ""
	b.Topic = ""
	b.Rows = 0
	b.Gaps = nil
	b.Sent = time.Time{}
	b.Took = 0
	b.SweepAgainAt = time.Time{}
	b.CountAtEnd = 0
	b.GapsAtEnd = nil
	b.SetFault(nil)
}

// SetFault sets why the backfill is waiting or has failed. nil clears the fault.
func (b *Backfill) SetFault(f *kafkasync.Fault) {
	b.Error = ""
	b.Fault = nil
	if f != nil {
		b.Error = f.Error()
		b.Fault = new(kafkasync.Flatten(f))
	}
}

// tableSchemaChanged reports whether the table's key or columns have changed since the earlier
// pages. It works even if reading page p has failed.
func (b *Backfill) tableSchemaChanged(p *pageBuffer) bool {
	return b.Shape != "" && p.progress.Shape != "" && p.progress.Shape != b.Shape
}

// tableSchemaOrTopicChanged reports whether the table's key, columns or topic have changed since
// the earlier pages. It also saves the first values that it sees in b.Shape and b.Topic. A page
// without messages has no topic to compare.
func (b *Backfill) tableSchemaOrTopicChanged(p *pageBuffer) bool {
	topic := b.Topic
	if len(p.messages) > 0 && !b.Kind.touchesRelatives() { // or the page may hold messages of other tables
		topic = p.messages[0].Topic
	}

	b.Shape = cmp.Or(b.Shape, p.progress.Shape)
	b.Topic = cmp.Or(b.Topic, topic)
	return b.Shape != p.progress.Shape || b.Topic != topic
}

// View is a snapshot of what Raft holds about one pipeline: its backfills, its missed changes and
// its captured tables.
type View struct {
	Backfills  []Backfill
	Gaps       []source.Gap
	Covered    []source.Coverage
	Checkpoint source.Position
}

// ErrChanged is returned by Repository.Save if someone else has changed the backfill since the
// caller read it.
var ErrChanged = errors.New("the backfill was changed concurrently")

// Repository holds the backfills of one pipeline in the cluster.
type Repository interface {
	// View returns the state that this node has applied. The caller must not modify the slices.
	// Neither may the Repository: it replaces a slice that has changed, and should keep the others.
	View() View
	// Save stores a backfill, and atomically marks the given missed changes as repaired. It returns
	// the stored backfill once a quorum has it. A backfill with an empty State is deleted. It may
	// be called concurrently.
	Save(ctx context.Context, bf Backfill, repaired []source.Gap) (Backfill, error)
}

// completionSummary returns the record that is kept of a completed backfill: its rows, its gaps and
// its duration. The latest summary of each table is kept, but a table may have none.
func (b *Backfill) completionSummary(ended time.Time) Backfill {
	summary := Backfill{
		ID:       b.ID,
		Revision: b.Revision,
		Table:    b.Table,
		Kind:     Summary,
		State:    Done,
		Gaps:     b.Gaps,
		Topic:    b.Topic,
		Rows:     b.Rows,
		Began:    b.Began,
		Sent:     b.Sent,
		Took:     b.Took,
		Ended:    ended,
		Recent:   b.Recent,

		LastRoutine: b.LastRoutine,
	}

	if b.owesSecondSweep() {
		summary.Since, summary.SweepAgainAt = b.Since, b.SweepAgainAt
	}
	return summary
}

// HasResentTable reports whether the backfill has sent all rows and its sweep to all consumers.
func (b *Backfill) HasResentTable() bool { return b.State == Done && b.Kind.resendsTable() }

// RepairsLostChanges reports whether the backfill makes up for changes that were really lost. It is
// false for an initial load, although the rows that predate the pipeline are also recorded as a
// Gap.
func (b *Backfill) RepairsLostChanges() bool {
	return slices.ContainsFunc(b.Gaps, func(g source.Gap) bool { return g.Kind != source.GapInitial })
}

// IsInitialLoad reports whether the backfill is the initial load, which sends only the rows that
// predate the pipeline.
func (b *Backfill) IsInitialLoad() bool {
	return b.Kind.Why() == WhyGap && len(b.Gaps) > 0 && !b.RepairsLostChanges()
}

// EarliestNextAutoBackfill returns the end of the cooldown, after which the table's next automatic
// backfill may start. The cooldown grows with this backfill's duration. Otherwise a large table
// that keeps missing changes would be resent continuously.
func (b *Backfill) EarliestNextAutoBackfill() time.Time {
	return b.Sent.Add(min(24*time.Hour, 10*b.Took))
}

// CooldownEnd returns when the table may be resent automatically for some gaps, if b is its last
// full backfill. It is zero if there is no cooldown. A routine repair delays no other kind.
func (b *Backfill) CooldownEnd(gaps []source.Gap) time.Time {
	isOutranked := b.IsRoutine() && !areRoutine(gaps)
	if !b.RepairsLostChanges() || isOutranked {
		return time.Time{}
	}
	return b.EarliestNextAutoBackfill()
}

// lastFullBackfills returns, by table, the last complete backfill of all rows for all consumers.
func lastFullBackfills(all []Backfill) map[string]*Backfill {
	last := map[string]*Backfill{}
	for i := range all {
		b := &all[i]
		known := last[b.Table]
		isNewest := known == nil || !b.Ended.Before(known.Ended)
		if b.HasResentTable() && isNewest {
			last[b.Table] = b
		}
	}
	return last
}
