package source

import (
	"fmt"
	"slices"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/quote"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// Definition holds a table's columns, and its primary key in key order.
type Definition struct {
	Columns, PrimaryKey []string
	// IdentityIndex holds the columns of a Postgres table's replica identity index, in index order.
	IdentityIndex []string
}

// DefaultKey returns the columns that the rules take for a table's primary key. Without a primary
// key, these are the columns of the replica identity index, unless the rule needs none. A rule with
// its own key has that key as its payload and as the id of documents, whatever the index is.
func DefaultKey(rules MessageRules, table string, primaryKey, identityIndex []string) []string {
	if len(primaryKey) > 0 || len(identityIndex) == 0 || !NeedsDefaultKey(rules, table) {
		return primaryKey
	}
	return identityIndex
}

// NeedsDefaultKey reports whether a table has messages, and a rule that names no key for them.
func NeedsDefaultKey(rules MessageRules, table string) bool {
	return len(rules.Key(table, nil)) == 0 && !rules.IsUnpublishedTable(table)
}

// LacksOnlyKey reports whether a table's rule fails without a default key, and works with this one.
func LacksOnlyKey(rules TableRules, table string, columns, key []string) bool {
	_, without := rules.WantedColumns(table, columns, nil)
	_, with := rules.WantedColumns(table, columns, key)
	return without != nil && with == nil
}

// ChooseColumnsToDecode returns the columns to decode for a table, and the primary key of its rows.
// It applies the config file's table rules to logDefinition, which is the table as the WAL or
// binlog describes it.
//
// logDefinition may be older than the config file, and so lack a configured column. If the rules do
// not fit logDefinition, currentDefinition is called. That callback returns the table's current
// definition, or its last definition if the table was dropped. A configured column that exists only
// in the current definition is included in the result, and its value is Absent in all rows.
//
// A migration may drop the primary key and then add a new one. Rows written between these two steps
// get the new key.
func ChooseColumnsToDecode(s Selector, table string, logDefinition Definition, currentDefinition func() (Definition, error)) (wanted, primaryKey []string, err error) {
	wanted, err = s.WantedColumns(table, logDefinition.Columns, logDefinition.PrimaryKey)
	if err == nil {
		return wanted, logDefinition.PrimaryKey, nil
	}

	now, inspectErr := currentDefinition()
	if inspectErr != nil {
		return nil, nil, fmt.Errorf("inspecting the columns of %s: %w", table, inspectErr)
	}
	if len(logDefinition.PrimaryKey) == 0 && slicesx.ContainsAll(logDefinition.Columns, now.PrimaryKey) {
		logDefinition.PrimaryKey = now.PrimaryKey
	}

	added := slicesx.Without(now.Columns, logDefinition.Columns...)
	wanted, unfit := s.WantedColumns(table, slices.Concat(logDefinition.Columns, added), logDefinition.PrimaryKey)
	if unfit != nil {
		// If the rule does not fit the current table either, report that error instead. The user
		// has to make the rule fit the current table.
		if _, unfit = s.WantedColumns(table, now.Columns, now.PrimaryKey); unfit != nil && len(now.Columns) > 0 {
			err = unfit
		}
		return nil, nil, err
	}

	for _, name := range slices.Concat(s.Key(table, logDefinition.PrimaryKey), now.PrimaryKey) {
		if slices.Contains(added, name) && slices.Contains(wanted, name) {
			return nil, nil, rowsPredateKeyColumnFault(table, name, logDefinition, now)
		}
	}

	return wanted, logDefinition.PrimaryKey, nil
}

// rowsPredateKeyColumnFault returns the Fault for rows written before a key column was added.
func rowsPredateKeyColumnFault(table, column string, logged, now Definition) *kafkasync.Fault {
	fix := "remove key: and payload: from the rule for " + quote.Name(table) + " until the pipeline has published these older changes; " +
		"their messages will identify each row by the table's previous primary key: " + quote.Names(logged.PrimaryKey)
	if len(logged.PrimaryKey) == 0 {
		common := slicesx.Filter(logged.Columns, func(name string) bool { return slices.Contains(now.Columns, name) })
		fix = "until the pipeline has published these older changes, set key: and payload: in the rule for " + quote.Name(table) +
			" to columns that exist in both the old and the current table definition: " + quote.Names(common)
	}

	return &kafkasync.Fault{
		Class: kafkasync.Stop, What: fmt.Sprintf("the WAL or binlog contains changes to %s that were written before the key column %q existed",
			table, column),
		Risk: "the changes that were written before the key column was added", Fix: fix,
	}
}
