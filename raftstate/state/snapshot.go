package state

import (
	"fmt"

	"github.com/kafkasync/kafkasync/raftstate/internal/codec"
	"github.com/kafkasync/kafkasync/source"
)

// A snapshot's first byte is its version. As with commands, the encoding of a version never
// changes. Version 4 added the backfills, version 5 the buckets and the kinds of gaps, and version
// 6 the fields of drops and MinutesAgo.
const (
	oldestSnapshotVersion = 3
	snapshotVersion       = 6
)

// EncodeSnapshot encodes the state deterministically.
func EncodeSnapshot(s State) []byte {
	b := codec.PutString([]byte{snapshotVersion}, s.clusterID)
	b = codec.PutMap(b, s.pipelines, appendPipeline)
	b = codec.PutUint(b, s.revision)
	b = codec.PutList(b, s.delayedTopics, appendDelayedTopic)
	b = codec.PutMap(b, s.rulesByMember, appendDelayRules)
	b = codec.PutUint(b, s.lastBackfill)
	return codec.PutMap(b, s.buckets, func(b []byte, values map[string]string) []byte {
		return codec.PutMap(b, values, codec.PutString)
	})
}

func appendPipeline(b []byte, p PipelineState) []byte {
	p.mergeEdits()

	b = codec.PutUint(b, p.Epoch)
	b = codec.PutString(b, p.holder)
	b = codec.PutUint(b, p.N)
	b = codec.PutString(b, string(p.Position))
	b = codec.PutInt(b, p.Ceiling)
	b = codec.PutBool(b, p.Declared)
	b = appendCapturedTables(b, p.Covered)
	b = appendEncodedGaps(b, p.gaps)
	b = appendSkippedWALRange(b, p.skipped)
	b = codec.PutString(b, string(p.SourceState))
	b = codec.PutString(b, string(p.MinutesAgo))
	return appendBackfills(b, p.backfills)
}

// DecodeSnapshot decodes a snapshot of this or an earlier format. It fails with ErrNewer for a
// later version.
func DecodeSnapshot(data []byte) (State, error) {
	r := &commandReader{codec.Reader{Rest: data}}
	version := r.Byte()
	switch {
	case version > snapshotVersion:
		return State{}, fmt.Errorf("decoding a snapshot of format version %d: %w", version, ErrNewer)
	case version < oldestSnapshotVersion:
		return State{}, fmt.Errorf("unknown snapshot version %d", version)
	}

	s := New()
	s.clusterID = r.Text()
	s.pipelines = codec.Map(&r.Reader, func() PipelineState { return r.readPipeline(version) })
	s.revision = r.Uint()
	s.delayedTopics = r.readDelayedTopics()
	s.rulesByMember = codec.Map(&r.Reader, r.readDelayRules)
	if version >= 4 {
		s.lastBackfill = r.Uint()
	}

	if version >= 5 {
		s.buckets = codec.Map(&r.Reader, func() map[string]string { return codec.Map(&r.Reader, r.Text) })
	} else {
		s.splitBucketsFromRules()
	}

	if err := r.CheckFullyDecoded(); err != nil {
		return State{}, fmt.Errorf("decoding a snapshot of format version %d: %w", version, err)
	}
	return s, nil
}

func (r *commandReader) readPipeline(version byte) PipelineState {
	p := PipelineState{
		Epoch:    r.Uint(),
		holder:   r.Text(),
		N:        r.Uint(),
		Position: source.Position(r.Text()),
		Ceiling:  r.Int(),
		Declared: r.Bool(),
		Covered:  r.readCapturedTables(version >= 6),
		gaps:     r.readGaps(version >= 5),
		skipped:  r.readSkippedWALRange(),
	}

	if version >= 6 {
		p.SourceState = source.Position(r.Text())
		p.MinutesAgo = source.Position(r.Text())
	} else {
		p.SourceState, p.MinutesAgo = r.readOldSourceState()
	}

	if version >= 4 {
		p.backfills = r.readBackfills()
	}
	return p
}
