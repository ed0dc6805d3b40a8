package staleness

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/leader/registry"
	"github.com/kafkasync/kafkasync/internal/datapath/backfill"
	"github.com/kafkasync/kafkasync/internal/datapath/dependency"
	"github.com/kafkasync/kafkasync/internal/lib/timex"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/source"
)

const (
	// usualTransit is how long it may take until the leader learns that a message was applied.
	usualTransit = record.ReportEvery + wait.MaxStall
	// embeddingPause is how long the number of pending vectors may stand still.
	embeddingPause = 5 * time.Minute
	// boundInRuns is the bound of a pass or a backfill, as a multiple of its expected duration. A
	// commit may just miss one run and wait for the next, and the third covers a wrong estimate.
	boundInRuns = 3
)

// generationStaleness is what the leader remembers about a live generation between measurements.
type generationStaleness struct {
	group       string
	own, last   waiting // the last result without and with the upstream stores
	unpublished waiting // the last result of the pipeline alone

	// guess is the Since that rests on no evidence of this leader, and is unknown until guessUntil.
	guess, guessUntil time.Time

	// held is the store's oldest work from just before each stage got its work: see hold.
	held    map[api.StaleStage]waiting
	touches map[uint64]waiting // likewise, by backfill
	gapEnds []int64            // the offsets after a gap's repair; nil while the gap is open

	pendingVectors int64
	embeddedAt     time.Time // when pendingVectors last fell, or left 0

	done            map[int32]int64 // the offsets below which all messages are applied
	kafka, upstream relay
}

func newGenerationStaleness(group string, start waiting, now time.Time) *generationStaleness {
	g := &generationStaleness{
		group:       group,
		own:         start,
		last:        start,
		unpublished: start,
		kafka:       relay{arrived: start},
		upstream:    relay{arrived: start},
		held:        map[api.StaleStage]waiting{},
		done:        map[int32]int64{},
	}

	switch start.Stage {
	case "":
		g.guess = start.Since
		g.guessUntil = now.Add(evidenceTimeout)
	case api.StageGap: // its sweep may be pending
		g.held[api.StageGap] = start
	default:
	}
	return g
}

// isGuess reports whether the generation is probably much fresher than w, and will soon prove that.
func (g *generationStaleness) isGuess(w waiting, now time.Time) bool {
	lasts := w.Stage == api.StagePass || w.Stage == api.StageGap || w.Stage == api.StageEmbedding
	return !lasts && w.Since.Equal(g.guess) && now.Before(g.guessUntil)
}

// stageReader asks each stage for its oldest work for one live generation.
type stageReader struct {
	*measurement
	*generationStaleness

	name  string
	known *record.Record
	gen   *record.Generation
}

// oldestWork returns the generation's oldest work in any stage.
func (r *stageReader) oldestWork() waiting {
	work := cmp.Or(r.work[r.gen.Definition.Pipeline], &pipelineWork{})
	ends, published := r.endOffsets(work)
	r.readOffsets()

	touches := r.inTouchBackfills(work) // before inLog replaces r.unpublished
	stages := slices.Concat(
		r.inLog(work), r.inGap(work, ends, published), r.inLookups(api.StageLookup, work.lookups), touches,
		r.inLookups(api.StageDeferred, work.deferred), r.inRecovery(), r.inPass(), r.inEmbedding(),
	)

	if published {
		r.kafka.handOff(r.now, oldestOf(r.now, stages...), ends)
	}
	r.kafka.receive(r.done)

	oldest := oldestOf(r.now, append(stages, r.inKafka(published)...)...)
	oldest.Stage = r.whatHoldsUp(oldest.Stage)
	return oldest
}

// hold returns the work of a stage that does not know the age of its commits. They cannot be older
// than the store's oldest work before the stage got them, nor than notBefore, which may be zero.
func (r *stageReader) hold(stage api.StaleStage, notBefore time.Time, postponed time.Duration) []waiting {
	start, held := r.held[stage]
	if !held {
		start = r.own
		r.held[stage] = start
	}

	w := waitingSince(stage, timex.Later(start.Since, notBefore), postponed)
	w.Due = timex.Later(w.Due, start.Due.Add(postponed))
	return []waiting{w}
}

// release ends the hold of a stage that has no work.
func (r *stageReader) release(stage api.StaleStage) []waiting {
	delete(r.held, stage)
	return nil
}

// dated returns the work of a stage that usually knows when its oldest commit was made.
func (r *stageReader) dated(stage api.StaleStage, committed time.Time, postponed time.Duration) []waiting {
	if committed.IsZero() {
		return r.hold(stage, committed, postponed)
	}
	return append(r.release(stage), waitingSince(stage, committed, postponed))
}

