package consumer

import (
	"bytes"
	"cmp"
	"encoding"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/kafkasync/kafkasync"
)

// ID returns the id of the row that a message is about.
//
// T is the type of the id's column: an integer, string, float or bool type, an array of bytes (for
// columns in hexadecimal, such as a UUID), or a type that implements encoding.TextUnmarshaler. If
// the payload has several columns, the id is the column whose value equals the message key.
//
// For a composite id, T is a struct of such fields, each with the name of its column or with a json
// tag that names it.
//
// A tombstone has no payload, so ID parses the message key instead, and assigns the key's values to
// the struct's fields in order. ID also uses the key of an Avro or Protobuf message, so it needs no
// schema registry.
func ID[T comparable](m *kafkasync.Message) (T, error) {
	plan, err := idDecoderFor[T]()
	if err != nil {
		var none T
		return none, err
	}
	return decodeRowID[T](plan, m)
}

// IDs returns the row ids of a batch, in order and without duplicates. See the function ID for the
// types that T may be. A TRUNCATE message has no id and causes an error, so check each message's Op
// first.
func IDs[T comparable](batch []kafkasync.Message) ([]T, error) {
	plan, err := idDecoderFor[T]()
	if err != nil {
		return nil, err
	}

	ids := make([]T, 0, len(batch))
	seen := make(map[T]bool, len(batch))
	for i := range batch {
		id, err := decodeRowID[T](plan, &batch[i])
		if err != nil {
			// Do not use Failed, which would claim that the other messages succeeded.
			return nil, fmt.Errorf("message at offset %d of partition %d of topic %s: %w",
				batch[i].Offset, batch[i].Partition, batch[i].Topic, err)
		}

		if !seen[id] {
			seen[id] = true
			ids = append(ids, id)
		}
	}
	return ids, nil
}

// unquotedText returns a column's value as it appears in a message key: strings have no quotes.
func unquotedText(raw json.RawMessage) string {
	if len(raw) > 0 && raw[0] == '"' {
		var s string
		if json.Unmarshal(raw, &s) == nil {
			return s
		}
	}
	return string(raw)
}

// decodeColumn parses the JSON value of c and stores it in `into`. The destination's type must
// satisfy isColumnType.
func decodeColumn(into reflect.Value, c column) error {
	if string(c.raw) == "null" {
		return fmt.Errorf("column %s is null", c.name)
	}

	if into.CanFloat() && unquotedText(c.raw) == "NaN" {
		return fmt.Errorf("column %s: NaN cannot be an id", c.name)
	}
	return decodeValue(into, c)
}

// decodeValue is decodeColumn for any column that is not null.
func decodeValue(into reflect.Value, c column) error {
	if err := parseColumnValue(into, c.raw); err != nil {
		if e, ok := errors.AsType[*strconv.NumError](err); ok {
			err = e.Err // without the function's name and the input
		}
		return fmt.Errorf("column %s is %.200s, which is not a valid %s: %w", c.name, c.raw, into.Type(), err)
	}
	return nil
}

func parseColumnValue(into reflect.Value, raw json.RawMessage) error {
	s := unquotedText(raw)
	if u, ok := reflect.TypeAssert[encoding.TextUnmarshaler](into.Addr()); ok {
		return u.UnmarshalText([]byte(s))
	}

	quoted := len(raw) > 0 && raw[0] == '"'
	switch into.Kind() {
	case reflect.String:
		if !quoted {
			return errors.New("the value is not a JSON string: declare it with a numeric or bool Go type")
		}
		into.SetString(s)
		return nil
	case reflect.Bool:
		if quoted || !slices.Contains([]string{"true", "false", "1", "0"}, s) { // MySQL's BOOL is a number
			return errors.New("expected true or false")
		}
		into.SetBool(s == "true" || s == "1")
		return nil
	case reflect.Float32, reflect.Float64:
		f, err := strconv.ParseFloat(s, into.Type().Bits())
		into.SetFloat(f)
		return err
	case reflect.Array:
		return parseHexColumn(into, s)
	case reflect.Uint, reflect.Uint8, reflect.Uint16, reflect.Uint32, reflect.Uint64:
		n, err := strconv.ParseUint(s, 10, into.Type().Bits()) // `bigint: string` adds quotes
		into.SetUint(n)
		return err
	default:
		n, err := strconv.ParseInt(s, 10, into.Type().Bits())
		into.SetInt(n)
		return err
	}
}

