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

// maxBackfillData bounds the size of a backfill in the Raft log and in snapshots. It must never
// change, because a replay of the log must reject the same commands.
const maxBackfillData = 64 << 10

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
		// Even without Data, or a replay of the log would give later backfills other IDs.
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
