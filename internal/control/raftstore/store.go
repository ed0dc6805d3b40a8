// Package raftstore stores the backfills of a pipeline in the Raft state. It also checks that no
// node runs a release that is too old to read such Raft entries.
package raftstore

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/control/cluster"
	"github.com/kafkasync/kafkasync/internal/datapath/backfill"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/raftstate"
	"github.com/kafkasync/kafkasync/source"
)

// Raft stores backfills in the Raft state. It is implemented by *raftstate.Node.
type Raft interface {
	cluster.Peers
	SaveBackfill(ctx context.Context, pipeline string, f raftstate.Backfill, closed []source.Gap) (raftstate.Backfill, error)
}

// Repository stores the backfills of one pipeline in the Raft state. It implements
// backfill.Repository.
type Repository struct {
	Pipeline string
	Mode     backfill.AutoStartMode // says which backfills start automatically
	Rate     int                    // maximum rows per second; 0: no limit
	Raft     Raft

	mu      sync.Mutex
	stored  []raftstate.Backfill // the last argument of Decode
	decoded []backfill.Backfill  // its result
	// touchSupportChecked is when all responding nodes were last found to support touch
	// backfills.
	touchSupportChecked time.Time
	// allSupportTouch is set once every node has confirmed that its release supports touch
	// backfills. The nodes are not asked again, because a completed upgrade is not undone.
	allSupportTouch bool
}

const (
	// touchSince identifies the first release that supports touches, in which a change
	// republishes rows of other tables. An older node can read a touch backfill from Raft, but
	// would not publish its rows if it became the leader.
	touchSince = raftstate.PausesSince
	// recheckInterval is how often the other nodes are asked whether their release supports touch
	// backfills, until all of them have answered.
	recheckInterval = time.Minute
)

// CheckNodesSupportBackfills returns nil once it is safe to write backfills to the Raft log. A node
// of an older release stops permanently when it reads a backfill entry, so every other node must
// confirm its support. The nodes are not asked once the cluster has stored a backfill.
//
// Set forTouch for a backfill that republishes rows because another table has changed. Such a
// backfill needs an even newer release, so the nodes are asked even after the first backfill. This
// second check ignores unreachable nodes.
func (repo *Repository) CheckNodesSupportBackfills(ctx context.Context, forTouch bool) error {
	state := repo.Raft.Status()
	repo.mu.Lock()
	known := !forTouch || repo.allSupportTouch || time.Since(repo.touchSupportChecked) < recheckInterval
	repo.mu.Unlock()
	if state.Backfilled && known {
		return nil
	}

	replies := cluster.PollNodes[cluster.SelfReport](ctx, repo.Raft, cluster.OtherNodeIDs(state), cluster.AskSelfReport, nil)
	if fault := CheckNodesSupportBackfills(replies); fault != nil && !state.Backfilled {
		return fault
	}

	if !forTouch {
		return nil
	}
	if fault := cluster.OutdatedNodesFault(touchSince, "touches", replies); fault != nil {
		return fault
	}

	repo.mu.Lock()
	defer repo.mu.Unlock()
	repo.touchSupportChecked = time.Now()
	repo.allSupportTouch = true
	for _, r := range replies {
		repo.allSupportTouch = repo.allSupportTouch && r.Err == nil
	}
	return nil
}

// CheckNodesSupportBackfills returns a fault if a node cannot read backfill commands or did not
// reply, and otherwise nil.
func CheckNodesSupportBackfills(replies map[string]cluster.Reply[cluster.SelfReport]) *kafkasync.Fault {
	for _, id := range slices.Sorted(maps.Keys(replies)) {
		if r := replies[id]; r.Err != nil {
			return &kafkasync.Fault{
				Class: kafkasync.Wait,
				What:  fmt.Sprintf("cannot verify that all nodes support backfills, because node %s does not respond: %v", id, r.Err),
				Fix:   "start node " + id + ", or remove it from the cluster",
			}
		}
	}
	return cluster.OutdatedNodesFault(raftstate.BackfillsSince, "backfills", replies)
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
		// The record was written by a newer release that changed the format of a field.
		bf = backfill.Backfill{State: backfill.Failed}
		bf.SetFault(&kafkasync.Fault{What: "the backfill was stored in a format that this release cannot read", Err: err})
	}

	if bf.Error != "" && bf.Fault == nil { // stored by an earlier release
		bf.Fault = &kafkasync.Fault{What: bf.Error}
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
