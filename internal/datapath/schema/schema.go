// Package schema encodes message values as Avro, Protobuf or JSON with a schema, and registers the
// schemas in a Confluent-compatible schema registry.
//
// A schema is a flat record whose fields are all nullable. It is built from the columns of the
// payload and from the latest version of its subject: fields keep their order, and a field that was
// removed from the payload stays, as null. So only a column whose type changes can produce a
// version that is incompatible with old readers.
package schema

import (
	"fmt"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/lib/quote"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
)

// Schema is an Avro, Protobuf or JSON Schema definition of a flat record, with one field per
// column. It is immutable.
type Schema struct {
	format string // route.Avro, route.Protobuf or route.JSONSchema
	name   string // of the record, with its namespace
	fields []field

	// Statements that the subject's owner added to a Protobuf schema. The next version keeps them.
	options  []string // file-level statements
	reserved []string // message-level statements
}

// field is one field of a record.
type field struct {
	name   string
	number int // Protobuf only
	// Type is the column's type as the schema (Avro, Protobuf or JSON Schema) represents it. For
	// example, int and bigint columns have the same Type. See fieldTypeForColumn.
	source.Type
	textBranch bool // Avro only: the union is [null, type, string] instead of [null, type]
}

// FromPayloadLayout returns the initial schema for a payload, as if its subject had no earlier
// version. It leaves out columns whose type is not known.
func FromPayloadLayout(p *route.PayloadLayout) (*Schema, error) {
	s := &Schema{format: p.Format.Name, name: recordName(p)}
	columns := map[string]string{}
	for i, column := range p.Names {
		name := s.fieldName(column)
		if other, taken := columns[name]; taken {
			return nil, &kafkasync.Fault{
				Class: kafkasync.Stop,
				What: fmt.Sprintf("the columns %q and %q of %s would both map to the field %s, "+
					"because a name in %s may contain only A-Z, a-z, 0-9 and _", other, column, p.Table, name, s.format),
				Fix: fmt.Sprintf("rename one of the columns under payload: in the table rule for %s, "+
					"for example {new_name: %q}", quote.Name(p.Table), column),
			}
		}
		columns[name] = column

		if p.Types[i].Base != source.TypeUnknown {
			s.upsertField(s.fieldForColumn(p, i))
		}
	}
	return s, nil
}

// fieldForColumn returns the schema field for a column. It does not assign the Protobuf field
// number.
func (s *Schema) fieldForColumn(p *route.PayloadLayout, column int) field {
	f := field{name: s.fieldName(p.Names[column]), Type: fieldTypeForColumn(s.format, p.Types[column], p.Encoding)}
	switch {
	case s.format != route.Avro:
	case !p.Format.Nullable:
		f.textBranch = f.Base == source.TypeUnsigned || isAvroLogicalType(f.Type)
	case f.Base == source.TypeUnsigned: // with a long, ids of 2^63 and above would become null
		f.Type = source.DecimalType(len("18446744073709551615"), 0)
	}
	return f
}

// Parse parses a schema of the kind that Text writes. It returns false for any other, such as one
// with a nested record or a non-nullable field.
func Parse(format, text string) (*Schema, bool) {
	s := &Schema{format: format}
	switch format {
	case route.Avro:
		return s, s.parseAvroSchema(text)
	case route.Protobuf:
		return s, s.parseProtobuf(text)
	default:
		return s, s.parseJSONSchema(text)
	}
}

// Text returns the schema in the registry's text format.
func (s *Schema) Text() string {
	switch s.format {
	case route.Avro:
		return s.avroSchemaText()
	case route.Protobuf:
		return s.protobufText()
	default:
		return s.jsonSchemaText()
	}
}

// nextVersionAfter returns the schema version that follows `latest`. The result keeps all fields of
// `latest` in their order, and adds or updates the fields of s.
func (s *Schema) nextVersionAfter(latest *Schema) *Schema {
	next := &Schema{
		format:   s.format,
		name:     s.name,
		fields:   slices.Clone(latest.fields),
		options:  latest.options,
		reserved: latest.reserved,
	}

	names := s.fieldNames()
	for _, f := range s.fields {
		if at := latest.fieldIndexForColumn(f.name, names); at >= 0 {
			f.name = latest.fields[at].name
		}
		next.upsertField(f)
	}
	return next
}

func (s *Schema) fieldNames() []string {
	return slicesx.Map(s.fields, func(f field) string { return f.name })
}

// upsertField appends a field, or updates the type of the field with that name.
func (s *Schema) upsertField(f field) {
	if at := s.fieldIndex(f.name); at >= 0 {
		s.fields[at].Type = f.Type
		s.fields[at].textBranch = f.textBranch
		return
	}

	f.number = 0
	if s.format == route.Protobuf {
		f.number = s.nextFieldNumber()
	}
	s.fields = append(s.fields, f)
}

// fieldIndex returns the index of a field; -1 if there is none.
func (s *Schema) fieldIndex(name string) int {
	return slices.IndexFunc(s.fields, func(f field) bool { return f.name == name })
}

