package opensearch

import (
	"bytes"
	"cmp"
	"encoding/json"
	"math"
	"math/big"
	"slices"
)

// Equal is for consumer.Verify. It reports whether a document has exactly the fields of a row,
// besides its version. The order of the fields and the spelling of numbers do not matter, because
// the engine may reformat _source. It may also round the numbers of a vector.
func (ix *Index[K, Row]) Equal(row Row, source json.RawMessage) bool {
	text, err := encodeRow(&row)
	if err != nil {
		return false
	}

	if rest, ok := bytes.CutPrefix(source, []byte(documentStart)); ok {
		fields := bytes.TrimPrefix(bytes.TrimLeft(rest, "0123456789"), []byte(","))
		if bytes.Equal(fields, text[1:]) {
			return true
		}
	}

	stored := decodeObject(source)
	delete(stored, versionField)
	delete(stored, "_inference_fields") // the engine's own vectors

	mapping := cmp.Or(ix.mapping.Load(), new(field))
	return stored != nil && mapping.equalValues(decodeObject(text), stored)
}

// decodeObject returns nil unless text is a JSON object.
func decodeObject(text []byte) (object map[string]any) {
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.UseNumber()
	if decoder.Decode(&object) != nil {
		return nil
	}
	return object
}

func (f field) equalValues(a, b any) bool {
	switch a := a.(type) {
	case map[string]any:
		b, ok := b.(map[string]any)
		return ok && f.equalObjects(a, b)
	case []any:
		b, ok := b.([]any)
		return ok && slices.EqualFunc(a, b, f.equalValues)
	case json.Number:
		b, ok := b.(json.Number)
		return ok && (a == b || f.isVector() && equalWhenRounded(a, b) || equalNumbers(a, b))
	}
	return a == b
}

func (f field) equalObjects(a, b map[string]any) bool {
	for name, value := range a {
		inner := f.Properties[name]
		if f.isVector() { // a sparse one
			inner = f
		}

		if other, has := b[name]; !has || !inner.equalValues(value, other) {
			return false
		}
	}
	return len(a) == len(b)
}

// equalWhenRounded allows for the coarsest numbers of a vector, which have 8 significant bits.
func equalWhenRounded(a, b json.Number) bool {
	x, errX := a.Float64()
	y, errY := b.Float64()
	return errX == nil && errY == nil && math.Abs(x-y) <= math.Abs(x)/(1<<7)
}

func equalNumbers(a, b json.Number) bool {
	x, okX := new(big.Rat).SetString(a.String())
	y, okY := new(big.Rat).SetString(b.String())
	return okX && okY && x.Cmp(y) == 0
}