// parseHexColumn parses hexadecimal digits; a UUID may have dashes.
func parseHexColumn(into reflect.Value, s string) error {
	const uuid = 16
	if into.Len() == uuid && len(s) == 2*uuid+4 {
		s = strings.ReplaceAll(s, "-", "")
	}

	b, err := hex.DecodeString(s)
	if err != nil {
		return errors.New("expected hexadecimal digits")
	}
	if len(b) != into.Len() {
		return fmt.Errorf("the value has %d bytes instead of %d", len(b), into.Len())
	}

	reflect.Copy(into, reflect.ValueOf(b))
	return nil
}

// idDecoder describes how to read ids of one type.
type idDecoder struct {
	of     reflect.Type
	fields []idField // of a composite id; empty if the id is one column
}

type idField struct {
	column string
	at     int // index of the struct's field
}

// idDecoderFor returns a decoder for row ids of type T, or an error if T cannot hold a row id.
func idDecoderFor[T comparable]() (*idDecoder, error) {
	p := &idDecoder{of: reflect.TypeFor[T]()}
	if isColumnType(p.of) {
		return p, nil
	}
	if p.of.Kind() != reflect.Struct {
		return nil, fmt.Errorf("consumer: %s cannot be the type of an id: use an integer, string, float or bool type, an array of bytes, "+
			"a type with UnmarshalText, or a struct of such fields", p.of)
	}

	for i := range p.of.NumField() {
		f := p.of.Field(i)
		name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
		name = cmp.Or(name, f.Name)

		switch {
		case name == "-":
			continue
		case !f.IsExported():
			return nil, fmt.Errorf("consumer: field %s of the id type %s is not exported", f.Name, p.of)
		case !isColumnType(f.Type):
			return nil, fmt.Errorf("consumer: field %s of the id type %s has the unsupported type %s: "+
				"use an integer, string, float or bool type, an array of bytes, "+
				"or a type with UnmarshalText", f.Name, p.of, f.Type)
		}

		p.fields = append(p.fields, idField{name, i})
	}

	if len(p.fields) == 0 {
		return nil, fmt.Errorf("consumer: the id type %s has no fields", p.of)
	}
	return p, nil
}

// isColumnType reports whether a value of type t can hold one column.
func isColumnType(t reflect.Type) bool {
	if reflect.PointerTo(t).Implements(reflect.TypeFor[encoding.TextUnmarshaler]()) {
		return true
	}
	switch t.Kind() {
	case reflect.Int, reflect.Int8, reflect.Int16, reflect.Int32, reflect.Int64,
		reflect.Uint, reflect.Uint8, reflect.Uint16, reflect.Uint32, reflect.Uint64,
		reflect.Float32, reflect.Float64, reflect.String, reflect.Bool:
		return true
	case reflect.Array:
		return t.Elem().Kind() == reflect.Uint8
	default:
		return false
	}
}

// decodeRowID decodes the row id of a message. p must come from idDecoderFor[T].
func decodeRowID[T comparable](p *idDecoder, m *kafkasync.Message) (id T, err error) {
	if m.Op == kafkasync.Truncated {
		return id, fmt.Errorf("the message has no row id, because it reports a TRUNCATE of table %s", m.Table)
	}

	value := reflect.ValueOf(&id).Elem()
	if payload := jsonPayload(m.Value); payload == nil {
		err = p.decodeFromKey(value, m.Key)
	} else {
		err = p.decodeFromPayload(value, m.Key, payload)
	}
	if err != nil {
		return id, fmt.Errorf("reading the message's id: %w", err)
	}
	return id, nil
}

// column is the name and raw JSON value of one column in a message's payload.
type column struct {
	name string
	raw  json.RawMessage
}

