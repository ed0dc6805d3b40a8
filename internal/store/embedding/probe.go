package embedding

import (
	"context"
	"encoding/binary"
	"errors"
	"math"

	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/target"
)

// Probe is the first text of every request. Its vector identifies the model that answered. The
// model's name is unreliable for that, because servers accept any name, and providers replace the
// model behind a name. The text must never change, because its vector's fingerprint is stored.
const Probe = "kafkasync probe"

const (
	// minSimilarity allows for rounding: a text's vector differs slightly from batch to batch.
	minSimilarity = 0.99
	// fingerprintValues is how many dimensions of the Probe text's vector are stored, to recognize
	// the model later.
	fingerprintValues = 256
)

var errModelChanged = errors.New("the vectors are from another model than the stored vectors")

// fingerprint encodes a vector compactly: the number of dimensions, followed by the first
// fingerprintValues values, each scaled to one byte.
func fingerprint(vector []float32) []byte {
	out := binary.BigEndian.AppendUint32(nil, uint32(len(vector)))
	vector = vector[:min(len(vector), fingerprintValues)]

	largest := math.SmallestNonzeroFloat64
	for _, value := range vector {
		largest = max(largest, math.Abs(float64(value)))
	}

	for _, value := range vector {
		out = append(out, byte(int8(math.Round(float64(value)/largest*math.MaxInt8))))
	}
	return out
}

// isSameModel reports whether two shortened vectors of the Probe text (see fingerprint) come from
// the same model, judged by their cosine similarity.
func isSameModel(a, b []byte) bool {
	if len(a) != len(b) || [4]byte(a) != [4]byte(b) {
		return false
	}

	var ab, aa, bb float64
	for i := 4; i < len(a); i++ {
		x, y := float64(int8(a[i])), float64(int8(b[i]))
		ab += x * y
		aa += x * x
		bb += y * y
	}
	return ab >= minSimilarity*math.Sqrt(aa*bb)
}

// checkModelUnchanged detects a replaced model: it compares the vector of the fixed Probe text with
// the first such vector that any process has recorded. Only a request with texts records one.
func (p *provider) checkModelUnchanged(ctx context.Context, leader target.Leader, vector []float32, hasTexts bool) error {
	seen := fingerprint(vector)
	first := p.firstProbe.Load()
	if first == nil {
		if leader.CachedState().Record.Embedding.Probes[p.model] == nil {
			if !hasTexts {
				return nil
			}
			if err := leader.Send(ctx, record.Event{Embedding: &record.Embedding{Probes: map[string][]byte{p.model: seen}}}); err != nil {
				return err
			}
		}

		recorded := leader.CachedState().Record.Embedding.Probes[p.model]
		if recorded == nil { // the cached state was cleared meanwhile
			recorded = seen
		}
		first = &recorded
		p.firstProbe.Store(first)
	}

	if !isSameModel(*first, seen) {
		return errModelChanged
	}
	return nil
}
