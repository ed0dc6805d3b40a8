package sourcetest

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/source"
)

var _ source.Readable = (*Memory)(nil)

// Read implements source.Readable. It computes the rows of a table by replaying the log.
func (m *Memory) Read(context.Context) (source.Reader, error) { return memoryReader{m}, nil }

type memoryReader struct{ m *Memory }

func (memoryReader) AwaitOpenTransactions(context.Context) error { return nil }
func (memoryReader) Close() error                                { return nil }

func (memoryReader) PlanTables(context.Context, []string) {}

// WhereUpToCurrentLastRow limits no scan, because a database in memory evaluates no condition.
func (memoryReader) WhereUpToCurrentLastRow(context.Context, string) (where, shape string, err error) {
	return "", "", nil
}

func (r memoryReader) Next(_ context.Context, page source.Page, b *source.Batch) (source.Progress, error) {
	b.Reset()
	progress := source.Progress{Last: page.After, Shape: "memory"}
	if page.Where != "" {
		return progress, fmt.Errorf("reading %s: a database in memory evaluates no condition", page.Table)
	}

	rows := r.m.currentRows(page.Table)
	progress.Total = int64(len(rows))
	for _, key := range slices.Sorted(maps.Keys(rows)) {
		if key > page.After && progress.Read < page.Limit {
			row := rows[key]
			row.op = kafkasync.Refreshed
			row.old = nil
			b.Changes = append(b.Changes, row.toBackfillRow(b))
			progress.Read++
			progress.Last = key
		}
	}
	return progress, nil
}

func (r memoryReader) BuildRowWithZeroKey(_ context.Context, table string, b *source.Batch) error {
	b.Reset()
	name := strings.TrimPrefix(table, r.m.prefix)

	r.m.mu.Lock()
	defer r.m.mu.Unlock()
	row := change{
		table: r.m.tables[name],
		op:    kafkasync.Refreshed,
		key:   make([]int64, len(r.m.tables[name].PrimaryKey)),
	}
	b.Changes = append(b.Changes, row.toBackfillRow(b))
	return nil
}

// toBackfillRow converts a change to a row as a table scan returns it: stamped with the current
// time, and without a log position.
func (c *change) toBackfillRow(b *source.Batch) source.Change {
	row := c.toSourceChange(b, &transaction{committed: time.Now()}, 0)
	row.Place = ""
	return row
}

// currentRows returns the last change of each row of a table. The map key is the zero-padded
// primary key, so it sorts in key order.
func (m *Memory) currentRows(table string) map[string]change {
	m.mu.Lock()
	defer m.mu.Unlock()

	rows := map[string]change{}
	for _, t := range m.log {
		for _, c := range t.rows {
			if c.table.Name != table {
				continue
			}

			if c.op == kafkasync.Truncated {
				clear(rows)
			}
			delete(rows, fmt.Sprintf("%020d", c.old))
			if c.key != nil {
				rows[fmt.Sprintf("%020d", c.key)] = c
			}
		}
	}
	return rows
}
