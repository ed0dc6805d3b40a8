package route

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
)

// ErrNeverPublished means that a dropped table has no schema in the registry, and so has never had a
// message.
var ErrNeverPublished = errors.New("the table has never been published")

// TopicOf returns a table's topic as its own rule sees it, whether or not the table exists or owns
// the topic. It reports false if the table has no messages.
func (r *Router) TopicOf(table string) (Topic, bool) {
	rule := r.findRule(table)
	if rule == nil || rule.Unpublished {
		return Topic{}, false
	}

	name, err := r.topicName(table, rule)
	return Topic{
		Name:       name,
		Tables:     []string{table},
		Delay:      rule.Delay,
		Tombstones: rule.Tombstones,
		Truncates:  rule.Truncate == SendTruncate,
		Named:      rule.fixedTopic,
		OfWildcard: !rule.match.isLiteral(),
		Shared:     rule.Shared,
	}, err == nil
}

// TruncateOfDroppedTable returns the truncate for a table whose columns can no longer be looked up.
// Seq is not set.
func (r *Router) TruncateOfDroppedTable(table string, primaryKey []string) (kafkasync.Message, error) {
	topic, ok := r.TopicOf(table)
	if !ok {
		return kafkasync.Message{}, fmt.Errorf("building the truncate of %s: the table has no topic", table)
	}

	rule := r.findRule(table)
	m := kafkasync.Message{
		Topic:     topic.Name,
		Value:     []byte("{}"),
		Op:        kafkasync.Truncated,
		Dropped:   true,
		Pipeline:  r.pipeline,
		Table:     table,
		Committed: time.Now(),
	}

	if rule.Format.Name != "" {
		p := &tableMessageLayout{rule: rule, table: &source.Table{Name: table}, messageTemplate: m}
		err := r.initEncoder(p, nil, nil)
		m.Value = p.truncatePayload
		return m, err
	}

	columns := slicesx.Distinct(slices.Concat(primaryKey, rule.requiredColumns(rule.Key, rule.Payload)))
	key, payload, err := rule.chooseKeyAndPayload(table, columns, primaryKey)
	if err == nil && len(payload) > 0 { // or else the names of the ids are not known
		described := &source.Table{Name: table, Columns: columns, PrimaryKey: primaryKey}
		m.Value = r.buildMessageLayout(described, rule, topic.Name, key, payload).truncatePayload
	}
	return m, nil
}
