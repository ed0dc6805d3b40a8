package documents

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"sync/atomic"

	"github.com/kafkasync/kafkasync/internal/lib/pace"
	"github.com/kafkasync/kafkasync/source"
)

const (
	// rowsPerProbe is how many keys the server reads in order in the time that it searches for one.
	rowsPerProbe = 4
	// minRangeKeys is the number of keys from which a range is worth a statement of its own.
	minRangeKeys = pace.Combined
)

// KeysOnly implements source.Documents. The copy's speed says nothing about that of the query.
func (d *documents[C]) KeysOnly() source.Documents {
	probe := *d
	probe.keysOnly = true
	probe.maxBatch = pace.NewSize(maxKeys)
	probe.cost = &costSamples{}
	probe.plans = nil
	probe.goodKey = new(atomic.Pointer[string])
	return &probe
}

// numberedKey is an integer key, and its index in load.keys.
type numberedKey struct {
	number int64
	index  int
}

// probeRanges finds the rows of integer keys that lie close together, by reading their ranges. A
// target mostly lists its IDs like that, in the order in which they were loaded. It leaves in
// l.keys the keys that it has not found, so it cannot be the reason why a row seems to be gone.
func (l *load[C]) probeRanges(ctx context.Context) error {
	if len(l.keys) < minRangeKeys || len(l.guard) > 0 {
		return nil
	}

	found := make([]bool, len(l.keys))
	for _, keys := range denseRanges(l.keys) {
		err := l.withPrioritizedConn(ctx, true, func(ctx context.Context, k *pooledConn[C]) error {
			return l.probeRange(ctx, k, keys, found)
		})
		if err != nil || l.callbackErr != nil {
			return cmp.Or(l.callbackErr, err)
		}
	}

	var keys []string
	var indexes []int
	for i, key := range l.keys {
		if !found[i] {
			keys = append(keys, key)
			indexes = append(indexes, i)
		}
	}

	each := l.each
	l.keys = keys
	l.each = func(i int, fields []source.Field, rejected error) error { return each(indexes[i], fields, rejected) }
	return nil
}

// denseRanges returns sorted runs of those keys that are integers and lie close together.
func denseRanges(keys []string) (ranges [][]numberedKey) {
	numbered := make([]numberedKey, 0, len(keys))
	for i, key := range keys {
		if number, err := strconv.ParseUint(key, 10, 63); err == nil {
			numbered = append(numbered, numberedKey{int64(number), i})
		}
	}
	slices.SortFunc(numbered, func(a, b numberedKey) int { return cmp.Compare(a.number, b.number) })

	for run := range slices.Chunk(numbered, maxKeys) {
		if len(run) >= minRangeKeys && run[len(run)-1].number-run[0].number < int64(rowsPerProbe*len(run)) {
			ranges = append(ranges, run)
		}
	}
	return ranges
}

// probeRange emits the keys of a range that have a row.
func (l *load[C]) probeRange(ctx context.Context, k *pooledConn[C], keys []numberedKey, found []bool) error {
	statement, err := k.cachedStatement(ctx, l.query)
	if err != nil {
		return err
	}

	filter := statement.MainTableFilter()
	if kinds := statement.KeyKinds(); len(kinds) != 1 || kinds[0] != source.Int && kinds[0] != source.BigInt {
		return nil
	}

	first, last := keys[0].number, keys[len(keys)-1].number
	page := source.Page{
		Table:    l.query.Table,
		Where:    fmt.Sprintf("%s BETWEEN %d AND %d", filter.KeyListSQL, first, last),
		Indexed:  true,
		Children: filter.Children,
		Limit:    int(last-first) + 1,
	}
	if _, err := k.conn.Next(ctx, page, &k.values); err != nil {
		return err
	}

	rows := make([]*source.Change, page.Limit)
	for i := range k.values.Changes {
		row := &k.values.Changes[i]
		if number, err := strconv.ParseInt(string(row.New[0].Bytes), 10, 64); err == nil && number >= first && number <= last {
			rows[number-first] = row
		}
	}

	fields := make([]source.Field, 1)
	for _, key := range keys {
		if row := rows[key.number-first]; row != nil && string(row.New[0].Bytes) == l.keys[key.index] {
			fields[0] = source.Field{Name: row.Table.Columns[0], Value: row.New[0]}
			found[key.index] = true
			l.emitDocument(key.index, fields, nil)
		}
	}
	return nil
}