func (r *stageReader) inLog(work *pipelineWork) []waiting {
	found := r.dated(api.StageLog, work.unpublished, 0)
	r.unpublished = found[0]
	return found
}

func (r *stageReader) inLookups(stage api.StaleStage, byGroup map[string]dependency.Waiting) []waiting {
	w, has := byGroup[r.group]
	if !has {
		return r.release(stage)
	}

	found := r.dated(stage, w.Committed, w.Postponed)
	found[0].Due = timex.Later(found[0].Due, w.NextStep.Add(usualBound))
	return found
}

// inTouchBackfills dates each backfill apart, because under load some are always running.
func (r *stageReader) inTouchBackfills(work *pipelineWork) []waiting {
	var open map[uint64]waiting
	for i := range work.backfills.Backfills {
		b := &work.backfills.Backfills[i]
		if !registry.IsOpenTouchOf(r.stores.Pipelines.Find(r.gen.Definition.Pipeline), b, r.gen.Definition.Table) {
			continue
		}

		w, seen := r.touches[b.ID]
		if !seen {
			w = waiting{Stage: api.StageLookup, Since: r.unpublished.Since, Due: r.unpublished.Due.Add(boundInRuns * r.backfillTime())}
		}
		if open == nil {
			open = map[uint64]waiting{}
		}
		open[b.ID] = w
	}

	r.touches = open
	return slices.Collect(maps.Values(open))
}

// inGap lasts until the store has applied the repair, and has swept the rows that it did not send.
func (r *stageReader) inGap(work *pipelineWork, ends []int64, published bool) []waiting {
	_, held := r.held[api.StageGap]

	switch {
	case hasMissedChanges(&work.backfills, &r.gen.Definition):
		r.gapEnds = nil
	case !held:
		return nil
	case r.gapEnds == nil && published:
		r.gapEnds = append([]int64{}, ends...)
	}

	if r.gapEnds != nil && hasReached(r.done, r.gapEnds) && r.gen.Sweep == r.gen.Swept {
		return r.release(api.StageGap)
	}
	return r.hold(api.StageGap, time.Time{}, boundInRuns*r.backfillTime())
}

func hasMissedChanges(view *backfill.View, d *record.Definition) bool {
	missed := func(g source.Gap) bool { return d.IsRootTable(g.Table) && d.NeedsRepairOf(g) }
	captured := func(c source.Coverage) bool { return c.Until == "" && d.IsRootTable(c.Table) }

	return slices.ContainsFunc(view.Gaps, missed) || !slices.ContainsFunc(view.Covered, captured)
}

// backfillTime estimates how long it takes to send and apply all rows of the store's table.
func (r *stageReader) backfillTime() time.Duration {
	perRow := record.MaxWorkPerRow
	if rate := r.stores.PipelineConfig(r.gen.Definition.Pipeline).Backfill.Rate; rate > 0 {
		perRow = max(perRow, time.Second/time.Duration(rate))
	}
	return time.Duration(r.known.Rows) * perRow
}

// inRecovery covers the messages that a restart of the embedded broker has lost.
func (r *stageReader) inRecovery() []waiting {
	if !r.gen.Resending {
		return r.release(api.StageLoad)
	}
	return r.hold(api.StageLoad, time.Time{}, boundInRuns*r.backfillTime())
}

// inPass covers the commits that have no message. A complete pass has applied every commit from
// before its start, unless the delete guard has withheld deletes.
func (r *stageReader) inPass() []waiting {
	p := &r.gen.Passes
	withheld := p.DeletesAwaitingApproval() > 0
	requested := p.Requested != nil || p.Current != nil && !p.Current.IsRoutineDriftCheck()

	if len(r.gen.Tenants.Failing) > 0 || len(registry.UncapturedTenants(r.gen, r.stores.Pipelines.Find(r.gen.Definition.Pipeline))) > 0 {
		return r.hold(api.StagePass, time.Time{}, r.passBound()) // no pass has applied those tenants' commits
	}
	if r.gen.Definition.Queue || !requested && !withheld && p.Regular == "" && !r.gen.HasUnhandledSchemaChange() {
		return r.release(api.StagePass)
	}

	// A background pass leaves out the tenants that await a pass.
	var compared time.Time
	if p.Last != nil && p.Last.Held == 0 && (r.gen.Definition.Tenants == nil || !p.Last.IsRoutineDriftCheck()) {
		compared = p.Last.Began
	}
	if p.Partial != nil && !p.Partial.OnlyMissing && p.NeedsOnlySomeTenants() && !r.gen.HasUnhandledSchemaChange() {
		compared = timex.Later(compared, p.Partial.Began)
	}
	return r.hold(api.StagePass, compared, r.passBound())
}

