package state

import (
	"cmp"
	"slices"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/raftstate/internal/codec"
	"github.com/kafkasync/kafkasync/source"
)

// maxGaps limits the gaps (ranges of missed changes) stored per table, so that the state stays
// small until an operator or a backfill closes them. Beyond the limit, the two oldest gaps are
// merged into one.
const maxGaps = 16

// addGaps returns a copy of a list of gaps (ranges of missed changes) with new gaps
// appended. It ignores duplicates, because a pipeline that stops before learning that its gap was
// stored submits the gap again. A gap without a start position covers all earlier gaps of its
// table, and replaces those that do not outrank it.
//
// The others stay beside it. If it inherited their kind instead, a routine gap that recurs during
// their repair would need another such repair, and so on without end.
func addGaps(gaps []source.Gap, added ...source.Gap) []source.Gap {
	all := slices.Clone(gaps) // readers share the slice, so copy it

	// Index the gaps by table: one loss of WAL or binlog can add gaps (missed changes) for 10,000
	// tables at once.
	byTable := map[string][]int{}
	for i := range all {
		byTable[all[i].Table] = append(byTable[all[i].Table], i)
	}

	replaced := map[int]bool{}
	for _, g := range added {
		own := byTable[g.Table]
		if slices.ContainsFunc(own, func(i int) bool { return all[i] == g }) {
			continue
		}

		if g.From == "" {
			own = slices.DeleteFunc(own, func(i int) bool {
				replaced[i] = !all[i].Outranks(g)
				if replaced[i] && g.Routine() {
					g.Since = min(g.Since, all[i].Since)
				}
				return replaced[i]
			})
		}

		all = append(all, g)
		own = append(own, len(all)-1)
		if len(own) > maxGaps {
			all[own[0]] = joinGaps(all[own[0]], all[own[1]])
			replaced[own[1]] = true
			own = slices.Delete(own, 1, 2)
		}
		byTable[g.Table] = own
	}

	kept := all[:0]
	for i := range all {
		if !replaced[i] {
			kept = append(kept, all[i])
		}
	}
	return kept
}

// joinGaps returns one gap that stands for two successive ones.
func joinGaps(first, second source.Gap) source.Gap {
	joined := first
	if second.Outranks(first) {
		joined = second
	}

	joined.From = first.From
	joined.To = cmp.Or(second.To, first.To) // only a gap of its own kind may lack an end
	return joined
}

// replaceCapturedTables replaces the list of captured tables, and updates their gaps (missed
// changes). A renamed table, recognized by its ID, keeps its gaps under the new name. The gaps of a
// removed table are deleted: if the table is captured again, a single new gap covers all its
// earlier changes.
func (s *PipelineState) replaceCapturedTables(covered []source.Coverage) {
	before := slicesx.Set(source.TablesOf(s.Covered))

	// now is the set of the captured tables' names. renamed maps a table to its new name.
	now := slicesx.Set(source.TablesOf(covered))
	renamed := map[source.Coverage]string{}
	for _, is := range covered {
		table := identityOf(is)
		if _, known := renamed[table]; !known && table != (source.Coverage{}) && !before[is.Table] {
			renamed[table] = is.Table
		}
	}

	// names maps each table name that is no longer captured to the table's new name, or to "" if
	// the table is not captured under any name.
	names := map[string]string{}
	for _, was := range s.Covered {
		if !now[was.Table] {
			names[was.Table] = renamed[identityOf(was)]
		}
	}

	s.Covered = covered

	var gaps []source.Gap
	for _, g := range s.gaps {
		name, gone := names[g.Table]
		switch {
		case !gone:
			gaps = append(gaps, g)
		case name != "":
			g.Table = name
			gaps = append(gaps, g)
		}
	}
	s.gaps = gaps
}

// identityOf returns the part of an entry that a rename keeps. A table's drop is no rename, although
// the ID stays.
func identityOf(c source.Coverage) source.Coverage {
	return source.Coverage{ID: c.ID, DropTime: c.DropTime, DropState: c.DropState, DropKey: c.DropKey}
}

// recordGapsForSkippedChanges completes an earlier SkipChanges command. It records the skipped
// range of the WAL or binlog as a gap (missed changes) for each captured table. A table whose
// capture is interrupted gets its gap later, when capture resumes. If the list of captured tables
// is still empty, the function does nothing, and a later commit tries again.
func (s *PipelineState) recordGapsForSkippedChanges() {
	if s.skipped == nil || len(s.Covered) == 0 {
		return
	}

	if s.skipped.from != s.Position { // else no changes were lost
		var skipped []source.Gap
		for _, c := range s.Covered {
			if c.Until == "" || c.IsFormerName() {
				skipped = append(skipped, source.Gap{Table: c.Table, From: s.skipped.from, To: s.Position, Cause: s.skipped.cause})
			}
		}
		s.mergeEdits()
		s.gaps = addGaps(s.gaps, skipped...)
	}

	s.skipped = nil
}

