package schema

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"unicode/utf8"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/lib/quote"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
)

// headerSize is the length of a value's prefix: a zero byte and the four-byte schema ID.
const headerSize = 5

// Writer encodes a payload's rows with a schema. It implements route.Encoder.
type Writer struct {
	format   string
	table    string
	enc      route.Encoding
	header   []byte
	slots    []fieldMapping // in the order in which they are written
	unmapped []fieldMapping // columns without a field
}

// fieldMapping pairs a field with the column that fills it.
type fieldMapping struct {
	field
	column int // index in the payload; -1 if none
	// orText is set if Avro may fall back to the union's string branch for a value that the type
	// cannot hold.
	orText bool
	orNull bool   // fall back to null, because the union has no text branch
	label  []byte // the value's prefix: the Protobuf tag, or the JSON name and colon
}

// valueSchemaMismatchError means that a value does not fit its field, or that the schema has no
// field for the value.
type valueSchemaMismatchError struct{ field string }

func (e *valueSchemaMismatchError) Error() string {
	return "a value of the field " + e.field + " does not fit the schema"
}

// Writer returns the writer for a payload's rows. id is the schema's ID in the registry.
func (s *Schema) Writer(p *route.PayloadLayout, id int) *Writer {
	w := &Writer{format: s.format, table: p.Table, enc: p.Encoding}
	if !p.Format.Bare {
		w.header = binary.BigEndian.AppendUint32([]byte{0}, uint32(id))
	}

	w.slots = slicesx.Map(s.fields, func(f field) fieldMapping { return fieldMapping{field: f, column: -1} })
	names := slicesx.Map(p.Names, s.fieldName)
	for i, column := range p.Names {
		if at := s.fieldIndexForColumn(names[i], names); at >= 0 {
			one := &w.slots[at]
			// A value that does not fit its Avro field's type can fall back to the union's string
			// branch. After the column's type has changed, every value may need that fallback.
			//
			// For such a column, disable the fallback in messages without a schema id. These
			// messages are meant for the Elixir library KaufmannEx, which returns a decimal as raw
			// bytes, so its users could not tell the string "9.90" from a decimal.
			retyped := s.fieldForColumn(p, i).Type != one.Type
			one.column = i
			one.orText = one.textBranch && (!p.Format.Bare || !retyped)
			one.orNull = p.Format.Nullable && isAvroLogicalType(one.Type) && !retyped
		} else {
			w.unmapped = append(w.unmapped, fieldMapping{field: field{name: column}, column: i})
		}
	}

	if s.format == route.Avro { // Avro has no labels: every field is written, in order
		return w
	}

	w.slots = slices.DeleteFunc(w.slots, func(s fieldMapping) bool { return s.column < 0 })
	slices.SortFunc(w.slots, func(a, b fieldMapping) int { return cmp.Compare(a.column, b.column) })
	for i := range w.slots {
		if one := &w.slots[i]; s.format == route.Protobuf {
			one.label = binary.AppendUvarint(nil, one.tag())
		} else {
			one.label = appendJSONPropertyName(nil, one.name)
		}
	}
	return w
}

// Append encodes a row as a Kafka record value, and appends the bytes to dst.
func (w *Writer) Append(dst []byte, row []source.Value) ([]byte, error) {
	for i := range w.unmapped {
		if one := &w.unmapped[i]; !isNull(&row[one.column]) {
			return dst, &valueSchemaMismatchError{one.name}
		}
	}

	dst = append(dst, w.header...)
	var failed *fieldMapping
	switch w.format {
	case route.Avro:
		dst, failed = w.appendAvro(dst, row)
	case route.Protobuf:
		dst, failed = w.appendProtobuf(dst, row)
	default:
		dst, failed = w.appendJSON(dst, row)
	}
	if failed == nil {
		return dst, nil
	}

	if v := &row[failed.column]; v.Kind == source.Text && !utf8.Valid(v.Bytes) {
		return dst, route.RowError{Fault: &kafkasync.Fault{
			Class: kafkasync.Stop,
			What:  fmt.Sprintf("field %q of a changed row of %s contains text that is not UTF-8", failed.name, w.table),
			Risk:  "the row's change cannot be published",
			Fix:   "remove the column from the payload setting of the table rule for " + quote.Name(w.table),
		}}
	}
	return dst, &valueSchemaMismatchError{failed.name}
}

