package route

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/source"
)

// Format says how the value of a message is written. The zero Format is plain JSON, without a schema.
type Format struct {
	Name    string // Avro, Protobuf or JSONSchema
	Subject string // SubjectTopic, SubjectRecord or SubjectTopicRecord
	Bare    bool   // the id of the schema does not stand before the value
	// Nullable gives the unions of Avro only two branches, as Kafka Connect needs them. A value that its type cannot hold is then null.
	Nullable bool
}

// The names of formats, and the strategies that name a subject, as the file has them.
const (
	Avro       = "avro"
	Protobuf   = "protobuf"
	JSONSchema = "json_schema"

	SubjectTopic       = "topic"
	SubjectRecord      = "record"
	SubjectTopicRecord = "topic_record"
)

// Payload describes the values of a table whose rule has a Format. A schema is made from it.
type Payload struct {
	Format                 Format
	Encoding               Encoding
	Pipeline, Table, Topic string
	Event                  string // the part of the rule's KeyFormat before the #
	Names                  []string
	Types                  []source.Type // by index in Names
}

// Encoder writes the values of one Payload. It is used by one goroutine at a time.
type Encoder interface {
	// Append appends the value of a message. row has a value for each of the payload's names.
	Append(dst []byte, row []source.Value) ([]byte, error)
}

// UseSchemas sets the function that returns the encoder of a payload. Append calls it at the first change of a table whose
// rule has a Format, and after each change of its definition. It may wait for a registry.
func (r *Router) UseSchemas(encoderOf func(Payload) (Encoder, error)) { r.encoderOf.Store(&encoderOf) }

// Formatted reports whether the messages of a table have a Format.
func (r *Router) Formatted(table string) bool {
	one := r.find(table)
	return one != nil && one.Format.Name != ""
}

// PayloadOf returns the payload of a captured table as it is now.
func (r *Router) PayloadOf(table string, now source.Description) (Payload, error) {
	one := r.find(table)
	if one == nil {
		return Payload{}, fmt.Errorf("describing the payload of %s: no table rule matches the table", table)
	}
	_, columns, err := one.choose(table, now.Columns, now.PrimaryKey)
	if err != nil {
		return Payload{}, err
	}
	topic, err := r.topicName(table, one)
	return r.payloadOf(table, one, topic, columns, now.Types), err
}

func (r *Router) payloadOf(table string, one *rule, topic string, columns []Column, types map[string]source.Type) Payload {
	made := Payload{Format: one.Format, Encoding: r.enc, Pipeline: r.pipeline, Table: table, Topic: topic}
	made.Event, _, _ = strings.Cut(r.keyTexts(table, one)[0], "#")
	for _, c := range columns {
		made.Names, made.Types = append(made.Names, c.Name), append(made.Types, types[c.Source])
	}
	return made
}

// useFormat gives the plan its encoder, if its rule has a Format.
func (p *plan) useFormat(columns []Column, types map[string]source.Type) (err error) {
	if p.rule.Format.Name == "" {
		return nil
	}
	encoderOf := p.router.encoderOf.Load()
	if encoderOf == nil {
		return fmt.Errorf("preparing messages for table %s: the table rule sets format, but no schema registry is configured", p.table.Name)
	}
	if p.encoder, err = (*encoderOf)(p.router.payloadOf(p.table.Name, p.rule, p.blank.Topic, columns, types)); err != nil {
		return err
	}
	p.values = slices.Repeat([]source.Value{{Kind: source.Null}}, len(columns))
	p.nulls, err = p.encoder.Append(nil, p.values)
	return err
}

// appendFormatted appends the payload in the Format of the rule.
func (p *plan) appendFormatted(buf *Buffer, row, rest []source.Value) error {
	for i := range p.payload {
		p.values[i] = *pick(p.payload[i].column, row, rest)
	}
	out, err := p.encoder.Append(buf.bytes, p.values)
	if err == nil {
		buf.bytes = out
	}
	return err
}

// AppendJSON appends a value as a payload in JSON has it. It reports false if the value cannot be written.
func AppendJSON(dst []byte, v *source.Value, enc Encoding) ([]byte, bool) {
	out, problem := appendJSON(dst, v, enc)
	return out, problem == ""
}

// placeholder matches a {column} in Rule.KeyFormat.
var placeholder = regexp.MustCompile(`\{[^{}]+\}`)

// KeyColumns returns the columns that a Rule.KeyFormat names, in its order. The error says what is wrong with it.
func KeyColumns(format string) ([]string, error) {
	format = expand(format, "-", "-", "-")
	var columns []string
	for _, name := range placeholder.FindAllString(format, -1) {
		if name = name[1 : len(name)-1]; slices.Contains(columns, name) {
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

// keyTexts returns the texts that stand before, between and after the columns of a key with a KeyFormat.
func (r *Router) keyTexts(table string, one *rule) []string {
	schema, name := source.SplitName(table)
	var texts []string
	rest := one.KeyFormat
	for _, column := range one.Key {
		var text string
		text, rest, _ = strings.Cut(rest, "{"+column+"}")
		texts = append(texts, expand(text, r.pipeline, schema, name))
	}
	return append(texts, expand(rest, r.pipeline, schema, name))
}

// appendFormattedKey appends the key of a rule with a KeyFormat.
func (p *plan) appendFormattedKey(buf *Buffer, row, rest []source.Value) error {
	for n, i := range p.key {
		v, err := p.keyValue(i, row, rest)
		if err != nil {
			return err
		}
		out, problem := appendBare(append(buf.bytes, p.keyTexts[n]...), v, p.router.enc)
		if problem != "" {
			return p.valueFault(i, problem)
		}
		buf.bytes = out
	}
	buf.bytes = append(buf.bytes, p.keyTexts[len(p.key)]...)
	return nil
}
