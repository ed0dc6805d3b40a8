package route

import (
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
)

// IdentifyingColumns implements source.MessageRules.
func (r *Router) IdentifyingColumns(table string, primaryKey []string) []string {
	key := r.Key(table, primaryKey)

	rule := r.findRule(table)
	if rule == nil || rule.Unpublished || len(rule.Payload) > 0 {
		return key
	}
	return slicesx.Distinct(slices.Concat(key, primaryKey))
}

// QuotesBigints implements source.MessageRules.
func (r *Router) QuotesBigints() bool { return r.enc.BigintAsString }

// HasConsumers implements source.MessageRules.
func (r *Router) HasConsumers(table string) bool {
	rule := r.findRule(table)
	return rule != nil && rule != r.ruleForStoreOnlyTable(table)
}

// SendsTruncates implements source.MessageRules.
func (r *Router) SendsTruncates(table string) bool {
	rule := r.findRule(table)
	return rule != nil && rule.Truncate == SendTruncate
}

// NoticePolicy implements source.MessageRules.
func (r *Router) NoticePolicy(table string) source.NoticePolicy {
	if !r.HasConsumers(table) { // a redstream store may still need the repair
		return source.RepairRoutinely
	}
	return r.findRule(table).Notices
}

// HasTombstones reports whether a table's deletes are followed by tombstones, so that its topic is
// compacted.
func (r *Router) HasTombstones(table string) bool {
	rule := r.findRule(table)
	return rule != nil && rule.Tombstones
}

// DelayOfConsumers returns the delay of a table's messages, or 0 if only stores read them.
func (r *Router) DelayOfConsumers(table string) time.Duration {
	if !r.HasConsumers(table) {
		return 0
	}
	return r.findRule(table).Delay
}

// KeepsLastPayload reports whether a table's topic is compacted, and its rule lists a payload.
func (r *Router) KeepsLastPayload(table string) bool {
	rule := r.findRule(table)
	return rule != nil && rule.Tombstones && len(rule.Payload) > 0
}
