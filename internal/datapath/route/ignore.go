package route

import (
	"slices"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// HasDelay implements source.MessageRules.
func (r *Router) HasDelay(table string) bool {
	rules := r.rulesOf(table)
	return len(rules) > 0 && slicesx.All(rules, func(rule *rule) bool { return rule.Delay > 0 })
}

// IgnoredColumns implements source.TableRules. It returns the columns in the `ignore` setting
// of the table's rule. It omits the columns that messages depend on: those in the key or the
// payload, the tracked ones, and those that decide which rows of other tables a change
// republishes.
func (r *Router) IgnoredColumns(table string, primaryKey []string) []string {
	rule := r.findRule(table)
	if rule == nil || len(rule.Ignore) == 0 {
		return nil
	}

	needed := slices.Concat(r.Key(table, primaryKey), primaryKey, sourcesOf(rule.Payload), r.TrackedColumns(table))
	for i := range rule.Touches {
		needed = slices.Concat(needed, rule.Touches[i].joinColumnsOfChangedRow(), rule.Touches[i].Changed)
	}

	ignored := slicesx.Without(rule.Ignore, needed...)
	for _, family := range r.ancestorsOf(table) {
		ofAncestor := r.IgnoredColumns(family.Parent, family.PrimaryKey)
		ignored = slicesx.Filter(ignored, func(column string) bool { return slices.Contains(ofAncestor, column) })
	}
	for _, former := range r.currentNames().formerOf[table] {
		ofFormer := r.IgnoredColumns(former, primaryKey)
		ignored = slicesx.Filter(ignored, func(column string) bool { return slices.Contains(ofFormer, column) })
	}
	return ignored
}
