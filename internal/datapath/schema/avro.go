package schema

import (
	"encoding/binary"
	"encoding/json"
	"fmt"

	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/source"
)

// These are the indexes of an Avro union's branches. Every field is a union of null and the field's
// type. If the type cannot hold all values of the column, a third branch holds the value's JSON
// text, unless Format.Nullable is set.
const (
	branchNull = iota
	branchTyped
	branchText
)

type avroRecord struct {
	Type      string      `json:"type"`
	Name      string      `json:"name"`
	Namespace string      `json:"namespace"`
	Fields    []avroField `json:"fields"`
}

type avroField struct {
	Name    string `json:"name"`
	Type    []any  `json:"type"`
	Default any    `json:"default"`
}

// isAvroLogicalType reports whether Avro writes a type as a logical type.
func isAvroLogicalType(t source.Type) bool { return t.Base > source.TypeText }

// checkLogicalTypesCompatible returns an error if readers of s would silently misread values
// written with the schema `latest`, or vice versa. Registries compare only the underlying types, so
// they accept a decimal with another scale, or days in place of microseconds.
func (s *Schema) checkLogicalTypesCompatible(latest *Schema) error {
	for _, f := range s.fields {
		at := latest.fieldIndex(f.name)
		if at < 0 || s.format != route.Avro {
			continue
		}

		switch was := latest.fields[at].Type; {
		case was.Base == f.Base && was.Scale == f.Scale, !isAvroLogicalType(was) && !isAvroLogicalType(f.Type):
		case was.Base == source.TypeText && f.textBranch: // old values are read as the text branch
		default:
			return fmt.Errorf("consumers would misread the field %s: its logical type has changed, "+
				"and the registry does not check logical types", f.name)
		}
	}
	return nil
}

// nullableAvroType returns the Avro union for a column type. If the Avro type cannot represent
// every value of the column, the union also has a string branch.
func nullableAvroType(t source.Type) []any {
	logical := func(base, name string) []any {
		return []any{"null", map[string]any{"type": base, "logicalType": name}, "string"}
	}

	switch t.Base {
	case source.TypeBigInt:
		return []any{"null", "long"}
	case source.TypeUnsigned:
		return []any{"null", "long", "string"}
	case source.TypeFloat:
		return []any{"null", "double"}
	case source.TypeBool:
		return []any{"null", "boolean"}
	case source.TypeBinary:
		return []any{"null", "bytes"}
	case source.TypeDecimal:
		return []any{"null", map[string]any{"type": "bytes", "logicalType": "decimal", "precision": t.Precision, "scale": t.Scale}, "string"}
	case source.TypeDate:
		return logical("int", "date")
	case source.TypeTime:
		return logical("long", "time-micros")
	case source.TypeLocalTimestamp:
		return logical("long", "local-timestamp-micros")
	case source.TypeTimestamp:
		return logical("long", "timestamp-micros")
	default:
		return []any{"null", "string"}
	}
}

func (s *Schema) avroSchemaText() string {
	record := avroRecord{Type: "record", Fields: []avroField{}}
	record.Namespace, record.Name = s.splitRecordName()

	for _, f := range s.fields {
		union := nullableAvroType(f.Type)
		if !f.textBranch {
			union = union[:branchText]
		}
		record.Fields = append(record.Fields, avroField{Name: f.name, Type: union})
	}
	return toCompactJSON(record)
}

func (s *Schema) parseAvroSchema(text string) bool {
	var record avroRecord
	if json.Unmarshal([]byte(text), &record) != nil || record.Type != "record" {
		return false
	}

	for _, f := range record.Fields {
		var digits struct{ Precision, Scale int }
		if len(f.Type) > branchTyped {
			// Only a decimal has a precision and a scale. For other types, an error is harmless and
			// both stay zero.
			_ = json.Unmarshal([]byte(toCompactJSON(f.Type[branchTyped])), &digits)
		}

		textBranch := len(f.Type) > branchText
		t, ok := parseType(toCompactJSON(f.Type), source.DecimalType(digits.Precision, digits.Scale), func(t source.Type) string {
			if textBranch {
				return toCompactJSON(nullableAvroType(t))
			}
			return toCompactJSON(nullableAvroType(t)[:branchText])
		})
		if !ok {
			return false
		}
		s.fields = append(s.fields, field{name: f.Name, Type: t, textBranch: textBranch})
	}
	return true
}

// appendAvro appends a row, or returns the field that cannot hold its column's value.
func (w *Writer) appendAvro(dst []byte, row []source.Value) ([]byte, *fieldMapping) {
	for i := range w.slots {
		one := &w.slots[i]
		if one.column < 0 || isNull(&row[one.column]) {
			dst = binary.AppendVarint(dst, branchNull)
			continue
		}

		v := &row[one.column]
		out, ok := appendAvroValueAsType(binary.AppendVarint(dst, branchTyped), one.Type, v)
		switch {
		case ok:
			dst = out
		case one.orText && fitsTextField(v):
			dst = appendAvroBytes(binary.AppendVarint(dst, branchText), v.Bytes)
		case one.orNull:
			dst = binary.AppendVarint(dst, branchNull)
		default:
			return dst, one
		}
	}
	return dst, nil
}

func appendAvroValueAsType(dst []byte, t source.Type, v *source.Value) ([]byte, bool) {
	switch t.Base {
	case source.TypeBigInt, source.TypeUnsigned:
		n, ok := asInt(v)
		return binary.AppendVarint(dst, n), ok
	case source.TypeFloat:
		return appendDouble(dst, v)
	case source.TypeBool:
		return appendBool(dst, v)
	case source.TypeBinary:
		return appendAvroBytes(dst, v.Bytes), v.Kind == source.Binary
	case source.TypeText:
		return appendAvroBytes(dst, v.Bytes), fitsTextField(v)
	case source.TypeDecimal:
		return appendDecimal(dst, t, v)
	default:
		n, ok := toAvroTime(t.Base, v)
		return binary.AppendVarint(dst, n), ok
	}
}

func appendAvroBytes(dst, b []byte) []byte {
	return append(binary.AppendVarint(dst, int64(len(b))), b...)
}

func (s *Schema) readAvro(r *valueDecoder, row []source.Value) {
	for i, f := range s.fields {
		switch r.readLong() {
		case branchNull:
		case branchTyped:
			row[i] = r.readAvroValue(f.Type)
		case branchText:
			row[i] = source.Value{Kind: source.Text, Bytes: r.readBytes(uint64(r.readLong()))}
			if _, ok := asUnsigned(&row[i]); ok && f.Base == source.TypeUnsigned {
				row[i].Kind = source.BigInt
			}
		default:
			r.markMalformed()
		}
	}
}

func (d *valueDecoder) readAvroValue(t source.Type) source.Value {
	switch t.Base {
	case source.TypeBigInt, source.TypeUnsigned:
		return integerValue(d.readLong())
	case source.TypeFloat:
		return d.readDouble()
	case source.TypeBool:
		return d.readBool()
	case source.TypeBinary:
		return source.Value{Kind: source.Binary, Bytes: d.readBytes(uint64(d.readLong()))}
	case source.TypeText:
		return source.Value{Kind: source.Text, Bytes: d.readBytes(uint64(d.readLong()))}
	case source.TypeDecimal:
		return source.Value{Kind: source.Text, Bytes: decimalText(d.readBytes(uint64(d.readLong())), t.Scale)}
	default:
		return source.Value{Kind: source.Text, Bytes: formatAvroTime(t.Base, d.readLong())}
	}
}
