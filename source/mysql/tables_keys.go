package mysql

import (
	"context"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/source/mysql/rows"
)

// sentinelForUnknownPrimaryKey returns a primary key that equals no real one, because no column can
// have this name.
func sentinelForUnknownPrimaryKey() []string { return []string{"\x00"} }

// containsAny reports whether any of columns is in others. Column names are case-insensitive.
func containsAny(columns, others []string) bool {
	return slices.ContainsFunc(columns, func(column string) bool {
		return slices.ContainsFunc(others, func(other string) bool { return strings.EqualFold(column, other) })
	})
}

// adoptPrimaryKey records a table's key after its primary key was replaced, and reports whether the
// table's Kafka messages now contain different columns. It returns true if the table is missing
// from the catalog.
//
// reusedNames lists the column names that now refer to a different column, as after dropping a
// column and adding one of the same name. A key with such a column counts as a new key.
func (t *tableCache) adoptPrimaryKey(ctx context.Context, name string, formerKey, reusedNames []string) (bool, error) {
	info, err := t.catalog.Describe(ctx, name)
	if err != nil || info == nil {
		return true, err
	}
	return t.adoptKey(info, name, formerKey, reusedNames), nil
}

// adoptUniqueKey is adoptPrimaryKey for when the names of the key columns change, but no statement
// replaced the primary key. If the table has a primary key, a column was merely renamed, and the
// result is false. If the table has none, a different unique index may now serve as the key.
func (t *tableCache) adoptUniqueKey(ctx context.Context, name string, formerKey []string) (bool, error) {
	info, err := t.catalog.Describe(ctx, name)
	if err != nil || info == nil || !info.Substitute {
		return false, err
	}
	return t.adoptKey(info, name, formerKey, nil), nil
}

func (t *tableCache) adoptKey(info *rows.TableInfo, name string, formerKey, reusedNames []string) bool {
	delete(t.published, name)
	if d, err := t.buildDefinitionFromCatalog(info, name); err == nil {
		t.published[name] = d.table
	}

	now := info.Definition()
	if containsAny(now.PrimaryKey, reusedNames) {
		formerKey = sentinelForUnknownPrimaryKey()
	}

	is, err := t.selector.WantedColumns(name, now.Columns, now.PrimaryKey)
	if err != nil {
		return false // the table is unpublishable, so it is skipped and gets a gap anyway
	}

	was, err := t.selector.WantedColumns(name, slices.Concat(now.Columns, formerKey), formerKey)
	return err == nil && !slices.Equal(was, is)
}
