package opensearch

import (
	"bytes"
	"encoding/json"
	"maps"
	"math/big"
	"slices"
)

// Equal is for consumer.Verify. It reports whether a document has exactly the fields of a row,
// besides its version. The order of the fields and the spelling of numbers do not matter, because
// the engine may reformat _source.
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
	return stored != nil && equalValues(decodeObject(text), stored)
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

func equalValues(a, b any) bool {
	switch a := a.(type) {
	case map[string]any:
		b, ok := b.(map[string]any)
		return ok && maps.EqualFunc(a, b, equalValues)
	case []any:
		b, ok := b.([]any)
		return ok && slices.EqualFunc(a, b, equalValues)
	case json.Number:
		b, ok := b.(json.Number)
		return ok && (a == b || equalNumbers(a, b))
	}
	return a == b
}

func equalNumbers(a, b json.Number) bool {
	x, okX := new(big.Rat).SetString(a.String())
	y, okY := new(big.Rat).SetString(b.String())
	return okX && okY && x.Cmp(y) == 0
}
