package store

import (
	"context"
	"fmt"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

// mappingCheck holds the warnings about an index's field types. It is kept per generation, so the
// warnings disappear once a reindex replaces the generation.
type mappingCheck struct {
	at       time.Time
	narrow   int  // the length of record.Widening.Narrow
	isLive   bool // the generation was
	warnings []kafkasync.Fault
}

// checkMappingFitsQuery compares the field types of the live index with the columns of its
// query, and with the values that it has got.
func (m *monitor) checkMappingFitsQuery(ctx context.Context, answer *record.Answer, known *record.Generation) error {
	gen := m.gen
	check := &mappingCheck{at: time.Now(), narrow: len(known.Widening.Narrow), isLive: known == answer.Record.Live}

	// The rejections of a narrow field can keep a reindex from ever going live.
	mayBeHeld := answer.Record.Live != nil && gen.isLoaded.Load() && len(known.Rejected) > 0
	if gen.target.Mapper == nil || !check.isLive && !mayBeHeld || check.repeats(gen.mapping.Load()) {
		return nil
	}
	if gen.def.Hash != gen.store.cfg.Definition.Hash || gen.store.whyQueryMustNotRun(gen.def.Query) != nil {
		return nil //nolint:nilerr // checkQuery reports why the query is blocked
	}

	found, err := m.widenNarrowFields(ctx, answer, known)
	if err != nil {
		return err
	}

	if check.isLive {
		ofColumns, err := gen.target.Mapper.CheckMapping(ctx)
		if err != nil {
			return err
		}
		found = append(ofColumns, found...)
	}

	for _, one := range found {
		check.warnings = append(check.warnings, kafkasync.Fault{Class: kafkasync.Wait, What: one.What, Risk: one.Why, Fix: one.Fix, Steps: one.Steps})
	}
	gen.mapping.Store(check)
	return nil
}

// repeats reports whether the last check, which may be nil, still holds.
func (c *mappingCheck) repeats(last *mappingCheck) bool {
	return last != nil && c.at.Sub(last.at) < checkQueryInterval && c.narrow == last.narrow && c.isLive == last.isLive
}

// widenNarrowFields requests a reindex for the fields whose type is too narrow. It returns warnings
// about those that no reindex is about to repair.
func (m *monitor) widenNarrowFields(ctx context.Context, answer *record.Answer, known *record.Generation) ([]kafkasync.Finding, error) {
	if m.gen.target.Widener == nil || len(known.Widening.Narrow) == 0 {
		return nil, nil
	}

	repairable, warnings, err := m.gen.target.Widener.JudgeNarrowFields(ctx, m.gen.name, known.Widening.Narrow)
	if err != nil || len(repairable) == 0 {
		return warnings, err
	}
	if err := m.gen.leader.Send(ctx, record.Event{Generation: m.gen.name, Widening: &record.Widening{Repairable: repairable}}); err != nil {
		return nil, err
	}

	if waiting := m.gen.cachedRaftState().Widening.Repairable; len(waiting) > 0 && answer.Now.Before(known.EarliestWidening()) {
		warnings = append(warnings, kafkasync.Finding{
			What: fmt.Sprintf("the index needs a wider type for fields such as %q, soon after another reindex for that reason", waiting[0]),
			Why:  "until the next reindex, searches ignore fractions or lack the rejected documents",
			Fix:  "wait: the reindex starts within 32 minutes; to save such reindexes, map the fields in the settings file",
		})
	}
	return warnings, nil
}
