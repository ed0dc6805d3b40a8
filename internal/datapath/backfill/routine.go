package backfill

import (
	"cmp"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/timex"
	"github.com/kafkasync/kafkasync/source"
)

// Dropping yesterday's partition, or a cascade that the binlog omits, leaves a gap every day or
// every second. A snapshot for each would keep a large table under a permanent scan. Such repairs
// therefore share a small part of the pipeline's rate, one table at a time.

const (
	// routineShare is the share of the pipeline's rate that routine repairs use on average.
	routineShare = 0.01
	// unlimitedRate stands in for the rate of a pipeline that has no limit.
	unlimitedRate = 20_000
	// doubtFactor prolongs Pacing.Every for repairs that are mostly in vain: those of cascades that
	// were only detected, and those without a known reader.
	doubtFactor = 24
)

// Pacing spaces out the repairs of routine gaps. Its results depend only on what the cluster has
// stored, so they survive a failover. All fields are optional.
type Pacing struct {
	Rate  int           // as Config.Rate
	Every time.Duration // the least time between two routine repairs of a table; default 1 hour

	// IsExempt reports whether a routine gap waits for no turn.
	IsExempt func(source.Gap) bool
	// Readers returns a function that reports who would read a table's routine repair.
	Readers func() func(table string) Readership
}

// Readership is what is known about the readers of a table.
type Readership int

// The values are in the order in which tables get their turn.
const (
	// KnownReader is a consumer group or a queue store.
	KnownReader Readership = iota
	// PossibleReader may exist unseen, because it commits no offsets, or ACLs hide its group. Its
	// table gets a turn once a day, and never delays that of a known reader by its pause.
	PossibleReader
	// NoReader gets no turn.
	NoReader
)

// isPrompt reports whether the repair of a gap needs no turn.
func (p *Pacing) isPrompt(g source.Gap) bool {
	if !g.Routine() {
		return true
	}
	return p.IsExempt != nil && p.IsExempt(g)
}

// isPaced reports whether a backfill is a routine repair that has needed a turn.
func (p *Pacing) isPaced(b *Backfill) bool {
	return b.IsRoutine() && !slices.ContainsFunc(b.Gaps, p.isPrompt)
}

// RoutineRepair is what Pacing must know of a finished routine repair.
type RoutineRepair struct {
	Sent time.Time `json:"sent"`
	Rows int64     `json:"rows"`
}

// Wait describes a table whose only gaps are routine ones, and wait for their turn.
type Wait struct {
	Since     time.Time // of the oldest gap that no resend has followed
	NotBefore time.Time // an older gap of another table may prolong the wait
	Unread    bool      // the table gets no turn, because nothing reads it
	IsNext    bool      // the table has its turn now

	readers Readership
}

func (w *Wait) compare(other Wait) int {
	return cmp.Or(cmp.Compare(w.readers, other.readers), w.Since.Compare(other.Since))
}

// Waits returns the tables that wait for their turn. The repair of at most one may start.
func (p *Pacing) Waits(view *View, now time.Time) map[string]Wait {
	waiting := p.waitingGaps(view)
	if len(waiting) == 0 {
		return nil
	}

	readersOf := func(string) Readership { return KnownReader }
	if p.Readers != nil {
		readersOf = p.Readers()
	}
	last := lastFullBackfills(view.Backfills)
	pauseEnds := p.pauseEnds(last, readersOf)

	waits := make(map[string]Wait, len(waiting))
	next := ""
	for table, gaps := range waiting {
		w := p.waitOf(gaps, cmp.Or(last[table], &Backfill{}), readersOf(table))
		w.NotBefore = timex.Later(w.NotBefore, pauseEnds[w.readers])
		waits[table] = w

		isFirst := next == "" || cmp.Or(w.compare(waits[next]), cmp.Compare(table, next)) < 0
		if isFirst && !w.Unread && !now.Before(w.NotBefore) {
			next = table
		}
	}

	if next != "" && !p.isTurnTaken(view.Backfills) {
		w := waits[next]
		w.IsNext = true
		waits[next] = w
	}
	return waits
}

// waitingGaps returns the gaps of the tables that have only routine ones, and no repair yet.
func (p *Pacing) waitingGaps(view *View) gapsByTable {
	waiting := gapsByTable{}
	for _, g := range view.Gaps {
		if !p.isPrompt(g) {
			waiting[g.Table] = append(waiting[g.Table], g)
		}
	}

	canceled := map[source.Gap]bool{}
	for i := range view.Backfills {
		switch b := &view.Backfills[i]; {
		case b.State == Canceled:
			for _, g := range b.Gaps {
				canceled[g] = true
			}
		case b.IsUnfinishedRepair():
			delete(waiting, b.Table)
		}
	}

	for _, g := range view.Gaps {
		// An initial snapshot may be switched off, and then never closes the routine gaps.
		if p.isPrompt(g) && g.Kind != source.GapInitial && !canceled[g] {
			delete(waiting, g.Table)
		}
	}

	for table, gaps := range waiting {
		if !slices.ContainsFunc(gaps, func(g source.Gap) bool { return !canceled[g] }) {
			delete(waiting, table)
		}
	}
	return waiting
}

