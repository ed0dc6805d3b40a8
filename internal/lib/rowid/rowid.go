// Package rowid writes the id of a row, given as a Go value, as a message has it. It is the inverse
// of consumer.ID.
package rowid

import (
	"bytes"
	"cmp"
	"encoding"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"strconv"
	"strings"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// Key returns the message key of a row: the text of its one column, or a JSON array of several.
func Key(id any) (string, error) {
	columns, err := columnsOf(id)
	if err != nil {
		return "", err
	}
	if len(columns) == 1 {
		return columns[0].text, nil
	}

	var key []byte
	for _, c := range columns {
		key = c.appendJSON(append(key, ','))
	}
	return "[" + string(key[1:]) + "]", nil
}

// Payload returns the value of a message about a row. Unless id is a struct, its column is "id".
func Payload(id any) ([]byte, error) {
	columns, err := columnsOf(id)
	if err != nil {
		return nil, err
	}

	var payload []byte
	for _, c := range columns {
		payload = appendString(append(payload, ','), c.name)
		payload = c.appendJSON(append(payload, ':'))
	}
	payload[0] = '{'
	return append(payload, '}'), nil
}

// Column is a column of a row, with its value as a message has it.
type Column struct {
	Name string
	JSON []byte
}

// AppendName appends the column's name and a colon.
func (c Column) AppendName(dst []byte) []byte { return append(appendString(dst, c.Name), ':') }

// Columns returns the columns of a struct. It is the inverse of consumer.Payload.
func Columns(row any) ([]Column, error) {
	value := reflect.ValueOf(row)
	if value.Kind() != reflect.Struct {
		return nil, fmt.Errorf("the row is a %T, but must be a struct with a field for each column", row)
	}

	columns, err := fieldsOf(value, newNullableColumn)
	return slicesx.Map(columns, func(c column) Column { return Column{c.name, c.appendJSON(nil)} }), err
}

func newNullableColumn(name string, value reflect.Value) (column, error) {
	if value.Kind() == reflect.Pointer && value.IsNil() {
		return column{name, "null", false}, nil
	}
	return newColumn(name, reflect.Indirect(value))
}

type column struct {
	name, text string
	isString   bool // in JSON
}

func (c column) appendJSON(dst []byte) []byte {
	if c.isString {
		return appendString(dst, c.text)
	}
	return append(dst, c.text...)
}

func appendString(dst []byte, text string) []byte {
	out := bytes.NewBuffer(dst)
	encoder := json.NewEncoder(out)
	encoder.SetEscapeHTML(false)
	_ = encoder.Encode(text) // never fails for a string
	return bytes.TrimSuffix(out.Bytes(), []byte("\n"))
}

func columnsOf(id any) ([]column, error) {
	if id == nil {
		return nil, errors.New("the id is nil")
	}

	value := reflect.ValueOf(id)
	if value.Kind() != reflect.Struct || readsText(value.Type()) {
		c, err := newColumn("id", value)
		return []column{c}, err
	}
	return fieldsOf(value, newColumn)
}

func fieldsOf(value reflect.Value, newColumn func(string, reflect.Value) (column, error)) ([]column, error) {
	var columns []column
	for field, part := range value.Fields() {
		name, _, _ := strings.Cut(field.Tag.Get("json"), ",")
		if name == "-" {
			continue
		}
		if !field.IsExported() {
			return nil, fmt.Errorf("field %s of the type %s is not exported", field.Name, value.Type())
		}

		c, err := newColumn(cmp.Or(name, field.Name), part)
		if err != nil {
			return nil, err
		}
		columns = append(columns, c)
	}

	if len(columns) == 0 {
		return nil, fmt.Errorf("the type %s has no fields", value.Type())
	}
	return columns, nil
}

func readsText(t reflect.Type) bool {
	return reflect.PointerTo(t).Implements(reflect.TypeFor[encoding.TextUnmarshaler]())
}

func newColumn(name string, value reflect.Value) (column, error) {
	switch kind := value.Kind(); {
	case readsText(value.Type()):
		text, err := marshalText(value)
		return column{name, text, true}, err
	case kind == reflect.String:
		return column{name, value.String(), true}, nil
	case kind == reflect.Array && value.Type().Elem().Kind() == reflect.Uint8:
		return column{name, formatBytes(value), true}, nil
	case kind == reflect.Bool:
		return column{name, strconv.FormatBool(value.Bool()), false}, nil
	case value.CanInt():
		return column{name, strconv.FormatInt(value.Int(), 10), false}, nil
	case value.CanUint():
		return column{name, strconv.FormatUint(value.Uint(), 10), false}, nil
	case kind == reflect.Float32:
		return newFloatColumn(name, float32(value.Float())), nil
	case kind == reflect.Float64:
		return newFloatColumn(name, value.Float()), nil
	}
	return column{}, fmt.Errorf("%s cannot be the type of an id's column", value.Type())
}

func marshalText(value reflect.Value) (string, error) {
	pointer := reflect.New(value.Type())
	pointer.Elem().Set(value)

	switch v := pointer.Interface().(type) {
	case encoding.TextMarshaler:
		text, err := v.MarshalText()
		return string(text), err
	case fmt.Stringer:
		return v.String(), nil
	}
	return "", fmt.Errorf("the id type %s has UnmarshalText, so it also needs MarshalText", value.Type())
}

// formatBytes returns hexadecimal digits. It takes 16 bytes for a UUID.
func formatBytes(array reflect.Value) string {
	raw := make([]byte, array.Len())
	for i := range raw {
		raw[i] = byte(array.Index(i).Uint())
	}

	if len(raw) == 16 {
		return fmt.Sprintf("%x-%x-%x-%x-%x", raw[:4], raw[4:6], raw[6:8], raw[8:10], raw[10:])
	}
	return hex.EncodeToString(raw)
}

func newFloatColumn[F float32 | float64](name string, f F) column {
	text, err := json.Marshal(f)
	switch {
	case err == nil:
		return column{name, string(text), false}
	case f > 0:
		return column{name, "Infinity", true}
	case f < 0:
		return column{name, "-Infinity", true}
	}
	return column{name, "NaN", true}
}
