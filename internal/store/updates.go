package store

import (
	"errors"

	"github.com/kafkasync/kafkasync/internal/store/condition"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

// updatesLocked reports whether this process applies changes to the live generation. consumerErrs
// holds the errors of the generations' consumers, by name. The caller holds s.mu.
func (s *Store) updatesLocked(consumerErrs map[string]error) record.Updates {
	known := s.leader.CachedState().Record.Live
	if known == nil {
		return ""
	}

	live := s.generations[known.Name]
	if live == nil || consumerErrs[known.Name] != nil {
		return record.UpdatesStopped
	}
	if live.def.Query == s.cfg.Definition.Query && s.queryErr != nil && !errors.Is(s.queryErr, errNotAnalyzed) {
		return record.UpdatesStopped
	}

	// An idle consumer has no error even if the target is down, but another task then has one. The
	// tasks without a generation check the definition in the config file.
	changed := live.def.Hash != s.cfg.Definition.Hash
	for task, err := range s.lastErrors {
		concernsLive := task.generation == known.Name || !changed && (task.name == probeTask || task.name == queryTask)
		if concernsLive && condition.Of("", err).OfKind(condition.HeldSwitch) == nil {
			return ""
		}
	}

	switch {
	case changed:
		return record.UpdatesAsBefore
	case s.currentFit().Mismatch != nil:
		return ""
	}
	return record.UpdatesContinue
}
