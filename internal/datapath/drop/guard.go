package drop

import (
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
)

// Review implements pipeline.Drops. It holds truncates for the reasons that show only at the time of
// a drop. These last until an operator decides: a restore that fails halfway brings back most
// tables, and a dropped table's gaps are no longer listed.
func (t *Truncater) Review(stored, next []source.Coverage) []source.Coverage {
	now := time.Now()
	next = withListingTimes(stored, next, now)
	if !slices.ContainsFunc(next, source.Coverage.AwaitsTruncate) {
		return next
	}

	earlier := map[string]source.Coverage{}
	for _, c := range slicesx.Filter(stored, source.Coverage.IsGone) {
		earlier[c.Table] = c
	}
	hasGap := tablesWithGuardedGaps(t.cfg.Gaps())

	gone := 0
	for i, c := range next {
		known, wasDropped := earlier[c.Table]
		switch {
		case !c.AwaitsTruncate():
			continue
		case wasDropped: // the source may have read the entry before its last change
			next[i] = known
		case !t.sendsTruncates(c.Table):
			next[i] = c.WithDropState(source.DropSettled)
		case hasGap[c.Table]:
			next[i] = c.WithDropState(source.DropAfterGap)
		}

		isRecent := !wasDropped || now.Sub(known.Drop().At) < Wait
		if isRecent && hasLasted(c, now) {
			gone++
		}
	}

	remaining := slicesx.Filter(next, func(c source.Coverage) bool { return !c.IsGone() && hasLasted(c, now) })
	if gone > len(remaining) {
		for i, c := range next {
			if isJudgedAtEachPoll(c.Drop().State) {
				next[i] = c.WithDropState(source.DropOfMost)
			}
		}
	}
	return next
}

// withListingTimes returns a copy of next in which each entry has its ListedAt. That belongs to the
// name, because a source builds a new entry for a table that a restore has created again.
func withListingTimes(stored, next []source.Coverage, now time.Time) []source.Coverage {
	byName := make(map[string]*source.Coverage, len(stored))
	for i := range stored {
		byName[stored[i].Table] = &stored[i]
	}

	next = slices.Clone(next)
	for i := range next {
		c := &next[i]
		switch known := byName[c.Table]; {
		case len(stored) == 0: // the tables of the first start may be of any age
		case known == nil:
			c.ListedAt = now.Unix()
		case known.IsDropped() && !c.IsDropped() && !hasLasted(*known, now): // a job's next work table
			c.ListedAt = now.Unix()
		default:
			c.ListedAt = known.ListedAt
		}
	}
	return next
}

// hasLasted reports whether a table has existed for Wait. Only such tables show whether a database
// was emptied: a job can create and drop any number of others.
func hasLasted(c source.Coverage, now time.Time) bool {
	until := now
	if c.IsGone() {
		until = c.Drop().At
	}
	return until.Sub(time.Unix(c.ListedAt, 0)) >= Wait
}

// holdForWriters holds a truncate that could remove the rows of a table that has moved to another
// installation. An approval repeats the search, and overrules only a doubt.
func holdForWriters(state source.DropState, writers pipeline.OtherWriters) (held source.DropState, isHeld bool) {
	switch {
	case writers == pipeline.SomeOtherWriter:
		return source.DropOtherWriter, true
	case writers == pipeline.UnknownWriters && state != source.DropApproved:
		return source.DropUnreadable, true
	}
	return state, false
}

func isJudgedAtEachPoll(state source.DropState) bool {
	return state == source.DropDue || state == source.DropDuringGap || state == source.DropOtherTables || state == source.DropMixedTopic
}

func tablesWithGuardedGaps(gaps []source.Gap) map[string]bool {
	tables := map[string]bool{}
	for _, g := range gaps {
		if g.Guarded() && g.Kind != source.GapInitial {
			tables[g.Table] = true
		}
	}
	return tables
}

func (t *Truncater) sendsTruncates(table string) bool {
	topic, ok := t.cfg.Router.TopicOf(table)
	return ok && topic.Truncates && t.cfg.Router.HasConsumers(table)
}

// guard holds truncates for the reasons that can come and go. It is valid for one poll.
type guard struct {
	*Truncater

	others     []route.PipelineTopics
	usedTopics map[string]bool // by the pipeline's remaining tables
	hasOpenGap bool
}

func (t *Truncater) newGuard(covered []source.Coverage) *guard {
	g := &guard{Truncater: t, others: t.cfg.OtherPipelines(), usedTopics: map[string]bool{}}

	// A table that is skipped for good, such as one without a key, has a gap without an end.
	ended := slicesx.Filter(t.cfg.Gaps(), func(gap source.Gap) bool { return gap.To != "" })
	g.hasOpenGap = len(tablesWithGuardedGaps(ended)) > 0

	topics, _ := t.cfg.Router.Topics(source.TablesOf(source.PublishedTables(covered))) // the pipeline reports the error
	dropped := slicesx.Set(source.TablesOf(slicesx.Filter(covered, source.Coverage.IsGone)))
	for _, topic := range topics {
		// A table that a rule names is listed even if it is gone.
		g.usedTopics[topic.Name] = slices.ContainsFunc(topic.Tables, func(table string) bool { return !dropped[table] })
	}
	return g
}

// stateOf returns the state that a table which awaits its truncate should have now.
func (g *guard) stateOf(c source.Coverage) source.DropState {
	d := c.Drop()
	topic, _ := g.cfg.Router.TopicOf(c.Table)

	switch {
	case !g.sendsTruncates(c.Table):
		return source.DropSettled
	case d.State != source.DropApproved && !isJudgedAtEachPoll(d.State):
		return d.State
	case topic.IsMixed(g.others): // only the rules can allow this, not an approval
		return source.DropMixedTopic
	case d.State == source.DropApproved:
		return d.State
	case topic.Tombstones:
		return source.DropCompacted
	case g.usedTopics[topic.Name], !topic.Shared && len(topic.UsesByOthers(g.others)) > 0:
		return source.DropOtherTables
	case g.hasOpenGap && time.Since(d.At) >= Wait:
		return source.DropDuringGap
	}
	return source.DropDue
}
