package mysql

import (
	"context"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql/rows"
)

// impossiblePrimaryKey returns a primary key that equals no real one, because no column can have
// this name.
func impossiblePrimaryKey() []string { return []string{"\x00"} }

// containsAny reports whether any of columns is in others. Column names are case-insensitive.
func containsAny(columns, others []string) bool {
	return slices.ContainsFunc(columns, func(column string) bool {
		return slices.ContainsFunc(others, func(other string) bool { return strings.EqualFold(column, other) })
	})
}

// keyChangeAltersIDs reports whether a table's messages have different columns than under its
// former primary key, and records the new key for the next comparison. It returns true if the table
// is not visible. A column in named counts as new, even if the former key had a column of that
// name.
func (t *tableCache) keyChangeAltersIDs(ctx context.Context, name string, former, named []string) (bool, error) {
	schema, table := source.SplitName(name)
	info, err := t.catalog.describe(ctx, schema, table)
	if err != nil || info == nil {
		return true, err
	}
	return t.idColumnsDiffer(info, name, former, named), nil
}

// uniqueIndexChangeAltersIDs reports whether a table's message ids have changed, when its key
// columns differ although no statement replaced the primary key. That is possible only if a unique
// index serves as the key. With a real primary key, a column was only renamed.
func (t *tableCache) uniqueIndexChangeAltersIDs(ctx context.Context, name string, former []string) (bool, error) {
	schema, table := source.SplitName(name)
	info, err := t.catalog.describe(ctx, schema, table)
	if err != nil || info == nil || !info.Substitute {
		return false, err
	}
	return t.idColumnsDiffer(info, name, former, nil), nil
}

func (t *tableCache) idColumnsDiffer(info *rows.TableInfo, name string, former, named []string) bool {
	delete(t.published, name)
	if d, err := t.currentDefinition(info, name); err == nil {
		t.published[name] = d.table
	}
	now := info.Definition()
	if containsAny(now.PrimaryKey, named) {
		former = impossiblePrimaryKey()
	}
	is, err := t.selector.Columns(name, now.Columns, now.PrimaryKey)
	if err != nil {
		return false // the table is unpublishable, and is omitted with a gap
	}
	was, err := t.selector.Columns(name, slices.Concat(now.Columns, former), former)
	return err == nil && !slices.Equal(was, is)
}
