package definition

import (
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
)

// Rule is what the config file says of a table's messages.
type Rule struct {
	Carried       []string // the columns whose values the messages and touches need
	QuotesBigints bool
	// OnlyStores is set if the table has no consumers. A store runs a pass after DDL, and gets a
	// backfill only for new keys and for rewritten rows.
	OnlyStores bool
	Notices    source.NoticePolicy
}

// RuleOf returns the rule of a table that has the definition t and the given primary key.
func RuleOf(sel source.Selector, table string, t *Table, primaryKey []string) Rule {
	names := slicesx.Map(t.Columns, func(c Column) string { return c.Name })
	carried, err := sel.WantedColumns(table, names, primaryKey)
	if err != nil {
		carried = nil // the table cannot be published, which its source reports
	}

	return Rule{
		Carried:       carried,
		QuotesBigints: sel.QuotesBigints(),
		OnlyStores:    !sel.HasConsumers(table),
		Notices:       sel.NoticePolicy(table),
	}
}