// waitOf returns a table's wait, as far as it follows from the table's own last backfill.
func (p *Pacing) waitOf(gaps []source.Gap, last *Backfill, readers Readership) Wait {
	every := cmp.Or(p.Every, time.Hour)
	hasChangedRows := slices.ContainsFunc(gaps, func(g source.Gap) bool { return g.Kind != source.GapUnfollowed })
	if !hasChangedRows || readers != KnownReader {
		every *= doubtFactor
	}

	// A gap that has replaced another during a resend keeps a time that the resend has settled.
	oldest := slices.Min(slicesx.Map(gaps, func(g source.Gap) int64 { return g.Since }))
	return Wait{
		Since:     timex.Later(time.Unix(oldest, 0), last.Sent),
		NotBefore: timex.Later(last.LastRoutine.Sent.Add(every), last.CooldownEnd(gaps)),
		Unread:    readers == NoReader,
		readers:   readers,
	}
}

// pauseEnds returns, for the tables of each readership, when the pipeline has made up for the load
// of its routine repairs.
func (p *Pacing) pauseEnds(last map[string]*Backfill, readersOf func(string) Readership) map[Readership]time.Time {
	const maxPause = 100 * 365 * 24 * time.Hour // keeps a Duration from overflowing
	rowsPerSecond := routineShare * float64(cmp.Or(p.Rate, unlimitedRate))

	ends := map[Readership]time.Time{}
	for table, b := range last {
		if b.LastRoutine.Sent.IsZero() {
			continue
		}
		seconds := min(float64(b.LastRoutine.Rows)/rowsPerSecond, maxPause.Seconds())
		end := b.LastRoutine.Sent.Add(time.Duration(seconds * float64(time.Second)))

		ends[PossibleReader] = timex.Later(ends[PossibleReader], end)
		if readersOf(table) != PossibleReader {
			ends[KnownReader] = timex.Later(ends[KnownReader], end)
		}
	}
	return ends
}

// isTurnTaken reports whether a routine repair is under way. One that cannot read its table, or
// whose sweep is withheld, holds up no other. Before its start, only what blocks all can block it.
func (p *Pacing) isTurnTaken(all []Backfill) bool {
	for i := range all {
		b := &all[i]
		isSending := b.Error == "" && b.Sent.IsZero()
		holdsTurn := b.Since == 0 || isSending
		if b.State == Running && holdsTurn && p.isPaced(b) {
			return true
		}
	}
	return false
}

// dueGaps returns the open gaps, except for the routine ones that no backfill would repair now.
// Those can recur every second for days, and must not cost a query each time.
func (s *schedule) dueGaps(view *View, taken map[source.Gap]bool) []source.Gap {
	if !slices.ContainsFunc(view.Gaps, source.Gap.Routine) {
		return view.Gaps
	}

	due := map[string]bool{}
	for table, w := range s.Pacing.Waits(view, time.Now()) {
		due[table] = w.IsNext
	}

	// Any other resend of the table closes its routine gaps.
	for _, g := range view.Gaps {
		if !taken[g] && s.Mode.ShouldStartBackfillFor(g) && s.Pacing.isPrompt(g) {
			due[g.Table] = true
		}
	}
	for _, b := range s.backfills {
		if b.ID != 0 && b.State == Running && b.Since == 0 && b.IsUnfinishedRepair() {
			due[b.Table] = true
		}
	}

	return slicesx.Filter(view.Gaps, func(g source.Gap) bool { return !g.Routine() || taken[g] || due[g.Table] })
}

// restartOutrankedRepairs makes a routine repair start over once its table has another kind of
// gap. Stores skip its messages, so they would wait for its end, and then for a second resend.
func (s *schedule) restartOutrankedRepairs() {
	for _, b := range s.backfills {
		if b.State == Running && b.Since != 0 && b.IsRoutine() && !areRoutine(s.readiness.ready[b.Table]) {
			b.resetProgress()
			b.Gaps = s.readiness.ready[b.Table]
			b.notBefore = time.Time{}
		}
	}
}

// lastRoutineRepair returns what Pacing must know of a table once b is complete.
func (s *schedule) lastRoutineRepair(b *Backfill) RoutineRepair {
	if s.Pacing.isPaced(b) {
		return RoutineRepair{Sent: b.Sent, Rows: b.Rows}
	}
	return cmp.Or(s.lastFullBackfill[b.Table], &Backfill{}).LastRoutine
}

// IsRoutine reports whether the backfill has started by itself, and repairs only routine gaps.
func (b *Backfill) IsRoutine() bool {
	return b.Kind.Why() == WhyGap && len(b.Gaps) > 0 && areRoutine(b.Gaps)
}

func areRoutine(gaps []source.Gap) bool {
	return !slices.ContainsFunc(gaps, func(g source.Gap) bool { return !g.Routine() })
}
