// Package raftstore stores the backfills of a pipeline in the Raft state, once every node can read them.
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
	"github.com/kafkasync/kafkasync/internal/backfill"
	"github.com/kafkasync/kafkasync/internal/cluster"
	"github.com/kafkasync/kafkasync/raftstate"
	"github.com/kafkasync/kafkasync/source"
)

// Raft stores backfills in the Raft state. It is implemented by *raftstate.Node.
type Raft interface {
	cluster.Peers
	StoreBackfill(ctx context.Context, pipeline string, f raftstate.Backfill, closed []source.Gap) (raftstate.Backfill, error)
}

// Store stores the backfills of one pipeline in the Raft state. It implements backfill.Store.
type Store struct {
	Pipeline string
	Mode     backfill.Mode // says which gaps are closed automatically
	Rate     int           // the maximum of rows per second; 0: no limit
	Raft     Raft

	mu      sync.Mutex
	read    map[uint64]backfill.Backfill // by ID, as they were decoded last
	touches time.Time                    // when the other nodes were last asked whether they know touches, and none said no
	all     bool                         // all of them have said yes, so none is asked again: an upgrade that is complete is not undone
}

const (
	// touchesSince is the level of a node that knows touches. An older one reads a backfill of touched rows without harm, and would
	// drop the rows if it led.
	touchesSince = raftstate.PausesSince
	// askAgain is the time between two such questions.
	askAgain = time.Minute
)

// Ready returns nil once every node is known to read the commands of backfills: a node of an older release
// stops for good at the first one. It asks the other nodes only until the cluster has had a backfill. For touched rows it asks later,
// too, but does not wait for a node that is away.
func (b *Store) Ready(ctx context.Context, touched bool) error {
	state := b.Raft.Status()
	b.mu.Lock()
	known := !touched || b.all || time.Since(b.touches) < askAgain
	b.mu.Unlock()
	if state.Backfilled && known {
		return nil
	}
	replies := cluster.Poll[cluster.SelfReport](ctx, b.Raft, cluster.Others(state), cluster.AskSelf, nil)
	if fault := Unsupported(replies); fault != nil && !state.Backfilled {
		return fault
	}
	if !touched {
		return nil
	}
	if fault := cluster.OlderThan(touchesSince, "touches", replies); fault != nil {
		return fault
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.touches, b.all = time.Now(), true
	for _, r := range replies {
		b.all = b.all && r.Err == nil
	}
	return nil
}

// Unsupported returns which nodes do not read the commands of backfills, or may not; nil if all do.
func Unsupported(replies map[string]cluster.Reply[cluster.SelfReport]) *kafkasync.Fault {
	for _, id := range slices.Sorted(maps.Keys(replies)) {
		if r := replies[id]; r.Err != nil {
			return &kafkasync.Fault{
				Class: kafkasync.Wait, What: fmt.Sprintf("cannot verify that all nodes support backfills, "+
					"because node %s does not respond: %v", id, r.Err),
				Fix: "start node " + id + ", or remove it from the cluster",
			}
		}
	}
	return cluster.OlderThan(raftstate.BackfillsSince, "backfills", replies)
}

// View is described at backfill.Store.
func (b *Store) View() backfill.View {
	for _, p := range b.Raft.Status().Pipelines {
		if p.Name == b.Pipeline {
			return backfill.View{Backfills: b.Decode(p.Backfills), Gaps: p.Gaps, Covered: p.Covered}
		}
	}
	return backfill.View{}
}

// Decode returns the stored backfills. It decodes only those that have changed since the last call.
func (b *Store) Decode(stored []raftstate.Backfill) []backfill.Backfill {
	b.mu.Lock()
	defer b.mu.Unlock()
	read := make(map[uint64]backfill.Backfill, len(stored))
	all := make([]backfill.Backfill, len(stored))
	for i, s := range stored {
		one, known := b.read[s.ID]
		if !known || one.Revision != s.Revision {
			one = decodeBackfill(s)
		}
		read[s.ID], all[i] = one, one
	}
	b.read = read
	return all
}

func decodeBackfill(s raftstate.Backfill) backfill.Backfill {
	one := backfill.Backfill{}
	if err := json.Unmarshal([]byte(s.Data), &one); err != nil { // stored by a newer release that has changed a field
		one = backfill.Backfill{State: backfill.Failed}
		one.SetFault(&kafkasync.Fault{What: "the backfill was stored in a format that this release cannot read", Err: err})
	}
	if one.Error != "" && one.Fault == nil { // stored by an earlier release
		one.Fault = &kafkasync.Fault{What: one.Error}
	}
	one.ID, one.Revision = s.ID, s.Revision
	return one
}

// Save is described at backfill.Store.
func (b *Store) Save(ctx context.Context, one backfill.Backfill, closed []source.Gap) (backfill.Backfill, error) {
	changed := raftstate.Backfill{ID: one.ID, Revision: one.Revision}
	if one.State != "" {
		data, err := json.Marshal(one)
		if err != nil {
			return one, fmt.Errorf("storing the backfill of %s: %w", one.Table, err)
		}
		changed.Data = string(data)
	}
	if changed.ID == 0 && changed.Data == "" && len(closed) == 0 {
		return one, nil
	}
	stored, err := b.Raft.StoreBackfill(ctx, b.Pipeline, changed, closed)
	if errors.Is(err, raftstate.ErrBackfillChanged) {
		return one, fmt.Errorf("%w: %w", backfill.ErrChanged, err)
	}
	one.ID, one.Revision = stored.ID, stored.Revision
	return one, err
}
