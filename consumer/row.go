package consumer

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync"
)

// Payload decodes the columns of a message's JSON payload into the struct Row.
//
// A field has the name of its column, in any case, or a json tag that names it. Its type is one
// that ID accepts for a column, or a pointer to one. NULL, and a column that the payload lacks,
// leave the zero value. Columns without a field are ignored.
func Payload[Row any](m *kafkasync.Message) (row Row, err error) {
	fields, err := rowFieldsOf[Row]()
	if err != nil {
		return row, err
	}

	payload := jsonPayload(m.Value)
	if payload == nil {
		return row, errors.New("the message has no JSON payload: it is a tombstone, or in Avro or Protobuf")
	}

	columns, err := parseColumns(payload)
	if err != nil {
		return row, fmt.Errorf("the payload is not a JSON object: %w", err)
	}

	for _, c := range columns {
		if err := fields.set(&row, c); err != nil {
			return row, fmt.Errorf("reading the message's payload: %w", err)
		}
	}
	return row, nil
}

// rowFields holds the fields of a struct that have columns.
type rowFields []idField

func rowFieldsOf[Row any]() (fields rowFields, _ error) {
	of := reflect.TypeFor[Row]()
	if of.Kind() != reflect.Struct {
		return nil, fmt.Errorf("consumer: %s cannot be the type of a row: use a struct with a field for each column", of)
	}

	for f := range of.Fields() {
		name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
		holds := f.Type
		if holds.Kind() == reflect.Pointer {
			holds = holds.Elem()
		}

		switch {
		case name == "-":
			continue
		case !f.IsExported():
			return nil, fmt.Errorf("consumer: field %s of the row type %s is not exported", f.Name, of)
		case !isColumnType(holds):
			return nil, fmt.Errorf("consumer: field %s of the row type %s has the unsupported type %s: "+
				"use an integer, string, float or bool type, an array of bytes, "+
				"a type with UnmarshalText, or a pointer to one", f.Name, of, f.Type)
		}
		fields = append(fields, idField{cmp.Or(name, f.Name), f.Index[0]})
	}
	return fields, nil
}

// find returns the index in the struct of a column's field. An exact name wins.
func (fields rowFields) find(name string) (at int, found bool) {
	for _, f := range fields {
		if f.column == name {
			return f.at, true
		}
		if !found && strings.EqualFold(f.column, name) {
			at = f.at
			found = true
		}
	}
	return at, found
}

// set stores a column in its field of the struct that row points to, if it has one.
func (fields rowFields) set(row any, c column) error {
	at, found := fields.find(c.name)
	if !found || string(c.raw) == "null" {
		return nil
	}

	into := reflect.ValueOf(row).Elem().Field(at)
	if into.Kind() == reflect.Pointer {
		into.Set(reflect.New(into.Type().Elem()))
		into = into.Elem()
	}
	return decodeValue(into, c)
}

// changedColumn is one entry of the header "changes".
type changedColumn struct{ was, is column }

// parseChanges returns the entries of the header "changes", in order.
func parseChanges(header []byte) ([]changedColumn, error) {
	columns, err := parseColumns(header)
	if err != nil || !json.Valid(header) {
		return nil, errors.Join(errors.New("the header changes is not a JSON object"), err)
	}

	changes := make([]changedColumn, len(columns))
	for i, c := range columns {
		var values []json.RawMessage
		if err := json.Unmarshal(c.raw, &values); err != nil || len(values) != 2 {
			return nil, fmt.Errorf("the header changes lacks the old and the new value of column %.100q", c.name)
		}
		if slices.ContainsFunc(columns[:i], func(other column) bool { return other.name == c.name }) {
			return nil, fmt.Errorf("the header changes has column %.100q twice", c.name)
		}

		changes[i] = changedColumn{was: column{c.name, values[0]}, is: column{c.name, values[1]}}
	}
	return changes, nil
}
