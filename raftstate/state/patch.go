package state

import (
	"fmt"

	"github.com/kafkasync/kafkasync/raftstate/internal/codec"
	"github.com/kafkasync/kafkasync/raftstate/internal/delta"
	"github.com/kafkasync/kafkasync/source"
)

// ErrStalePatch rejects a patch whose value has changed since the patch was made.
var ErrStalePatch = delta.ErrOtherBase

// Patchable is a command that replaces a value which grows with the number of tables.
type Patchable interface {
	Command
	// Patch returns a command with the same effect on s, which holds only what changes.
	Patch(s *State) Command
}

// putPatch is a Put whose value is a delta.
type putPatch struct {
	bucket, key string
	epoch       uint64
	value       delta.Delta
}

// Patch implements Patchable.
func (c Put) Patch(s *State) Command {
	return putPatch{bucket: c.Bucket, key: c.Key, epoch: c.Epoch, value: delta.New(s.buckets[c.Bucket][c.Key], c.Value)}
}

func (putPatch) commandKind() kind { return kindPutPatch }

func (c putPatch) appendEncodedFields(b []byte) []byte {
	b = codec.PutString(b, c.bucket)
	b = codec.PutString(b, c.key)
	b = codec.PutUint(b, c.epoch)
	return c.value.Append(b)
}

func (s *State) applyPutPatch(c putPatch) (PipelineState, error) {
	value, err := c.value.Apply(s.buckets[c.bucket][c.key])
	if err != nil {
		return PipelineState{}, fmt.Errorf("patching %q in bucket %s: %w", c.key, c.bucket, err)
	}
	return s.applyPut(Put{Bucket: c.bucket, Key: c.key, Value: value, Epoch: c.epoch})
}

// capturedTablesPatch is a SetCapturedTables whose list is a delta of the encoded lists.
type capturedTablesPatch struct {
	pipeline string
	epoch    uint64
	covered  delta.Delta
	gaps     []source.Gap
}

// Patch implements Patchable.
func (c SetCapturedTables) Patch(s *State) Command {
	covered := delta.New(encodeCapturedTables(s.pipelines[c.Pipeline].Covered), encodeCapturedTables(c.Covered))
	return capturedTablesPatch{pipeline: c.Pipeline, epoch: c.Epoch, covered: covered, gaps: c.Gaps}
}

func encodeCapturedTables(covered []source.Coverage) string {
	return string(appendCapturedTables(nil, covered))
}

func (capturedTablesPatch) commandKind() kind { return kindCapturedTablesPatch }

func (c capturedTablesPatch) appendEncodedFields(b []byte) []byte {
	b = codec.PutString(b, c.pipeline)
	b = codec.PutUint(b, c.epoch)
	b = c.covered.Append(b)
	return appendEncodedGaps(b, c.gaps)
}

func (r *commandReader) readCapturedTablesPatch() capturedTablesPatch {
	return capturedTablesPatch{pipeline: r.Text(), epoch: r.Uint(), covered: delta.Read(&r.Reader), gaps: r.readGaps(true)}
}

func (c capturedTablesPatch) applyTo(r *PipelineState) error {
	return c.applyToEncoded(r, encodeCapturedTables(r.Covered), true)
}

func (c capturedTablesPatch) applyToEncoded(r *PipelineState, base string, hasDropFields bool) error {
	encoded, err := c.covered.Apply(base)
	if err != nil {
		return fmt.Errorf("patching the captured tables: %w", err)
	}

	reader := &commandReader{codec.Reader{Rest: []byte(encoded)}}
	covered := reader.readCapturedTables(hasDropFields)
	if err := reader.CheckFullyDecoded(); err != nil {
		return fmt.Errorf("decoding the patched list of captured tables: %w", err)
	}
	return SetCapturedTables{Covered: covered, Gaps: c.gaps}.applyTo(r)
}
