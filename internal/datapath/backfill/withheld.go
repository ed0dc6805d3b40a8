package backfill

import (
	"cmp"
	"slices"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
)

// An operator approves a withheld sweep by its numbers. This file keeps those, and the gaps that
// they account for, so that the approval extends to no later loss.

// Loss is what a withheld sweep would delete.
type Loss struct {
	Table     string
	Had, Left int64
	Gaps      []source.Gap // those whose losses Left reflects
}

// recordLoss notes the grounds on which a backfill's sweep is withheld.
func (w *worker) recordLoss(b *Backfill, count source.RowCount) {
	if b.CountAtEnd == 0 {
		b.GapsAtEnd = slicesx.Filter(w.Repository.View().Gaps, func(g source.Gap) bool { return g.Table == b.Table })
	}
	b.CountAtEnd = count.Rows
}

// IsSweepWithheld reports whether the backfill has sent its rows, and the guard withholds its sweep.
func (b *Backfill) IsSweepWithheld() bool {
	return b.Withheld && !b.Sent.IsZero() && hasLostMost(b.Rows, b.expectedRows())
}

func (b *Backfill) expectedRows() int64 { return cmp.Or(b.CountAtEnd, b.CountAtStart) }

// withholds reports whether a backfill makes its table wait for an operator's approval.
func (v *View) withholds(b *Backfill) bool {
	// Canceling a repair approves nothing, and leaves its gaps open.
	isOpen := func(g source.Gap) bool { return slices.Contains(v.Gaps, g) }
	return b.Withheld && (!b.hasEnded() || slices.ContainsFunc(b.Gaps, isOpen))
}

// WithheldTables returns the tables with a sweep that waits for an operator's approval.
func (v *View) WithheldTables() map[string]bool {
	tables := map[string]bool{}
	for i := range v.Backfills {
		if b := &v.Backfills[i]; v.withholds(b) {
			tables[b.Table] = true
		}
	}
	return tables
}

// Losses returns the latest finding for each table whose sweep is withheld, sorted by table. It
// omits a table whose approval is being carried out.
func (v *View) Losses() (all []Loss) {
	latest := map[string]*Backfill{}
	approved := map[string]bool{}

	for i := range v.Backfills {
		b := &v.Backfills[i]
		switch known := latest[b.Table]; {
		case b.IsSweepWithheld() && v.withholds(b):
			if known == nil || b.Sent.After(known.Sent) {
				latest[b.Table] = b
			}
		case b.Kind == Resend && b.State == Running && b.Error == "":
			approved[b.Table] = true
		}
	}

	for table, b := range latest {
		if !approved[table] {
			gaps := slicesx.Distinct(slices.Concat(b.Gaps, b.GapsAtEnd))
			all = append(all, Loss{Table: table, Had: b.expectedRows(), Left: b.Rows, Gaps: gaps})
		}
	}

	slices.SortFunc(all, func(a, b Loss) int { return cmp.Compare(a.Table, b.Table) })
	return all
}
