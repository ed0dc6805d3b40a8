package schema

import (
	"encoding/json"
	"maps"
	"slices"

	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/source"
)

// jsonObject is a JSON Schema. It forbids additional properties. Otherwise a registry would reject
// every new property, because older values might have used that name with any type.
type jsonObject struct {
	Dialect    string                     `json:"$schema"`
	Title      string                     `json:"title"`
	Type       string                     `json:"type"`
	Properties map[string]json.RawMessage `json:"properties"`
	Required   []string                   `json:"required,omitempty"`
	Additional bool                       `json:"additionalProperties"`
}

// jsonType returns the JSON Schema definition for a column type, such as
// {"type":["null","integer"]}.
func jsonType(t source.Type) string {
	switch t.Base {
	case source.TypeBigInt:
		return `{"type":["null","integer"]}`
	case source.TypeFloat:
		return `{"type":["null","number","string"]}` // NaN and the infinities are strings
	case source.TypeBool:
		return `{"type":["null","boolean"]}`
	default:
		return `{"type":["null","string"]}`
	}
}

func (s *Schema) jsonSchemaText() string {
	object := jsonObject{
		Dialect:    "http://json-schema.org/draft-07/schema#",
		Title:      s.name,
		Type:       "object",
		Properties: map[string]json.RawMessage{},
	}
	for _, f := range s.fields {
		object.Properties[f.name] = json.RawMessage(jsonType(f.Type))
	}
	return toCompactJSON(object)
}

func (s *Schema) parseJSONSchema(text string) bool {
	var object jsonObject
	if json.Unmarshal([]byte(text), &object) != nil || object.Type != "object" || len(object.Required) > 0 {
		return false
	}

	for _, name := range slices.Sorted(maps.Keys(object.Properties)) {
		t, ok := parseType(toCompactJSON(object.Properties[name]), source.Type{}, jsonType)
		if !ok {
			return false
		}
		s.fields = append(s.fields, field{name: name, Type: t})
	}
	return true
}

// appendJSON appends a row as a JSON object. If a value does not fit the type that the JSON Schema
// declares for it, appendJSON stops and returns that field of the schema.
func (w *Writer) appendJSON(dst []byte, row []source.Value) ([]byte, *fieldMapping) {
	dst = append(dst, '{')
	begin := len(dst)
	for i := range w.slots {
		one := &w.slots[i]
		v := row[one.column]
		if v.Kind == source.Absent {
			continue
		}

		if len(dst) > begin {
			dst = append(dst, ',')
		}
		var ok bool
		if dst, ok = appendJSONValue(append(dst, one.label...), one.Base, v, w.enc); !ok {
			return dst, one
		}
	}
	return append(dst, '}'), nil
}

func appendJSONValue(dst []byte, base source.BaseType, v source.Value, enc route.Encoding) ([]byte, bool) {
	switch {
	case v.Kind == source.Null, base == source.TypeFloat && v.Kind != source.Bool:
	case base == source.TypeBigInt && v.Kind != source.Binary:
		v.Kind = source.Int // AppendJSON fails unless the value is an integer
	case base == source.TypeBool && v.Kind != source.Binary:
		v.Kind = source.Bool // as above
	case base != source.TypeText:
		return dst, false
	case v.Kind != source.Binary:
		v.Kind = source.Text
	}
	return route.AppendJSON(dst, &v, enc)
}

// appendJSONPropertyName appends the name of a property, with its colon.
func appendJSONPropertyName(dst []byte, name string) []byte {
	return append(source.AppendJSONString(dst, name), ':')
}

// toCompactJSON returns a part of a schema as compact JSON, with the keys of maps sorted.
func toCompactJSON(schemaPart any) string {
	text, _ := json.Marshal(schemaPart) // cannot fail for strings, numbers and parsed JSON
	return string(text)
}
