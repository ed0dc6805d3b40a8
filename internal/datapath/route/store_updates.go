package route

import (
	"fmt"
	"slices"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
)

// UpdateMessageBuilder builds an update message for a row from the row's key alone. The messages
// are addressed to one consumer group, and other consumers skip them. It is not safe for concurrent
// use.
type UpdateMessageBuilder struct {
	plan  *tableMessageLayout
	kinds []source.Kind // by key column, the kind for an integer; 0: keep the value's kind
	row   []source.Value
}

// NewUpdateMessageBuilder returns a builder of update messages for the rows of a table, addressed
// to the given consumer group. In the payload of these messages, only the key columns have values.
func (r *Router) NewUpdateMessageBuilder(table string, definition source.Description, consumer string) (*UpdateMessageBuilder, error) {
	rule := r.findRule(table)
	if rule == nil || rule.Unpublished {
		return nil, fmt.Errorf("preparing messages for table %s: no table rule publishes the table", table)
	}

	p, payload, err := r.layoutFromDefinition(table, rule, definition)
	if err != nil {
		return nil, err
	}
	p.messageTemplate.For = consumer

	kinds := slicesx.Map(p.key, func(i int) source.Kind { return integerKindOf(definition.Forms[p.table.Columns[i]]) })
	builder := &UpdateMessageBuilder{plan: p, kinds: kinds, row: make([]source.Value, len(p.table.Columns))}
	return builder, r.initEncoder(p, payload, definition.Types)
}

// AppendUpdateForKey appends an update message for the row with the given key. trigger is the
// change that makes the message necessary, and supplies only the transaction's position, ID and
// commit time. Nothing is appended if that transaction already has a message for the row.
func (b *UpdateMessageBuilder) AppendUpdateForKey(
	dst []kafkasync.Message, buf *Buffer, trigger *source.Change, key []source.Value,
) ([]kafkasync.Message, error) {
	if len(key) != len(b.kinds) {
		return dst, fmt.Errorf("a row key for %s has %d columns, but the table's key has %d columns",
			b.plan.table.Name, len(key), len(b.kinds))
	}

	for i, kind := range b.kinds {
		b.row[i] = key[i]
		if kind != 0 {
			b.row[i].Kind = kind
		}
	}

	return b.plan.appendUpdateOnce(dst, buf, trigger, b.row)
}

// appendUpdateOnce appends an update message for a row that trigger affects, unless trigger's
// transaction already has a message for that row.
func (l *tableMessageLayout) appendUpdateOnce(
	dst []kafkasync.Message, buf *Buffer, trigger *source.Change, row []source.Value,
) ([]kafkasync.Message, error) {
	at := len(buf.bytes)
	dst, err := l.appendRowMessage(dst, buf, trigger, kafkasync.Updated, row, nil)
	if err != nil {
		return dst, err
	}

	last := len(dst) - 1
	if !buf.sentRows.addIfNew(&dst[last]) {
		buf.bytes = buf.bytes[:at]
		return dst[:last], nil
	}
	return dst, nil
}

// layoutFromDefinition returns the message layout, without an encoder, for rows that have the
// columns of the key, followed by the other columns of the payload. It reserves no topic.
func (r *Router) layoutFromDefinition(table string, rule *rule, definition source.Description) (*tableMessageLayout, []Column, error) {
	key, payload, err := rule.chooseKeyAndPayload(table, definition.Columns, definition.PrimaryKey)
	if err != nil {
		return nil, nil, err
	}
	topic, err := r.topicNameWithoutReserving(table, rule)
	if err != nil {
		return nil, nil, err
	}

	columns := slices.Clone(key)
	for _, c := range payload {
		columns = slicesx.AppendNew(columns, c.Source)
	}

	narrowed := &source.Table{Name: table, Columns: columns, PrimaryKey: definition.PrimaryKey}
	return r.buildMessageLayout(narrowed, rule, topic, key, payload), payload, nil
}

// integerKindOf returns source.Int or source.BigInt for an integer column, and 0 for any other
// column.
func integerKindOf(columnFormat source.TextFormat) source.Kind {
	switch columnFormat {
	case source.FormInt:
		return source.Int
	case source.FormBigInt:
		return source.BigInt
	default:
		return 0
	}
}