// HasSkippedChanges reports whether a range of the WAL or binlog was skipped, and is not yet
// recorded as a gap (missed changes) for each table.
func (s *PipelineState) HasSkippedChanges() bool { return s.skipped != nil }

// gapsOfExistingTables returns all ranges of missed changes, including those whose end is
// not known yet. It omits those of dropped tables, which no backfill can repair.
func (s *PipelineState) gapsOfExistingTables() []source.Gap {
	dropped := map[string]bool{}
	for _, c := range s.Covered {
		if c.IsGone() {
			dropped[c.Table] = true
		}
	}

	gaps := s.currentGaps()
	open := s.gapsWithUnknownEnd()
	if len(dropped) == 0 && len(open) == 0 {
		return gaps
	}
	return slices.DeleteFunc(slices.Concat(gaps, open), func(g source.Gap) bool { return dropped[g.Table] })
}

// gapsWithUnknownEnd returns the ranges of missed changes whose end is not known yet.
func (s *PipelineState) gapsWithUnknownEnd() []source.Gap {
	var open []source.Gap
	for _, c := range s.Covered {
		switch {
		case c.Until != "" && !c.IsFormerName():
			open = append(open, source.Gap{Table: c.Table, From: c.Until, Cause: "the table is no longer captured"})
		case s.skipped != nil:
			open = append(open, source.Gap{Table: c.Table, From: s.skipped.from, Cause: s.skipped.cause})
		}
	}
	return open
}

func appendCapturedTables(b []byte, covered []source.Coverage) []byte {
	return codec.PutList(b, covered, func(b []byte, c source.Coverage) []byte {
		b = codec.PutString(b, c.Table)
		b = codec.PutString(b, c.ID)
		b = codec.PutString(b, string(c.Since))
		b = codec.PutString(b, string(c.Until))
		b = codec.PutInt(b, c.ListedAt)
		b = codec.PutInt(b, c.DropTime)
		if c.IsDropped() {
			b = codec.PutString(b, string(c.DropState))
			b = codec.PutList(b, c.DropKey.Names(), codec.PutString)
			b = codec.PutString(b, c.RenamedTo)
		}
		return b
	})
}

func (r *commandReader) readCapturedTables(hasDropFields bool) []source.Coverage {
	return codec.List(&r.Reader, func() source.Coverage {
		c := source.Coverage{Table: r.Text(), ID: r.Text(), Since: source.Position(r.Text()), Until: source.Position(r.Text())}
		if !hasDropFields {
			return withDropOfOldID(c)
		}

		c.ListedAt = r.Int()
		c.DropTime = r.Int()
		if c.IsDropped() {
			c.DropState = source.DropState(r.Text())
			c.DropKey = source.NewColumnList(codec.List(&r.Reader, r.Text))
			c.RenamedTo = r.Text()
		}
		return c
	})
}

func appendEncodedGaps(b []byte, gaps []source.Gap) []byte {
	return codec.PutList(b, gaps, func(b []byte, g source.Gap) []byte {
		b = codec.PutString(b, g.Table)
		b = codec.PutString(b, string(g.From))
		b = codec.PutString(b, string(g.To))
		b = codec.PutString(b, g.Cause)
		b = codec.PutString(b, string(g.Kind))
		if g.Routine() {
			b = codec.PutInt(b, g.Since)
		}
		return b
	})
}

func (r *commandReader) readGaps(hasKinds bool) []source.Gap {
	return codec.List(&r.Reader, func() source.Gap {
		g := source.Gap{Table: r.Text(), From: source.Position(r.Text()), To: source.Position(r.Text()), Cause: r.Text()}
		if hasKinds {
			g.Kind = source.GapKind(r.Text())
		} else {
			g.Kind = KindOfOldGap(g.Cause)
		}
		if g.Routine() {
			g.Since = r.Int()
		}
		return g
	})
}

func appendSkippedWALRange(b []byte, l *skippedWALRange) []byte {
	if l == nil {
		return codec.PutBool(b, false)
	}
	b = codec.PutBool(b, true)
	b = codec.PutString(b, string(l.from))
	return codec.PutString(b, l.cause)
}

func (r *commandReader) readSkippedWALRange() *skippedWALRange {
	if !r.Bool() {
		return nil
	}
	return &skippedWALRange{from: source.Position(r.Text()), cause: r.Text()}
}