// jsonPayload returns the JSON in a record value, or nil for a tombstone, Avro or Protobuf. A value
// in the schema registry's format has a five-byte header: a zero byte and the schema ID. If '{'
// follows the header, the payload is JSON. The Avro and Protobuf payloads that kafkasync writes
// never start with that byte.
func jsonPayload(value []byte) []byte {
	const header = 5
	switch {
	case len(value) <= header || value[0] != 0:
		return value
	case value[header] == '{':
		return value[header:]
	}
	return nil
}

func (d *idDecoder) decodeFromPayload(into reflect.Value, key, payload []byte) error {
	columns, err := parseColumns(payload)
	if err != nil {
		return fmt.Errorf("the payload %.200q is not a JSON object: %w", payload, err)
	}

	if len(d.fields) == 0 {
		return decodeSingleColumn(into, columns, key, payload)
	}

	for _, f := range d.fields {
		i := slices.IndexFunc(columns, func(c column) bool { return c.name == f.column })
		if i < 0 {
			return fmt.Errorf("the payload %.200q has no column %s, which the id type %s needs: "+
				"name the column in the field's json tag, or add the column to the table rule's payload setting", payload, f.column, d.of)
		}

		if err := decodeColumn(into.Field(f.at), columns[i]); err != nil {
			return err
		}
	}
	return nil
}

// decodeSingleColumn reads an id of one column. Of several columns, it takes the one that equals
// the message key.
func decodeSingleColumn(into reflect.Value, columns []column, key, payload []byte) error {
	var unfit error
	for _, c := range columns {
		if len(columns) > 1 && unquotedText(c.raw) != string(key) {
			continue
		}

		err := decodeColumn(into, c)
		if err == nil {
			return nil
		}

		// This column cannot be parsed as the id's type. Keep looking, because several columns may
		// equal the message key. In {"shop_id":12,"code":"12"} both columns equal the key 12, but
		// only "code" fits a string id.
		unfit = cmp.Or(unfit, err)
	}

	return cmp.Or(unfit, fmt.Errorf("no column of the payload %.200q equals the message key %.200q: "+
		"if the key has several columns, use a struct as the id type", payload, key))
}

// decodeFromKey reads the id of a message that has no JSON payload.
func (d *idDecoder) decodeFromKey(into reflect.Value, key []byte) error {
	if len(d.fields) == 0 {
		return decodeSingleColumnKey(into, "of the key", key)
	}
	if len(d.fields) == 1 {
		return decodeSingleColumnKey(into.Field(d.fields[0].at), d.fields[0].column, key)
	}

	var parts []json.RawMessage
	if err := json.Unmarshal(key, &parts); err != nil || len(parts) != len(d.fields) {
		return fmt.Errorf("the id type %s requires a message key with %d columns, but the key is %.200q", d.of, len(d.fields), key)
	}

	for i, f := range d.fields {
		if err := decodeColumn(into.Field(f.at), column{f.column, parts[i]}); err != nil {
			return err
		}
	}
	return nil
}

// decodeSingleColumnKey decodes a message key that is one column's plain text, not JSON.
func decodeSingleColumnKey(into reflect.Value, name string, key []byte) (err error) {
	if into.Kind() != reflect.Bool {
		if key, err = json.Marshal(string(key)); err != nil {
			return err
		}
	}
	return decodeColumn(into, column{name, key})
}

// parseColumns returns the columns of a payload, in order.
func parseColumns(payload []byte) ([]column, error) {
	d := json.NewDecoder(bytes.NewReader(payload))
	if open, err := d.Token(); err != nil || open != json.Delim('{') {
		return nil, errors.Join(errors.New("the value does not begin with {"), err)
	}

	var columns []column
	for d.More() {
		name, err := d.Token()
		if err != nil {
			return nil, err
		}

		c := column{name: fmt.Sprint(name)}
		if err := d.Decode(&c.raw); err != nil {
			return nil, err
		}
		columns = append(columns, c)
	}

	if _, err := d.Token(); err != nil {
		return nil, err
	}
	return columns, nil
}
