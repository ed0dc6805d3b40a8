package route

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/source"
)

// Format says how the value of a message is encoded. The zero Format is plain JSON, without a
// schema.
type Format struct {
	Name    string // Avro, Protobuf or JSONSchema
	Subject string // SubjectTopic, SubjectRecord or SubjectTopicRecord
	Bare    bool   // the value is not prefixed with the schema id
	// Nullable limits Avro unions to two branches, as Kafka Connect requires. A value that its type
	// cannot represent is then encoded as null.
	Nullable bool
}

// The formats and the subject name strategies, as spelled in the config file.
const (
	Avro       = "avro"
	Protobuf   = "protobuf"
	JSONSchema = "json_schema"

	SubjectTopic       = "topic"
	SubjectRecord      = "record"
	SubjectTopicRecord = "topic_record"
)

// PayloadLayout describes the fields in the Kafka record values of a table that is published as
// Avro, Protobuf or JSON Schema. The schema is generated from this description.
type PayloadLayout struct {
	Format                 Format
	Encoding               Encoding
	Pipeline, Table, Topic string
	Event                  string        // the part of the rule's KeyFormat before the #
	Names                  []string      // empty for the truncate of a dropped table
	Types                  []source.Type // by index in Names
}

// Encoder encodes the rows of one table as Kafka record values, following a PayloadLayout. It is
// not safe for concurrent use.
type Encoder interface {
	// Append encodes a row and appends the bytes to dst. The row must have one element for each
	// entry of PayloadLayout.Names.
	Append(dst []byte, row []source.Value) ([]byte, error)
}

// SetSchemaEncoderFactory sets the function that returns the encoder for a payload. Append calls
// the function at the first change of a table whose rule has a Format, and after each schema
// change. The function may block on a schema registry.
func (r *Router) SetSchemaEncoderFactory(encoderOf func(PayloadLayout) (Encoder, error)) {
	r.encoderOf.Store(&encoderOf)
}

// UsesSchemaRegistry reports whether a table's messages are encoded as Avro, Protobuf or JSON
// Schema.
func (r *Router) UsesSchemaRegistry(table string) bool {
	rule := r.findRule(table)
	return rule != nil && rule.Format.Name != ""
}

// PayloadLayoutOf returns the field names and types of a captured table's Kafka record values. It
// derives them from the table's rule and current column definitions.
func (r *Router) PayloadLayoutOf(table string, definition source.Description) (PayloadLayout, error) {
	rule := r.findRule(table)
	if rule == nil {
		return PayloadLayout{}, fmt.Errorf("describing the payload of %s: no table rule matches the table", table)
	}

	_, columns, err := rule.chooseKeyAndPayload(table, definition.Columns, definition.PrimaryKey)
	if err != nil {
		return PayloadLayout{}, err
	}

	topic, err := r.topicName(table, rule)
	return r.newPayloadLayout(table, rule, topic, columns, definition.Types), err
}

func (r *Router) newPayloadLayout(table string, rule *rule, topic string, columns []Column, types map[string]source.Type) PayloadLayout {
	result := PayloadLayout{Format: rule.Format, Encoding: r.enc, Pipeline: r.pipeline, Table: table, Topic: topic}
	result.Event, _, _ = strings.Cut(r.keyTemplateLiterals(table, rule)[0], "#")

	for _, c := range columns {
		result.Names = append(result.Names, c.Name)
		result.Types = append(result.Types, types[c.Source])
	}
	return result
}

// initEncoder creates the table's Avro, Protobuf or JSON Schema encoder, if its rule has a Format.
func (r *Router) initEncoder(p *tableMessageLayout, columns []Column, types map[string]source.Type) (err error) {
	if p.rule.Format.Name == "" {
		return nil
	}

	encoderOf := r.encoderOf.Load()
	if encoderOf == nil {
		return fmt.Errorf("preparing messages for table %s: the table rule sets format, but no schema registry is configured", p.table.Name)
	}

	payload := r.newPayloadLayout(p.table.Name, p.rule, p.messageTemplate.Topic, columns, types)
	if p.encoder, err = (*encoderOf)(payload); err != nil {
		return err
	}

	p.values = slices.Repeat([]source.Value{{Kind: source.Null}}, len(columns))
	p.truncatePayload, err = p.encoder.Append(nil, p.values)
	return err
}

// appendSchemaEncodedPayload appends the payload in the Format of the rule.
func (l *tableMessageLayout) appendSchemaEncodedPayload(buf *Buffer, row, fallback []source.Value) error {
	for i := range l.payload {
		l.values[i] = *columnValueOrFallback(l.payload[i].column, row, fallback)
	}

	out, err := l.encoder.Append(buf.bytes, l.values)
	if err != nil {
		return err
	}
	buf.bytes = out
	return nil
}

// AppendJSON appends a value in the format of a JSON payload. It reports false if the value cannot
// be encoded.
func AppendJSON(dst []byte, v *source.Value, enc Encoding) ([]byte, bool) {
	out, problem := appendJSON(dst, v, enc)
	return out, problem == ""
}

// placeholder matches a {column} in Rule.KeyFormat.
var placeholder = regexp.MustCompile(`\{[^{}]+\}`)

// ColumnsInKeyTemplate returns the columns of a Rule.KeyFormat in order, or an error if the
// template is invalid.
func ColumnsInKeyTemplate(format string) ([]string, error) {
	format = expandTemplate(format, "-", "-", "-")

	var columns []string
	for _, name := range placeholder.FindAllString(format, -1) {
		name = name[1 : len(name)-1]
		if slices.Contains(columns, name) {
			return nil, fmt.Errorf("the template names the column %s twice", name)
		}
		columns = append(columns, name)
	}

	switch {
	case strings.ContainsAny(placeholder.ReplaceAllString(format, ""), "{}"):
		return nil, errors.New("the template has a brace that is not part of a {column} placeholder")
	case len(columns) == 0:
		return nil, errors.New("the template names no column, so all rows would have the same key")
	case strings.Contains(format, "}{"):
		return nil, errors.New("the template has no separator between two columns, so two rows could have the same key")
	}
	return columns, nil
}

// keyTemplateLiterals returns the literal parts of a KeyFormat: before, between and after the
// columns.
func (r *Router) keyTemplateLiterals(table string, rule *rule) []string {
	schema, name := source.SplitName(table)

	var texts []string
	rest := rule.KeyFormat
	for _, column := range rule.Key {
		var text string
		text, rest, _ = strings.Cut(rest, "{"+column+"}")
		texts = append(texts, expandTemplate(text, r.pipeline, schema, name))
	}
	return append(texts, expandTemplate(rest, r.pipeline, schema, name))
}

// appendKeyFromTemplate appends a row's message key, built from the template in Rule.KeyFormat.
func (l *tableMessageLayout) appendKeyFromTemplate(buf *Buffer, row, fallback []source.Value) error {
	for n, i := range l.key {
		v, err := l.keyColumnValue(i, row, fallback)
		if err != nil {
			return err
		}

		out, problem := appendUnquotedKeyValue(append(buf.bytes, l.keyTexts[n]...), v, l.enc)
		if problem != "" {
			return l.unencodableValueError(i, problem)
		}
		buf.bytes = out
	}

	buf.bytes = append(buf.bytes, l.keyTexts[len(l.key)]...)
	return nil
}
