// Package migrate rewrites what earlier formats have stored in the Raft state's buckets and
// backfills. The leader runs it before any other write.
//
// Package state translates old commands and snapshots, but leaves these contents alone: the bytes
// of JSON and gzip can differ between builds, and all nodes must reach the same state.
package migrate

import (
	"encoding/json"
	"fmt"
	"slices"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/backfill"
	"github.com/kafkasync/kafkasync/raftstate/state"
	"github.com/kafkasync/kafkasync/source"
)

// Plan is the raftstate.Migration to the current format.
func Plan(s *state.State) ([]state.Command, error) {
	backfills, err := planBackfills(s)
	if err != nil {
		return nil, err
	}

	events, err := planEvents(s)
	if err != nil {
		return nil, err
	}

	stores, err := planStores(s)
	if err != nil {
		return nil, err
	}

	return slices.Concat(
		backfills, planRowCounts(s), events, stores, planDefinitions(s), planTopics(s), planInstallationID(s), planClaims(s),
	), nil
}

func planBackfills(s *state.State) (commands []state.Command, _ error) {
	for _, p := range new(state.Lister).Pipelines(s) {
		counts := lastBackfillRows(&p)

		for _, stored := range p.Backfills {
			var b oldBackfill
			if json.Unmarshal([]byte(stored.Data), &b) != nil {
				continue // the status reports a backfill that cannot be read
			}
			if completed := completeBackfill(&b.Backfill); !b.addKind(counts) && !completed {
				continue
			}

			data, err := json.Marshal(b.Backfill)
			if err != nil {
				return nil, fmt.Errorf("encoding the backfill of %s: %w", b.Table, err)
			}
			commands = append(commands, state.SaveBackfill{Pipeline: p.Name, ID: stored.ID, Revision: stored.Revision, Data: string(data)})
		}
	}
	return commands, nil
}

// completeBackfill sets the fields that an old backfill lacks.
func completeBackfill(b *backfill.Backfill) (changed bool) {
	// A backfill closes only the gaps that equal its copies, and decoding has given those a kind.
	for i := range b.Gaps {
		g := &b.Gaps[i]
		if kind := state.KindOfOldGap(g.Cause); g.Kind == source.GapMissed && kind != g.Kind {
			g.Kind = kind
			changed = true
		}
	}

	if b.Error != "" && b.Fault == nil {
		b.Fault = &kafkasync.Fault{What: b.Error}
		changed = true
	}
	return changed
}

// planDefinitions drops the definitions of a pipeline whose last lease went to a release before
// v0.11.0, which has not kept them current. It deletes their stamp only in the next step, so that a
// crash in between cannot make them look current.
func planDefinitions(s *state.State) (commands []state.Command) {
	for pipeline, stamp := range state.DefinitionsEpochBucket().All(s) {
		epoch := s.PipelineState(pipeline).Epoch

		put := state.DefinitionsEpochBucket().Put(pipeline, 0)
		if stamp < epoch && state.DefinitionsBucket().Get(s, pipeline) != "" {
			put = state.DefinitionsBucket().Put(pipeline, "")
		}

		put.Epoch = epoch
		commands = append(commands, put)
	}
	return commands
}
