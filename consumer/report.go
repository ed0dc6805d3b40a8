package consumer

import (
	"context"

	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
	"github.com/kafkasync/kafkasync/internal/lib/quote"
)

// A consumer tells the nodes about itself in the metadata of its offset commits: see group.Report.

// handlerTraits is what is known about a handler before it is called.
type handlerTraits struct {
	isSync        bool // it consists only of Syncs, so it wants all rows, and repeats do no harm
	ignoresSweeps bool // one of its Syncs has no Stale

	gapCallbacks []func(context.Context, Gap) error // one for each OnChange
	wantsDelayed bool                               // one of them has Delayed
	hasOthers    bool                               // than OnChange
}

// isOnChange reports whether the handler consists of OnChanges. Run refuses a mixture.
func (t *handlerTraits) isOnChange() bool { return len(t.gapCallbacks) > 0 }

func (s Sync[K, Row]) traits() handlerTraits {
	return handlerTraits{isSync: true, ignoresSweeps: s.Stale == nil, hasOthers: true}
}

func traitsOf(h Handler) handlerTraits {
	switch h := h.(type) {
	case interface{ traits() handlerTraits }:
		return h.traits()
	case interface{ Unwrap() Handler }:
		return traitsOf(h.Unwrap())
	case dispatching:
		return h.dispatcher().traits()
	default:
		return handlerTraits{hasOthers: true}
	}
}

func (d dispatcher) traits() handlerTraits {
	all := handlerTraits{isSync: true}
	for _, h := range d.handlers {
		one := traitsOf(h)
		all.isSync = all.isSync && one.isSync
		all.ignoresSweeps = all.ignoresSweeps || one.ignoresSweeps
		all.gapCallbacks = append(all.gapCallbacks, one.gapCallbacks...)
		all.wantsDelayed = all.wantsDelayed || one.wantsDelayed
		all.hasOthers = all.hasOthers || one.hasOthers
	}
	return all
}

// expectsRebuild reports whether the nodes react if this consumer reports that it lacks messages.
func (r *run) expectsRebuild() bool {
	return r.traits.isSync && r.cfg.LoadOffset == nil && !group.IsGeneratedName(r.cfg.Name)
}

func (r *run) rebuildAdvice() string {
	command := quote.Kafkasync("consumer rebuild", r.cfg.Name).String()
	if r.expectsRebuild() {
		return "none with the default backfill: all, under which kafkasync resends all rows; otherwise: " + command
	}
	return "to resend all rows by a backfill: " + command
}

// completeReport sets what stays the same while a partition is assigned.
func (r *run) completeReport(found *group.Partition, start *startPoint) {
	report := &start.meta
	report.DeadLetters = r.cfg.DeadLetters
	report.IgnoresSweeps = r.traits.ignoresSweeps
	report.OwnOffsets = r.cfg.LoadOffset != nil
	report.Sync = r.expectsRebuild()
	report.OnChange = r.traits.isOnChange()

	// The nodes may not have seen what the partition's last owner reported.
	if before, _ := group.ParseReport(found.Note); !group.TopicRecreated(before.TopicID, found.ID) {
		report.NewAt = before.NewAt
		report.LostTo = before.LostTo
		report.SkippedTo = before.SkippedTo
	}

	if found.Committed < 0 && r.cfg.Start.isEarliest() && r.expectsRebuild() {
		report.NewAt = found.Begin
	}
}

// offsetToCommit returns a partition's offset to commit, with its report. If messages were lost and
// Config.OnGap has not yet accepted the loss, the offset is -1 and nothing is committed, so that
// the partition's next owner detects the loss too.
func (m *groupMember) offsetToCommit(p *partition) rdkafka.Position {
	at := p.At(p.done.Load())
	if p.gap != nil {
		at.Offset = -1
	}

	report := p.meta
	report.ReadTo = at.Offset
	report.Blocked = p.poisoned.Load()
	report.LettersDenied = m.worker.letters.isDenied()
	at.Metadata = report.String()
	return at
}
