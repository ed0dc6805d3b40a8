package state

import (
	"maps"
	"slices"

	"github.com/kafkasync/kafkasync/source"
)

// model is a second implementation of state: it keeps every command that
// was accepted, and computes each answer from them.
type model struct{ accepted []Command }

func (m *model) epoch(pipeline string) (epoch uint64) {
	for _, c := range m.accepted {
		if g, ok := c.(GrantLease); ok && g.Pipeline == pipeline {
			epoch++
		}
	}
	return epoch
}

func (m *model) accepts(c Command) bool {
	if c, ok := c.(Commit); ok {
		for _, old := range m.accepted {
			if o, ok := old.(Commit); ok && o.Pipeline == c.Pipeline && o.Epoch == c.Epoch && o.N >= c.N {
				return false
			}
		}
		if c.N == 0 {
			return false
		}
	}

	if c, ok := c.(SaveBackfill); ok {
		return m.acceptsBackfill(c)
	}
	if !m.acceptsPair(c) {
		return false
	}
	pipeline, epoch, under := leaseOf(c)
	return !under || epoch > 0 && epoch == m.epoch(pipeline)
}

// leaseOf is the pipeline and epoch of a command that needs a lease.
func leaseOf(c Command) (pipeline string, epoch uint64, under bool) {
	switch c := c.(type) {
	case Commit:
		return c.Pipeline, c.Epoch, true
	case ReserveSequenceNumbers:
		return c.Pipeline, c.Epoch, true
	case MarkDatabaseSetupStarted:
		return c.Pipeline, c.Epoch, true
	case SetCapturedTables:
		return c.Pipeline, c.Epoch, true
	case SkipChanges:
		return c.Pipeline, c.Epoch, true
	case DropPipeline:
		return c.Pipeline, c.Epoch, true
	case RegisterDelayedTopic:
		return c.Pipeline, c.Epoch, true
	case SaveBackfill:
		return c.Pipeline, 0, false
	default:
		return "", 0, false
	}
}

// commandsOf returns the accepted commands under leases of a pipeline, since it was last dropped.
func (m *model) commandsOf(pipeline string) (since []Command) {
	for _, c := range m.accepted {
		if name, _, _ := leaseOf(c); name != pipeline {
			continue
		}
		if _, ok := c.(DropPipeline); ok {
			since = nil
			continue
		}
		since = append(since, c)
	}
	return since
}

// record returns the record of a pipeline without its gaps.
func (m *model) record(pipeline string) PipelineState {
	r := PipelineState{Epoch: m.epoch(pipeline)}
	for _, c := range m.accepted { // fields that a drop keeps
		switch c := c.(type) {
		case GrantLease:
			if c.Pipeline == pipeline {
				r.holder = c.Holder
				r.N = 0
				r.Ceiling = max(r.Ceiling, c.Micros, 1)
			}
		case Commit:
			if c.Pipeline == pipeline {
				r.N = c.N
			}
		case ReserveSequenceNumbers:
			if c.Pipeline == pipeline {
				r.Ceiling = max(r.Ceiling, c.Ceiling)
			}
		}
	}

	for _, c := range m.commandsOf(pipeline) {
		switch c := c.(type) {
		case Commit:
			r.Position, r.SourceState, r.MinutesAgo = c.Position, c.SourceState, c.MinutesAgo
		case MarkDatabaseSetupStarted:
			r.Declared = true
		case SetCapturedTables:
			r.Covered = c.Covered
		case SkipChanges:
			r.Position, r.SourceState, r.MinutesAgo = c.Position, "", ""
			r.Declared = true
		}
	}

	_, r.skipped = m.losses(pipeline)
	r.backfills, _ = m.backfills(pipeline)
	return r
}

// closedLoss is a loss and the command that ended it.
type closedLoss struct {
	skippedWALRange

	to source.Position
	at int // in of(pipeline)
}

// losses returns the losses that have ended, and the one that has not.
func (m *model) losses(pipeline string) (closed []closedLoss, open *skippedWALRange) {
	var position source.Position
	covered := 0
	for i, c := range m.commandsOf(pipeline) {
		switch c := c.(type) {
		case SetCapturedTables:
			covered = len(c.Covered)
			continue
		case SkipChanges:
			if open == nil {
				open = &skippedWALRange{from: position, cause: c.Cause}
			}
			position = c.Position
		case Commit:
			position = c.Position
		default:
			continue
		}

		if open != nil && position != "" && covered > 0 {
			closed = append(closed, closedLoss{*open, position, i})
			open = nil
		}
	}
	return closed, open
}

// gaps returns the gaps of each table, from the oldest to the newest.
func (m *model) gaps(pipeline string) map[string][]source.Gap {
	all := map[string][]source.Gap{}
	var covered []source.Coverage
	closed, _ := m.losses(pipeline)

	for i, c := range m.commandsOf(pipeline) {
		if c, ok := c.(SetCapturedTables); ok {
			all = moveRenamedGaps(all, covered, c.Covered)
			covered = c.Covered
			for _, g := range c.Gaps {
				all[g.Table] = withGap(all[g.Table], g)
			}
		}

		if c, ok := c.(SaveBackfill); ok {
			all = withoutGaps(all, c.Closed)
		}

		for _, l := range closed {
			if l.at != i || l.from == l.to {
				continue
			}
			for _, byTable := range covered {
				if byTable.Until == "" {
					all[byTable.Table] = withGap(all[byTable.Table], source.Gap{
						Table: byTable.Table, From: l.from, To: l.to, Cause: l.cause,
					})
				}
			}
		}
	}
	return all
}

// moveRenamedGaps returns the gaps after a change of the coverage. The gaps of a name that is gone
// follow the table's ID to its new name, or are dropped.
func moveRenamedGaps(all map[string][]source.Gap, before, after []source.Coverage) map[string][]source.Gap {
	kept := maps.Clone(all)
	for _, was := range before {
		if covers(after, was.Table) {
			continue
		}
		delete(kept, was.Table)
		for _, is := range after {
			if is.ID == was.ID && is.ID != "" && !covers(before, is.Table) {
				kept[is.Table] = nil
				for _, g := range all[was.Table] {
					g.Table = is.Table
					kept[is.Table] = append(kept[is.Table], g)
				}
				break
			}
		}
	}
	return kept
}

func covers(list []source.Coverage, table string) bool {
	return slices.ContainsFunc(list, func(c source.Coverage) bool { return c.Table == table })
}

func withGap(gaps []source.Gap, g source.Gap) []source.Gap {
	switch {
	case slices.Contains(gaps, g):
		return gaps
	case g.From == "":
		return []source.Gap{g}
	}
	gaps = append(gaps, g)
	if len(gaps) > maxGaps {
		gaps[1].From, gaps[1].Cause = gaps[0].From, gaps[0].Cause
		gaps = gaps[1:]
	}
	return gaps
}

func byTable(gaps []source.Gap) map[string][]source.Gap {
	all := map[string][]source.Gap{}
	for _, g := range gaps {
		all[g.Table] = append(all[g.Table], g)
	}
	return all
}