// fieldIndexForColumn returns the index of the field that a column is written to, or -1. The
// parameter `all` lists the field names of the whole payload. In Protobuf, a column renamed from
// userId to user_id keeps its field, because protoc rejects a message with both names.
func (s *Schema) fieldIndexForColumn(name string, all []string) int {
	at := s.fieldIndex(name)
	if at >= 0 || s.format != route.Protobuf {
		return at
	}

	if slices.ContainsFunc(all, func(other string) bool { return other != name && protobufNamesCollide(other, name) }) {
		return at
	}
	return slices.IndexFunc(s.fields, func(f field) bool { return protobufNamesCollide(f.name, name) })
}

// describeChanges describes how the fields of s differ from those of the schema `latest`. It
// returns "" if there is no difference.
func (s *Schema) describeChanges(latest *Schema) string {
	var all []string
	names := s.fieldNames()
	for _, f := range s.fields {
		switch at := latest.fieldIndexForColumn(f.name, names); {
		case at < 0:
			all = append(all, f.name+" is new")
		case latest.fields[at].Type != f.Type:
			all = append(all, fmt.Sprintf("%s changed from %s to %s", f.name, typeName(latest.fields[at].Type), typeName(f.Type)))
		case latest.fields[at].textBranch != f.textBranch:
			all = append(all, f.name+" has a different union type")
		}
	}
	return strings.Join(all, ", ")
}

// fieldTypeForColumn returns the type that represents a column in Avro, Protobuf or JSON
// Schema. All integers get 64 bits, so that the common migration of an id from int to bigint needs
// no new schema version in the registry.
func fieldTypeForColumn(format string, t source.Type, enc route.Encoding) source.Type {
	big := t.Base == source.TypeBigInt || t.Base == source.TypeUnsigned
	json := format == route.JSONSchema
	switch {
	case json && (big && enc.BigintAsString || t.Base == source.TypeBinary), format != route.Avro && t.Base > source.TypeText:
		return source.Type{Base: source.TypeText}
	case t.Base == source.TypeInt, json && big:
		return source.Type{Base: source.TypeBigInt}
	}
	return t
}

// typeName returns a type's name for use in messages to the operator, such as "an integer".
func typeName(t source.Type) string {
	if t.Base == source.TypeDecimal {
		return fmt.Sprintf("decimal(%d,%d)", t.Precision, t.Scale)
	}
	return map[source.BaseType]string{
		source.TypeBigInt:         "an integer",
		source.TypeUnsigned:       "an unsigned integer",
		source.TypeFloat:          "a float",
		source.TypeBool:           "a boolean",
		source.TypeBinary:         "bytes",
		source.TypeText:           "text",
		source.TypeDate:           "a date",
		source.TypeTime:           "a time",
		source.TypeLocalTimestamp: "a timestamp without a zone",
		source.TypeTimestamp:      "a timestamp",
	}[t.Base]
}

// Subject returns the subject under which the schema of a payload is registered.
func Subject(p *route.PayloadLayout) string {
	switch {
	case p.Format.Bare: // a reader has only the key to find the schema
		return p.Event
	case p.Format.Subject == route.SubjectRecord:
		return recordName(p)
	case p.Format.Subject == route.SubjectTopicRecord:
		return p.Topic + "-" + recordName(p)
	}
	return p.Topic + "-value"
}

// recordName returns the full name of the Avro record or Protobuf message. The name must stay the
// same within a subject, because a registry rejects a version with a different name. Tables can
// share a topic or be renamed, so the name includes the table only if the subject's name does too.
func recordName(p *route.PayloadLayout) string {
	switch {
	case p.Format.Bare:
		return "kafkasync." + sanitizeIdentifier(p.Event)
	case p.Format.Subject == route.SubjectRecord, p.Format.Subject == route.SubjectTopicRecord:
		schema, table := source.SplitName(p.Table)
		return sanitizeIdentifier(p.Pipeline) + "." + sanitizeIdentifier(schema) + "." + sanitizeIdentifier(table)
	}
	return "kafkasync." + sanitizeIdentifier(p.Topic)
}

// splitRecordName returns the namespace of the record, and its name within it.
func (s *Schema) splitRecordName() (namespace, name string) {
	at := strings.LastIndexByte(s.name, '.')
	return s.name[:at], s.name[at+1:]
}

// fieldName returns the name of a column's field.
func (s *Schema) fieldName(column string) string {
	if s.format == route.JSONSchema {
		return column
	}
	return sanitizeIdentifier(column)
}

// sanitizeIdentifier returns a name that Avro and Protobuf allow.
func sanitizeIdentifier(name string) string {
	name = strings.Map(func(r rune) rune {
		if r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z' || r >= '0' && r <= '9' {
			return r
		}
		return '_'
	}, name)

	if name == "" || name[0] <= '9' {
		return "_" + name
	}
	return name
}

// parseType is the inverse of typeToText: it tries each column type until typeToText returns the
// given text. Decimals have too many precisions and scales to try, so the caller supplies one
// candidate. TypeText is tried first, because some formats represent many column types as strings.
func parseType(text string, decimalCandidate source.Type, typeToText func(source.Type) string) (source.Type, bool) {
	candidates := []source.Type{{Base: source.TypeText}, decimalCandidate}
	for base := source.TypeBigInt; base <= source.TypeTimestamp; base++ {
		if base != source.TypeDecimal {
			candidates = append(candidates, source.Type{Base: base})
		}
	}
	at := slices.IndexFunc(candidates, func(t source.Type) bool { return typeToText(t) == text })
	return candidates[max(at, 0)], at >= 0
}