func isNull(v *source.Value) bool { return v.Kind == source.Null || v.Kind == source.Absent }

// The following functions report whether a value fits a field type, such as text, without loss. A
// value may not fit its field if the column's type has changed and the registry has rejected the
// new schema.

func fitsTextField(v *source.Value) bool { return v.Kind != source.Binary && utf8.Valid(v.Bytes) }

// isCanonicalInteger reports whether an integer is written in canonical form: the text 007 is not
// the number 7.
func isCanonicalInteger(v *source.Value) bool {
	b := v.Bytes
	return v.Kind != source.Binary && len(b) > 0 && b[0] != '+' && (len(b) == 1 || b[0] != '0' && (b[0] != '-' || b[1] != '0'))
}

func asInt(v *source.Value) (int64, bool) {
	n, err := strconv.ParseInt(string(v.Bytes), 10, 64)
	return n, err == nil && isCanonicalInteger(v)
}

func asUnsigned(v *source.Value) (uint64, bool) {
	n, err := strconv.ParseUint(string(v.Bytes), 10, 64)
	return n, err == nil && isCanonicalInteger(v)
}

func appendDouble(dst []byte, v *source.Value) ([]byte, bool) {
	f, err := strconv.ParseFloat(string(v.Bytes), 64)
	return binary.LittleEndian.AppendUint64(dst, math.Float64bits(f)), err == nil && (v.Kind == source.Float || v.Kind == source.Int)
}

func appendBool(dst []byte, v *source.Value) ([]byte, bool) {
	if string(v.Bytes) == "true" {
		return append(dst, 1), v.Kind != source.Binary
	}
	return append(dst, 0), v.Kind != source.Binary && string(v.Bytes) == "false"
}

// errMalformed is the error for a value that does not match its schema.
var errMalformed = errors.New("the message does not match its schema")

// DecodeToJSON decodes a Kafka record value whose schema id header has been removed. It returns the
// plain JSON that kafkasync publishes when no schema format is configured. Omitted fields become
// null.
func (s *Schema) DecodeToJSON(value []byte, enc route.Encoding) ([]byte, error) {
	if s.format == route.JSONSchema {
		return value, nil
	}

	r := &valueDecoder{rest: value}
	row := slices.Repeat([]source.Value{{Kind: source.Null}}, len(s.fields))
	if s.format == route.Avro {
		s.readAvro(r, row)
	} else {
		s.readProtobuf(r, row)
	}
	if r.broken || len(r.rest) > 0 {
		return nil, errMalformed
	}

	out := []byte{'{'}
	for i := range row {
		if i > 0 {
			out = append(out, ',')
		}
		var ok bool
		if out, ok = route.AppendJSON(appendJSONPropertyName(out, s.fields[i].name), &row[i], enc); !ok {
			return nil, errMalformed
		}
	}
	return append(out, '}'), nil
}

// valueDecoder reads the parts of an encoded value in order. After a failure, its methods return
// zero values.
type valueDecoder struct {
	rest   []byte
	broken bool
}

func (d *valueDecoder) markMalformed() {
	d.rest = nil
	d.broken = true
}

func (d *valueDecoder) readBytes(n uint64) []byte {
	if n > uint64(len(d.rest)) {
		d.markMalformed()
		return nil
	}
	taken := d.rest[:n]
	d.rest = d.rest[n:]
	return taken
}

func (d *valueDecoder) readUvarint() uint64 {
	n, size := binary.Uvarint(d.rest)
	if size <= 0 {
		d.markMalformed()
		return 0
	}
	d.readBytes(uint64(size))
	return n
}

// readLong reads a number in Avro's zigzag encoding.
func (d *valueDecoder) readLong() int64 {
	n := d.readUvarint()
	return int64(n>>1) ^ -int64(n&1)
}

func (d *valueDecoder) readDouble() source.Value {
	var bits [8]byte
	copy(bits[:], d.readBytes(8))
	return source.Value{Kind: source.Float, Bytes: source.AppendFloat(nil, math.Float64frombits(binary.LittleEndian.Uint64(bits[:])), 64)}
}

func (d *valueDecoder) readBool() source.Value {
	return source.Value{Kind: source.Bool, Bytes: strconv.AppendBool(nil, d.readUvarint() != 0)}
}

func integerValue(n int64) source.Value {
	return source.Value{Kind: source.BigInt, Bytes: strconv.AppendInt(nil, n, 10)}
}