// passBound returns how long the store's share may make a commit wait for its pass.
func (r *stageReader) passBound() time.Duration {
	share := record.DefaultReconcileShare
	writeOnly := false
	if live := r.reports[r.name]; len(live) > 0 {
		share = cmp.Or(live[0].PassShare, share)
		writeOnly = !live[0].Verifiable
	}

	p := &r.gen.Passes
	work := cmp.Or(r.gen.LoadWork, r.backfillTime())
	switch {
	case p.Last == nil:
	case writeOnly:
		work = p.Last.ResendWork()
	default:
		work = cmp.Or(p.Last.Work, work)
	}
	if p.Current != nil {
		work = max(work, p.Current.Work)
	}

	run := record.MinPassPause + time.Duration(float64(work)/share)
	if writeOnly || p.Repair { // these follow the pipeline's backfill_rate
		run += r.backfillTime()
	}

	if writeOnly && p.Regular != "" {
		return record.ResendInterval + boundInRuns*run
	}
	return boundInRuns * run
}

// inEmbedding has a bound that moves while vectors get done, because the provider sets the pace.
func (r *stageReader) inEmbedding() []waiting {
	var pending int64
	if len(r.gen.Definition.Embeds) > 0 {
		pending = r.reports[r.name].Progress(r.known, r.gen.Name).PendingVectors
		pending = max(0, pending-int64(len(r.gen.Rejected))) // a rejected document keeps its old vector
	}

	if pending < r.pendingVectors || r.pendingVectors == 0 {
		r.embeddedAt = r.now
	}
	if r.pendingVectors = pending; pending == 0 {
		return r.release(api.StageEmbedding)
	}

	found := r.hold(api.StageEmbedding, time.Time{}, 0)
	found[0].Due = timex.Later(found[0].Due, r.embeddedAt.Add(embeddingPause))
	return found
}

// endOffsets returns the offsets that the generation must reach to have all published messages. It
// knows none while the store's processes and the nodes disagree about the table's topic.
func (r *stageReader) endOffsets(work *pipelineWork) (ends []int64, known bool) {
	d := &r.gen.Definition
	return work.ends[d.Topic], work.ends != nil && cmp.Or(work.topics[d.Table], d.Topic) == d.Topic
}

// readOffsets updates r.done. A report replaces what was known, because the offsets start again in
// a recreated topic.
func (r *stageReader) readOffsets() {
	for _, t := range r.committed[r.group] {
		if t.Topic != r.gen.Definition.Topic {
			continue
		}
		for partition, next := range t.Next {
			r.done[partition] = max(r.done[partition], next)
		}
	}

	// A process that has lost a partition to another may still report it.
	reported := map[int32]int64{}
	live := r.reports[r.name]
	for i := range live {
		for partition, done := range live[i].Generations[r.gen.Name].Done {
			reported[partition] = max(reported[partition], done)
		}
	}
	maps.Copy(r.done, reported)
}

// inKafka covers the messages that are published, and not applied yet.
func (r *stageReader) inKafka(published bool) []waiting {
	if published && len(r.kafka.pending) == 0 {
		return nil
	}

	w, sent := r.kafka.arrived, r.now
	if len(r.kafka.pending) > 0 {
		sent = r.kafka.pending[0].at
	}

	// Work that has left a postponed stage has no further reason to wait.
	w.Due = timex.Earlier(w.Due, sent.Add(usualBound))

	var behind time.Duration
	live := r.reports[r.name]
	for i := range live {
		behind = max(behind, live[i].Generations[r.gen.Name].Lag)
	}

	switch waited := r.now.Sub(sent); {
	case waited < usualTransit && w.Stage != "": // the earlier stage has caused the age
	case behind > 0 && behind >= waited/2:
		w.Stage = api.StageBacklog
	default:
		w.Stage = api.StageKafka
	}
	return []waiting{w}
}

// whatHoldsUp returns the pause, missing process or throttle that stops a stage, or else the stage.
func (r *stageReader) whatHoldsUp(stage api.StaleStage) api.StaleStage {
	bulk := stage == api.StageGap || stage == api.StageDeferred || stage == api.StagePass || stage == api.StageLoad

	switch {
	case stage == "" || stage == api.StageLog || stage == api.StageLookup:
	case r.known.IsPaused():
		return api.StagePaused
	case len(r.reports[r.name]) == 0 && r.stores.HeardFromAll():
		return api.StageProcess
	case bulk && r.stores.Throttle(r.gen.Definition.Pipeline) != nil:
		return api.StageThrottle
	}
	return stage
}
