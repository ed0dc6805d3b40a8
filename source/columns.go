package source

import (
	"fmt"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync"
)

// Definition holds a table's columns, and its primary key in key order.
type Definition struct{ Columns, PrimaryKey []string }

// ChooseColumnsToDecode returns the columns to decode for a table, and the primary key of its rows.
// logged is the table's definition in the WAL or binlog, which may predate the definition that the
// rules were written for. If the rules do not fit logged, ChooseColumnsToDecode calls current,
// which returns the current definition, or the last one of a dropped table.
//
// A column that was added or renamed later is included in wanted, and is Absent in all rows. Rows
// that were written after a migration dropped the old primary key, and before it added the new one,
// get the new key.
func ChooseColumnsToDecode(s Selector, table string, logged Definition, current func() (Definition, error)) (wanted, primaryKey []string, err error) {
	wanted, err = s.WantedColumns(table, logged.Columns, logged.PrimaryKey)
	if err == nil {
		return wanted, logged.PrimaryKey, nil
	}
	now, inspectErr := current()
	if inspectErr != nil {
		return nil, nil, fmt.Errorf("inspecting the columns of %s: %w", table, inspectErr)
	}
	if len(logged.PrimaryKey) == 0 && len(withoutNames(now.PrimaryKey, logged.Columns)) == 0 {
		logged.PrimaryKey = now.PrimaryKey
	}
	added := withoutNames(now.Columns, logged.Columns)
	wanted, unfit := s.WantedColumns(table, slices.Concat(logged.Columns, added), logged.PrimaryKey)
	if unfit != nil {
		// If the rule does not fit the current table either, return that error, because the user
		// has to correct the rule for the current table.
		if _, unfit = s.WantedColumns(table, now.Columns, now.PrimaryKey); unfit != nil && len(now.Columns) > 0 {
			err = unfit
		}
		return nil, nil, err
	}
	for _, name := range slices.Concat(s.Key(table, logged.PrimaryKey), now.PrimaryKey) {
		if slices.Contains(added, name) && slices.Contains(wanted, name) {
			return nil, nil, keyColumnAddedLaterFault(table, name, logged, now)
		}
	}
	return wanted, logged.PrimaryKey, nil
}

// keyColumnAddedLaterFault returns the Fault for rows that were written before a key column was
// added.
func keyColumnAddedLaterFault(table, column string, logged, now Definition) *kafkasync.Fault {
	fix := "remove key: and payload: from the rule for " + table + " until the pipeline has published these older changes; " +
		"their messages will identify each row by the table's previous primary key: " + strings.Join(logged.PrimaryKey, ", ")
	if len(logged.PrimaryKey) == 0 {
		common := withoutNames(logged.Columns, withoutNames(logged.Columns, now.Columns))
		fix = "until the pipeline has published these older changes, set key: and payload: in the rule for " + table +
			" to columns that exist in both the old and the current table definition: " + strings.Join(common, ", ")
	}
	return &kafkasync.Fault{
		Class: kafkasync.Stop, What: fmt.Sprintf("the WAL or binlog contains changes to %s that were written before the key column %q existed",
			table, column),
		Risk: "the changes that were written before the key column was added", Fix: fix,
	}
}

// withoutNames returns the names that are not in others.
func withoutNames(names, others []string) []string {
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool { return slices.Contains(others, name) })
}
