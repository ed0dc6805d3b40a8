// Package delta describes a value by its difference from an earlier one, so that a small change of
// a large value needs only a small entry in the Raft log.
//
// The encoding is stored, and never changes. How New finds the common parts may.
package delta

import (
	"crypto/sha256"
	"errors"
	"maps"
	"strings"

	"github.com/kafkasync/kafkasync/raftstate/internal/codec"
)

// blockSize is the length of the shortest common part that New looks for.
const blockSize = 32

// ErrOtherBase means that a delta was made for another value.
var ErrOtherBase = errors.New("the value has changed since it was read")

// Delta turns one value, its base, into another.
type Delta struct {
	baseHash string
	steps    []step
}

// step appends a new text, and then a part of the base.
type step struct {
	text           string
	offset, length uint64
}

// New returns the delta that turns base into next.
func New(base, next string) Delta {
	blocks := uniqueBlocks(base)
	d := Delta{baseHash: hash(base)}
	done := 0 // the steps yield next[:done]
	for at := 0; at+blockSize <= len(next); at = max(at+1, done) {
		offset, found := blocks[next[at:at+blockSize]]
		if !found {
			continue
		}

		before := commonSuffix(base[:offset], next[done:at])
		after := commonPrefix(base[offset:], next[at:])
		d.steps = append(d.steps, step{text: next[done : at-before], offset: uint64(offset - before), length: uint64(before + after)})
		done = at + after
	}

	d.steps = append(d.steps, step{text: next[done:]})
	return d
}

// uniqueBlocks returns the offset of each block of a value. It leaves out those that recur, such as
// a schema's name, because they do not tell where in the value a text belongs.
func uniqueBlocks(value string) map[string]int {
	const recurs = -1

	blocks := make(map[string]int, len(value)/blockSize)
	for at := 0; at+blockSize <= len(value); at += blockSize {
		block := value[at : at+blockSize]
		if _, known := blocks[block]; known {
			blocks[block] = recurs
		} else {
			blocks[block] = at
		}
	}

	maps.DeleteFunc(blocks, func(_ string, at int) bool { return at == recurs })
	return blocks
}

func commonPrefix(a, b string) (n int) {
	for n < min(len(a), len(b)) && a[n] == b[n] {
		n++
	}
	return n
}

func commonSuffix(a, b string) (n int) {
	for n < min(len(a), len(b)) && a[len(a)-1-n] == b[len(b)-1-n] {
		n++
	}
	return n
}

func hash(value string) string {
	sum := sha256.Sum256([]byte(value))
	return string(sum[:])
}

// Apply returns the value that the delta describes.
func (d Delta) Apply(base string) (string, error) {
	if hash(base) != d.baseHash {
		return "", ErrOtherBase
	}

	var next strings.Builder
	size := uint64(len(base))
	for _, s := range d.steps {
		if s.offset > size || s.length > size-s.offset {
			return "", codec.ErrMalformed
		}

		next.WriteString(s.text)
		next.WriteString(base[s.offset : s.offset+s.length])
	}
	return next.String(), nil
}

// Append appends the encoded delta.
func (d Delta) Append(b []byte) []byte {
	return codec.PutList(codec.PutString(b, d.baseHash), d.steps, func(b []byte, s step) []byte {
		b = codec.PutString(b, s.text)
		b = codec.PutUint(b, s.offset)
		return codec.PutUint(b, s.length)
	})
}

// Read reads what Append wrote.
func Read(r *codec.Reader) Delta {
	return Delta{
		baseHash: r.Text(),
		steps:    codec.List(r, func() step { return step{text: r.Text(), offset: r.Uint(), length: r.Uint()} }),
	}
}
