package state

import (
	"fmt"
	"maps"
	"slices"

	"github.com/kafkasync/kafkasync/raftstate/internal/codec"
	"github.com/kafkasync/kafkasync/source"
)

// snapshotVersion is the first byte of a snapshot. As with commands, the encoding of a version
// never changes. Version 2 added the captured tables, their gaps and PipelineState.Intact. Version
// 3 added the delayed topics. Version 4 added backfills.
const snapshotVersion = 4

// EncodeSnapshot encodes the state deterministically. It writes version 3 until the first backfill,
// because a member may still run a release that cannot read version 4.
func EncodeSnapshot(s State) []byte {
	version := byte(snapshotVersion)
	if s.lastBackfill == 0 {
		version = 3
	}

	b := codec.PutString([]byte{version}, s.clusterID)
	b = codec.PutUint(b, uint64(len(s.pipelines)))
	for _, name := range slices.Sorted(maps.Keys(s.pipelines)) {
		r := s.pipelines[name]
		r.mergeEdits()

		b = codec.PutString(b, name)
		b = codec.PutUint(b, r.Epoch)
		b = codec.PutString(b, r.holder)
		b = codec.PutUint(b, r.N)
		b = codec.PutString(b, string(r.Position))
		b = codec.PutInt(b, r.Ceiling)
		b = codec.PutBool(b, r.Declared)
		b = appendCapturedTables(b, r.Covered)
		b = appendEncodedGaps(b, r.gaps)
		b = appendSkippedWALRange(b, r.skipped)
		b = codec.PutString(b, string(r.Intact))
		if version > 3 {
			b = appendBackfills(b, r.backfills)
		}
	}

	b = codec.PutUint(b, s.revision)
	b = codec.PutList(b, s.delayedTopics, appendDelayedTopic)
	b = appendDelayRulesMap(b, s.rulesByMember)
	if version > 3 {
		b = codec.PutUint(b, s.lastBackfill)
	}
	return b
}

// DecodeSnapshot decodes a snapshot of this or an earlier release. It fails with ErrNewer if a
// later release wrote the snapshot.
func DecodeSnapshot(data []byte) (State, error) {
	r := &commandReader{codec.Reader{Rest: data}}
	version := r.Byte()
	switch {
	case version > snapshotVersion:
		return State{}, fmt.Errorf("decoding a snapshot of format version %d: %w", version, ErrNewer)
	case version < 1:
		return State{}, fmt.Errorf("unknown snapshot version %d", version)
	}

	s := New()
	s.clusterID = r.Text()

	last := ""
	for i, count := uint64(0), r.Uint(); i < count && !r.Failed; i++ {
		name := r.Text()
		if i > 0 && name <= last {
			r.Failed = true
		}
		last = name

		rec := PipelineState{
			Epoch:    r.Uint(),
			holder:   r.Text(),
			N:        r.Uint(),
			Position: source.Position(r.Text()),
			Ceiling:  r.Int(),
			Declared: r.Bool(),
		}
		if version > 1 {
			rec.Covered = r.readCapturedTables()
			rec.gaps = r.readGaps()
			rec.skipped = r.readSkippedWALRange()
			rec.Intact = source.Position(r.Text())
		}
		if version > 3 {
			rec.backfills = r.readBackfills()
		}
		s.pipelines[name] = rec
	}

	if version > 2 {
		s.revision = r.Uint()
		s.delayedTopics = r.readDelayedTopics()
		s.rulesByMember = r.readDelayRulesMap()
	}
	if version > 3 {
		s.lastBackfill = r.Uint()
		r.Failed = r.Failed || s.lastBackfill == 0 // a state without backfills must be version 3
	}

	if err := r.CheckFullyDecoded(); err != nil {
		return State{}, fmt.Errorf("decoding a snapshot of format version %d: %w", version, err)
	}
	return s, nil
}
