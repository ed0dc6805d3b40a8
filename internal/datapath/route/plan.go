package route

import (
	"fmt"
	"slices"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
)

// tableMessageLayout is a rule applied to one table: the parts of its messages that are the same
// for every row.
type tableMessageLayout struct {
	router *Router // only to tell whether a cached layout belongs to the caller
	enc    Encoding
	rule   *rule
	table  *source.Table

	messageTemplate kafkasync.Message // the fields that all messages of the table share
	key             []int             // columns of the key
	payload         []field
	tracked         []trackedColumn
	// identity holds the columns that identify a row to consumers: the columns of the message key,
	// plus any primary key columns in the payload. An update that changes one of them is published
	// as a delete and a create.
	identity        []int
	truncatePayload []byte // payload of the message for a TRUNCATE, such as {"id":null}

	encoder  Encoder        // nil unless the rule has a Format
	values   []source.Value // of the payload, for the encoder
	keyTexts []string       // nil unless the rule has a KeyFormat

	isTouchTarget bool       // changes to another table republish this table's rows
	touch         *touchPlan // nil until the first change

	hasChildren bool                  // so a truncate of the table leaves rows for its consumers
	ancestors   []*tableMessageLayout // see layoutsOfAncestors
}

// field is one column of the payload.
type field struct {
	name   []byte // as JSON, including the colon: "id":
	column int
}

func newField(name string, column int) field {
	return field{name: append(source.AppendJSONString(nil, name), ':'), column: column}
}

// WantedColumns returns those of a table's columns that the source must decode: the columns of the
// payload and the message key, and those that decide which rows of other tables a change
// republishes. It returns a Fault that stops the pipeline if the table lacks one of them, has no
// key, or would get an invalid topic name.
func (r *Router) WantedColumns(table string, available, primaryKey []string) ([]string, error) {
	rule := r.findRule(table)
	if rule == nil {
		return nil, fmt.Errorf("choosing columns of %s: no table rule matches the table", table)
	}
	if _, err := r.topicName(table, rule); err != nil && !rule.Unpublished && !rule.catchAll {
		return nil, err
	}

	key, payload, err := rule.chooseKeyAndPayload(table, available, primaryKey)
	if err != nil {
		return nil, err
	}

	ofFormerNames, err := r.columnsOfFormerNames(table, available, primaryKey)
	if err != nil {
		return nil, err
	}

	ofAncestors, err := r.columnsOfAncestors(table, available)
	return slicesx.Distinct(slices.Concat(rule.requiredColumns(key, payload), ofFormerNames, ofAncestors)), err
}

// reserveTopicAndBuildLayout returns the message layout of a table, and reserves the table's topic
// so that no other table uses it by accident. It runs at the table's first change. Reserving the
// topic earlier, in WantedColumns, would be wrong, because a source also calls WantedColumns for
// tables that never have a change of their own, such as partitions.
func (r *Router) reserveTopicAndBuildLayout(table *source.Table) (*tableMessageLayout, error) {
	rule := r.screenedRule(table)
	if rule == nil {
		return nil, fmt.Errorf("preparing messages for table %s: no table rule matches the table", table.Name)
	}

	key, payload, err := rule.chooseKeyAndPayload(table.Name, table.Columns, table.PrimaryKey)
	if err != nil {
		return nil, err
	}
	topic, err := r.reserveTopicForChange(table.Name, rule)
	if err != nil {
		return nil, err
	}

	types := map[string]source.Type{}
	for i, t := range table.Types {
		types[table.Columns[i]] = t
	}

	p := r.buildMessageLayout(table, rule, topic, key, payload)
	return p, r.initEncoder(p, payload, types)
}

// buildMessageLayout returns the message layout of a table for the given topic, key and payload.
// Unlike reserveTopicAndBuildLayout, it reserves no topic.
func (r *Router) buildMessageLayout(table *source.Table, rule *rule, topic string, key []string, payload []Column) *tableMessageLayout {
	p := &tableMessageLayout{
		router:        r,
		enc:           r.enc,
		rule:          rule,
		table:         table,
		isTouchTarget: r.isTouchTarget(table.Name),
		hasChildren:   r.FamilyOf(table.Name) != nil,
	}
	p.messageTemplate = kafkasync.Message{Topic: topic, Pipeline: r.pipeline, Table: table.Name, Delay: rule.Delay}

	p.key = p.columnIndexes(key)
	if rule.KeyFormat != "" {
		p.keyTexts = r.keyTemplateLiterals(table.Name, rule)
	}

	p.identity = slices.Clone(p.key)
	for _, c := range payload {
		f := newField(c.Name, slices.Index(table.Columns, c.Source))
		p.payload = append(p.payload, f)
		if slices.Contains(table.PrimaryKey, c.Source) && !slices.Contains(p.identity, f.column) {
			p.identity = append(p.identity, f.column)
		}
	}

	p.tracked = trackedColumnsOf(table, rule.Track)
	p.truncatePayload = p.appendTruncatePayload(nil)
	return p
}

func (l *tableMessageLayout) columnIndexes(names []string) []int {
	return slicesx.Map(names, func(name string) int { return slices.Index(l.table.Columns, name) })
}

// appendTruncatePayload appends the JSON value of the message that announces a TRUNCATE, such as
// {"id":null}. It sets each payload field that identifies a row to null. If the payload has no key
// column, it sets all fields to null.
func (l *tableMessageLayout) appendTruncatePayload(dst []byte) []byte {
	isID := func(f field) bool { return slices.Contains(l.identity, f.column) }
	all := !slices.ContainsFunc(l.payload, isID)

	open := byte('{')
	for _, f := range l.payload {
		if all || isID(f) {
			dst = append(append(append(dst, open), f.name...), "null"...)
			open = ','
		}
	}
	return append(dst, '}')
}
