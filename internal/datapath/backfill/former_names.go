package backfill

import (
	"context"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
)

// FormerNames knows the names under which renamed tables are still published. *naming.Keeper
// implements it.
type FormerNames interface {
	// CurrentName returns the table that is published under a name. Mostly that is the name itself.
	CurrentName(name string) string
}

// renamingReader reads the rows of a former name from the table that had that name.
type renamingReader struct {
	source.Reader

	names FormerNames
}

// withFormerNames returns a reader that also accepts former names. names may be nil.
func withFormerNames(reader source.Reader, names FormerNames) source.Reader {
	if names == nil {
		return reader
	}

	renaming := renamingReader{reader, names}
	if recent, ok := reader.(source.RecentReader); ok {
		return renamingRecentReader{renaming, recent}
	}
	return renaming
}

func (r renamingReader) Next(ctx context.Context, page source.Page, b *source.Batch) (source.Progress, error) {
	table := r.names.CurrentName(page.Table)
	defer labelRows(b, page.Table, table)

	page.Table = table
	return r.Reader.Next(ctx, page, b)
}

func (r renamingReader) BuildRowWithZeroKey(ctx context.Context, name string, b *source.Batch) error {
	table := r.names.CurrentName(name)
	defer labelRows(b, name, table)
	return r.Reader.BuildRowWithZeroKey(ctx, table, b)
}

func (r renamingReader) WhereUpToCurrentLastRow(ctx context.Context, name string) (where, shape string, err error) {
	return r.Reader.WhereUpToCurrentLastRow(ctx, r.names.CurrentName(name))
}

func (r renamingReader) PlanTables(ctx context.Context, names []string) {
	r.Reader.PlanTables(ctx, slicesx.Distinct(slicesx.Map(names, r.names.CurrentName)))
}

type renamingRecentReader struct {
	renamingReader

	recent source.RecentReader
}

func (r renamingRecentReader) NextRecent(ctx context.Context, page source.RecentPage, b *source.Batch) (source.Progress, error) {
	table := r.names.CurrentName(page.Table)
	defer labelRows(b, page.Table, table)

	page.Table = table
	return r.recent.NextRecent(ctx, page, b)
}

// labelRows gives the rows of a table the name under which they were requested.
func labelRows(b *source.Batch, name, table string) {
	if name == table || len(b.Changes) == 0 {
		return
	}

	former := b.Changes[0].Table.Under(name)
	for i := range b.Changes {
		b.Changes[i].Table = former
	}
}
