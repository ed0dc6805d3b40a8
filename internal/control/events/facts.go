package events

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/timex"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/raftstate"
)

// fact is something that a status shows. Its appearance is an event.
type fact struct {
	key   string     // identifies it in successive statuses, and is stored
	event api.Event  // has a time only if the status tells it
	end   *api.Event // the event of its disappearance; nil if that is none

	silent bool   // only its start is kept, and it has no events
	listed string // see health.Problem.Listed
}

func newFact(key string, e api.Event) fact { return fact{key: key, event: e} }

func (f fact) endingWith(kind api.EventKind, text string) fact {
	f.end = &api.Event{Kind: kind, Pipeline: f.event.Pipeline, Store: f.event.Store, Text: text}
	return f
}

// leadershipOf includes the Raft term, because a node can be its own successor.
func leadershipOf(status *api.Status, state *raftstate.Status) []fact {
	e := api.Event{Time: asStored(state.LeaderSince), Kind: api.EventLeader, Text: "Node " + status.Cluster.Leader + " became the leader"}
	return []fact{newFact(fmt.Sprint("leader/", state.Term), e)}
}

// activitiesOf returns the facts that are neither problems nor the leadership. Work can begin
// and end between two statuses, so its result is a fact too.
func activitiesOf(status *api.Status) []fact {
	return slices.Concat(snapshotsOf(status.Gaps), gapsOf(status), backfillsOf(status.Backfills), loadsOf(status.Stores))
}

// loadsOf returns each store's load in progress, or else the generation that it has loaded.
func loadsOf(stores []api.Store) (all []fact) {
	for i := range stores {
		s := &stores[i]
		if s.Generation == "" {
			continue
		}

		var stage, does string
		at := s.LoadedAt
		if s.Loading != nil {
			at = s.Loading.Since
		}

		switch {
		case s.Loading == nil:
			stage, does = "loaded", "is fully loaded"
		case s.Loading.Why == "":
			stage, does = "loading", "began its initial load"
		case s.Loading.Repair:
			stage, does = "repairing", "began a repair"
		default:
			stage, does = "reindexing", "began a reindex"
		}

		e := api.Event{Time: at, Kind: api.EventLoad, Store: s.Name, AfterStore: " " + does, ForVisitors: " " + does}
		if s.Loading != nil && s.Loading.Why != "" {
			e.AfterStore += ", because " + s.Loading.Why
		}
		e.NameStores()
		all = append(all, newFact("load/"+s.Name+"/"+s.Generation+"/"+stage, e))
	}
	return all
}

// backfillsOf returns the backfills that an operator has started, and the automatic rebuilds of
// consumers, once they are done. Their failure is a problem. The other backfills are routine, repair
// gaps, or are part of a store's load.
func backfillsOf(backfills []api.Backfill) (all []fact) {
	for i := range backfills {
		b := &backfills[i]
		if b.Why != "order" && b.Why != api.WhyRebuild || b.State != "done" || b.Ended == nil || record.IsGroupOfAnyStore(b.For) {
			continue
		}

		text := fmt.Sprintf("Backfill %d of %s has sent %s", b.ID, b.Table, human.Pluralize(int(b.Rows), "row"))
		e := api.Event{Time: *b.Ended, Kind: api.EventBackfill, Pipeline: b.Pipeline, Text: text}
		all = append(all, newFact(fmt.Sprint("backfill/", b.ID), e))
	}
	return all
}

// snapshotsOf returns the pipelines whose initial snapshot is incomplete.
func snapshotsOf(gaps []api.Gap) (all []fact) {
	listed := map[string]bool{}

	for i := range gaps {
		g := &gaps[i]
		if !g.IsInitialSnapshot() || listed[g.Pipeline] {
			continue
		}
		listed[g.Pipeline] = true

		about := "The initial snapshot of pipeline " + g.Pipeline
		f := newFact(snapshotKey(g.Pipeline), api.Event{Kind: api.EventBackfill, Pipeline: g.Pipeline, Text: about + " is due"})
		all = append(all, f.endingWith(api.EventBackfill, about+" has ended"))
	}
	return all
}

func snapshotKey(pipeline string) string { return "snapshot/" + pipeline }

// endsOf returns when facts have ended, by key, if the status tells that.
func endsOf(status *api.Status) map[string]time.Time {
	ends := map[string]time.Time{}

	for i := range status.Backfills {
		b := &status.Backfills[i]
		if key := snapshotKey(b.Pipeline); b.FirstFill && b.Ended != nil && b.Ended.After(ends[key]) {
			ends[key] = *b.Ended
		}
	}
	return ends
}

// loss is a set of gaps that were recorded together.
type loss struct {
	pipeline, from, cause string

	tables          []string
	isOpen          bool
	began, repaired time.Time // of the first and the last repair
}

// gapsOf returns the losses, and those that are completely repaired.
func gapsOf(status *api.Status) (all []fact) {
	for _, l := range lossesOf(status) {
		key := l.pipeline + "/" + l.from + "/" + l.cause
		tables := human.ListUpTo(slicesx.SortedSet(l.tables), 3)

		missed := fmt.Sprintf("Pipeline %s has missed changes to %s", l.pipeline, tables)
		e := api.Event{Time: l.began, Kind: api.EventGap, Pipeline: l.pipeline, Text: missed + ": " + l.cause, ForVisitors: missed}
		all = append(all, newFact("gap/"+key, e))

		if !l.isOpen {
			e.Time = l.repaired
			e.Text = fmt.Sprintf("Pipeline %s has repaired the gap by sending %s again", l.pipeline, tables)
			e.ForVisitors = e.Text
			all = append(all, newFact("repair/"+key, e))
		}
	}
	return all
}

// lossesOf groups the open and the repaired gaps.
func lossesOf(status *api.Status) (all []*loss) {
	known := map[[3]string]*loss{}
	add := func(pipeline, from, cause, table string) *loss {
		key := [3]string{pipeline, from, cause}
		if known[key] == nil {
			known[key] = &loss{pipeline: pipeline, from: from, cause: cause}
			all = append(all, known[key])
		}

		known[key].tables = append(known[key].tables, table)
		return known[key]
	}

	for i := range status.Gaps {
		if g := &status.Gaps[i]; !g.IsInitialSnapshot() {
			add(g.Pipeline, g.From, g.Cause, g.Table).isOpen = true
		}
	}

	for i := range status.Repairs {
		r := &status.Repairs[i]
		l := add(r.Pipeline, r.From, r.Cause, r.Table)

		l.began = timex.Earlier(cmp.Or(l.began, r.Began), r.Began)
		l.repaired = timex.Later(l.repaired, r.Ended)
	}
	return all
}
