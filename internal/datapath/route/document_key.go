package route

import (
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"github.com/kafkasync/kafkasync/source"
)

// AppendKey appends the message key for the given values of the key columns. A single value is
// written on its own, and several values as a JSON array. AppendKey implements source.KeyCodec.
func (r *Router) AppendKey(dst []byte, values []source.Value) ([]byte, error) {
	out := dst
	open := byte('[')
	for i := range values {
		var problem string
		switch {
		case values[i].Kind == source.Null:
			problem = "NULL"
		case len(values) == 1:
			out, problem = appendUnquotedKeyValue(out, &values[i], r.enc)
		default:
			out, problem = appendJSON(append(out, open), &values[i], r.enc)
		}
		if problem != "" {
			return dst, errors.New("the key contains " + problem)
		}
		open = ','
	}

	if len(values) > 1 {
		out = append(out, ']')
	}
	return out, nil
}

// ParseKey converts a message key back to the values of the key columns. It is the inverse of
// AppendKey, and implements source.KeyCodec.
func (r *Router) ParseKey(b *source.Batch, key string, kinds []source.Kind) (values []source.Value, err error) {
	values = b.AllocRow(len(kinds))
	if len(kinds) == 1 {
		values[0], err = r.parseKeyColumn(b, key, kinds[0])
		return values, err
	}

	rest := key
	open := "["
	for i, kind := range kinds {
		var part string
		var ok bool
		if rest, ok = strings.CutPrefix(rest, open); ok {
			part, rest, ok = cutJSONArrayElement(rest)
		}
		if !ok || i == len(kinds)-1 && rest != "]" {
			return nil, fmt.Errorf("the key must be a JSON array of %d values", len(kinds))
		}
		open = ","

		if values[i], err = r.parseKeyColumn(b, part, kind); err != nil {
			return nil, err
		}
	}
	return values, nil
}

// cutJSONArrayElement cuts the next element from the remainder of a JSON array, and returns it
// unquoted and unescaped.
func cutJSONArrayElement(text string) (element, rest string, ok bool) {
	if !strings.HasPrefix(text, `"`) {
		end := strings.IndexAny(text, ",]")
		if end <= 0 {
			return "", "", false
		}
		return text[:end], text[end:], true
	}

	escaped := false
	for i := 1; i < len(text); i++ {
		switch {
		case text[i] == '\\':
			escaped = true
			i++
		case text[i] != '"':
		case escaped:
			var plain string
			err := json.Unmarshal([]byte(text[:i+1]), &plain)
			return plain, text[i+1:], err == nil
		default:
			return text[1:i], text[i+1:], true
		}
	}
	return "", "", false
}

// parseKeyColumn is the inverse of appendUnquotedKeyValue.
func (r *Router) parseKeyColumn(b *source.Batch, text string, kind source.Kind) (source.Value, error) {
	v := source.Value{Kind: kind, Bytes: b.CopyToArena([]byte(text))}
	if kind != source.Binary {
		var scratch [64]byte
		if _, problem := appendUnquotedKeyValue(scratch[:0], &v, r.enc); problem != "" {
			return v, errors.New("the value contains " + problem)
		}
		return v, nil
	}

	decode := hex.Decode
	if r.enc.BinaryAsBase64 {
		decode = base64.StdEncoding.Decode
	}

	raw := b.CopyToArena(v.Bytes) // the decoded value is never longer than the encoded one
	n, err := decode(raw, v.Bytes)
	return source.Value{Kind: kind, Bytes: raw[:n]}, err
}
