// Package raftstore stores the backfills of a pipeline in the Raft state.
package raftstore

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/backfill"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/raftstate"
	"github.com/kafkasync/kafkasync/source"
)

// Raft stores backfills in the Raft state. It is implemented by *raftstate.Node.
type Raft interface {
	Status() raftstate.Status
	SaveBackfill(ctx context.Context, pipeline string, f raftstate.Backfill, closed []source.Gap) (raftstate.Backfill, error)
}

// Repository stores the backfills of one pipeline in the Raft state. It implements
// backfill.Repository.
type Repository struct {
	Pipeline string
	Mode     backfill.AutoStartMode // says which backfills start automatically
	Rate     int                    // maximum rows per second; 0: no limit
	Pacing   backfill.Pacing
	Raft     Raft

	starting wait.Mutex // see startEach

	mu      sync.Mutex
	stored  []raftstate.Backfill // the last argument of Decode
	decoded []backfill.Backfill  // its result
}

// View implements backfill.Repository.
func (repo *Repository) View() backfill.View {
	for _, p := range repo.Raft.Status().Pipelines {
		if p.Name == repo.Pipeline {
			return backfill.View{Backfills: repo.Decode(p.Backfills), Gaps: p.Gaps, Covered: p.Covered, Checkpoint: p.Position}
		}
	}
	return backfill.View{}
}

// Find returns the backfill with an ID.
func (repo *Repository) Find(id uint64) (_ backfill.Backfill, found bool) {
	if id == 0 {
		return backfill.Backfill{}, false
	}

	all := repo.View().Backfills
	at, found := slices.BinarySearchFunc(all, id, func(b backfill.Backfill, id uint64) int { return cmp.Compare(b.ID, id) })
	if !found {
		return backfill.Backfill{}, false
	}
	return all[at], true
}

// Decode returns the stored backfills. It decodes only those that have changed since the last call,
// and returns the same slice if none has. Neither the argument nor the result may be modified.
func (repo *Repository) Decode(stored []raftstate.Backfill) []backfill.Backfill {
	repo.mu.Lock()
	defer repo.mu.Unlock()

	if !slicesx.Identical(stored, repo.stored) {
		repo.decoded = repo.decodeChanges(stored)
		repo.stored = stored
	}
	return slices.Clip(repo.decoded)
}

func (repo *Repository) decodeChanges(stored []raftstate.Backfill) []backfill.Backfill {
	// An initial snapshot only adds backfills, and appending to the last result does not affect it.
	if known := len(repo.stored); len(stored) >= known && slices.Equal(stored[:known], repo.stored) {
		return append(repo.decoded, slicesx.Map(stored[known:], decodeBackfill)...)
	}

	at := 0 // both lists are sorted by ID
	return slicesx.Map(stored, func(s raftstate.Backfill) backfill.Backfill {
		for at < len(repo.stored) && repo.stored[at].ID < s.ID {
			at++
		}
		if at < len(repo.stored) && repo.stored[at] == s {
			return repo.decoded[at]
		}
		return decodeBackfill(s)
	})
}

func decodeBackfill(s raftstate.Backfill) backfill.Backfill {
	bf := backfill.Backfill{}
	if err := json.Unmarshal([]byte(s.Data), &bf); err != nil {
		bf = backfill.Backfill{State: backfill.Failed}
		bf.SetFault(&kafkasync.Fault{What: "the backfill's stored state cannot be read", Err: err})
	}

	bf.ID = s.ID
	bf.Revision = s.Revision
	return bf
}

// Save implements backfill.Repository.
func (repo *Repository) Save(ctx context.Context, bf backfill.Backfill, closedGaps []source.Gap) (backfill.Backfill, error) {
	changed := raftstate.Backfill{ID: bf.ID, Revision: bf.Revision}
	if bf.State != "" {
		data, err := json.Marshal(bf)
		if err != nil {
			return bf, fmt.Errorf("storing the backfill of %s: %w", bf.Table, err)
		}
		changed.Data = string(data)
	}

	if changed.ID == 0 && changed.Data == "" && len(closedGaps) == 0 {
		return bf, nil
	}

	stored, err := repo.Raft.SaveBackfill(ctx, repo.Pipeline, changed, closedGaps)
	if errors.Is(err, raftstate.ErrBackfillChanged) {
		return bf, fmt.Errorf("%w: %w", backfill.ErrChanged, err)
	}
	bf.ID = stored.ID
	bf.Revision = stored.Revision
	return bf, err
}
