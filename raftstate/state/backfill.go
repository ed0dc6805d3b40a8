package state

import (
	"fmt"

	"github.com/kafkasync/kafkasync/raftstate/internal/codec"
	"github.com/kafkasync/kafkasync/source"
)

// Backfill is the stored state of a backfill.
type Backfill struct {
	ID       uint64 // unique in the cluster, and never used again
	Revision uint64 // grows with each change
	Data     string // opaque here, so a new format needs no new command version
}

const (
	// maxBackfillData bounds the size of a backfill in the Raft log and in snapshots. It must never
	// change, because nodes on different releases must reject the same commands.
	maxBackfillData = 64 << 10
	// BackfillsSince is the lowest feature level (see Level) at which a node can decode Raft
	// commands about backfills.
	BackfillsSince = 1
	// DependenciesSince is the lowest feature level (see Level) at which a node tracks changes in
	// all tables that a store's query reads, including joined tables. An older leader would drop
	// the joined tables from the stores' saved state. An older leader also captures only the tables
	// that the config file lists, so it would wait for the operator to add the joined tables.
	DependenciesSince = 3
	// DeferredRowsSince is the lowest feature level (see Level) at which a leader looks up the
	// deferred rows that another node has saved.
	DeferredRowsSince = 4
	// TenantsSince is the lowest feature level (see Level) at which a leader runs a store that has
	// tenants. An older leader would drop them from the store's saved state.
	TenantsSince = 5
	// Level is this release's feature level, which says which Raft commands it supports. An unknown
	// command halts a node, so a command is proposed only if every member has the required level. A
	// release that predates feature levels has level 0.
	Level = TenantsSince
)

// SaveBackfill is the Raft command that creates, updates or deletes one backfill, and atomically
// removes the gaps (missed changes) that are now repaired.
type SaveBackfill struct {
	Pipeline string
	ID       uint64 // 0 creates a backfill with the next ID
	Revision uint64 // the revision that the proposer read
	Data     string // "" deletes the backfill
	Closed   []source.Gap
}

func (SaveBackfill) commandKind() kind { return kindBackfill }

func (s SaveBackfill) appendEncodedFields(b []byte) []byte {
	b = codec.PutString(b, s.Pipeline)
	b = codec.PutUint(b, s.ID)
	b = codec.PutUint(b, s.Revision)
	return appendEncodedGaps(codec.PutString(b, s.Data), s.Closed)
}

func (s *State) applySaveBackfill(c SaveBackfill) (PipelineState, error) {
	r, known := s.pipelines[c.Pipeline]
	current, exists := r.findBackfill(c.ID)

	switch {
	case !known:
		return r, fmt.Errorf("the backfill belongs to the unknown pipeline %q: %w", c.Pipeline, errRejected)
	case len(c.Data) > maxBackfillData:
		return r, fmt.Errorf("the backfill's state is too large (%d bytes, at most %d); if you used --where, shorten the condition: %w",
			len(c.Data), maxBackfillData, errRejected)
	case c.ID == 0:
		// Increment the counter even if the command creates no backfill. A nonzero counter proves
		// that the Raft log already holds a backfill command, so later ones can be proposed without
		// checking that every node's release supports them.
		s.lastBackfill++
		if c.Data != "" {
			// Readers share the array, but never look past the length that they were given.
			r.backfills = append(r.backfills, Backfill{ID: s.lastBackfill, Revision: 1, Data: c.Data})
		}
	case !exists || current.Revision != c.Revision:
		return r, fmt.Errorf("backfill %d at revision %d: %w", c.ID, c.Revision, ErrBackfillChanged)
	default:
		r.newEdit().backfills[c.ID] = Backfill{ID: c.ID, Revision: c.Revision + 1, Data: c.Data}
	}

	for _, g := range c.Closed {
		r.newEdit().closed[g] = true
	}
	r.mergeEditsIfMany()

	s.pipelines[c.Pipeline] = r
	return r, nil
}

// CreatedBackfill returns the backfill that a SaveBackfill created, given that command's result.
func (s *PipelineState) CreatedBackfill() Backfill { return s.backfills[len(s.backfills)-1] }

func appendBackfills(b []byte, backfills []Backfill) []byte {
	return codec.PutList(b, backfills, func(b []byte, f Backfill) []byte {
		b = codec.PutUint(b, f.ID)
		b = codec.PutUint(b, f.Revision)
		return codec.PutString(b, f.Data)
	})
}

func (r *commandReader) readBackfills() []Backfill {
	return codec.List(&r.Reader, func() Backfill { return Backfill{ID: r.Uint(), Revision: r.Uint(), Data: r.Text()} })
}
