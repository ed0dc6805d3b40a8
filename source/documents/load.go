package documents

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/pace"
	"github.com/kafkasync/kafkasync/source"
)

const (
	// maxKeys is the maximum number of keys per statement.
	maxKeys = 1000
	// statementLifetime is how long a prepared statement is reused. Renewing it picks up
	// changes to the table's key, and replaces the plan: a plan that was made for an empty table
	// scans all rows.
	statementLifetime = 10 * time.Second
)

// Key holds the values of the columns of a key.
type Key = []source.Value

// Statement loads the documents of one query over one connection.
type Statement interface {
	// KeyKinds returns the kinds of the key columns.
	KeyKinds() []source.Kind
	// Columns returns the query's result columns, in the same order as a document's fields.
	Columns() []source.ResultColumn
	// MainTableFilter returns the filter that drops a result row if its key is not in
	// source.Query.Table, the table that has one row per document.
	MainTableFilter() MainTableFilter
	// Run runs the query for the given keys. For each result row, it calls the callback with the
	// index of the row's key in keys. The keys must match exactly (see ValuesHaveSameText). Run
	// returns a RowError for any failure but those of the connection, a lock or a privilege. For
	// guard, see source.Guard. It obeys source.RowLimitOf.
	Run(ctx context.Context, keys []Key, guard []source.Commit, found func(n int, fields []source.Field)) error
	// Renew replaces the plan, with far fewer round trips than Conn.Prepare. It returns ErrOutdated
	// if the table's key or the query's columns may have changed.
	Renew(ctx context.Context) error
	// Lend returns a statement for another query of the same source.Query.Shape, without a round
	// trip or state on the server. That statement fails if its columns turn out to differ, and the
	// load is retried on a new connection. ErrOutdated means that q needs a statement of its own.
	Lend(q source.Query) (Statement, error)
}

// ErrOutdated means that a statement must be prepared again.
var ErrOutdated = errors.New("the schema has changed")

// MainTableFilter restricts a query's result to the keys that exist in its main table,
// source.Query.Table. A UNION, for example, can return other keys. Such keys must not become
// documents, because reindexing and the comparisons with the database (reconciliation and
// verification) visit only the keys of the main table.
type MainTableFilter struct {
	Children bool // the rows of tables that inherit from the main table count too
	// KeysSQL selects the key columns of the main table, to check which keys exist.
	KeysSQL string
	// KeyListSQL is the select list of KeysSQL.
	KeyListSQL string
	// Needed is false if the user's query can return only keys of the main table.
	Needed bool
}

// ValuesHaveSameText reports whether a row's value has exactly the same text as a key's value. The
// database's own comparison is not enough, because it may return bob for the key Bob.
func ValuesHaveSameText(a, b source.Value) bool {
	return a.Kind != source.Null && bytes.Equal(a.Bytes, b.Bytes)
}

var errMultipleRows = errors.New("the query returns several rows for this key: " +
	"combine the rows of a one-to-many join with an aggregate, such as json_agg or JSON_ARRAYAGG")

type prepared struct {
	Statement

	query      source.Query
	preparedAt time.Time
}

// documents implements source.Documents.
type documents[C Conn] struct {
	*Loader[C]

	query    source.Query
	maxBatch *pace.Size // keys per statement; less than maxKeys after a timeout
	cost     *costSamples
	plans    *planChoice     // nil: always the ordinary plan
	guard    []source.Commit // see Guarded
	keysOnly bool
	goodKey  *atomic.Pointer[string] // has lately had a document: see blame
	// checkCaughtUp fails unless a connection's read replica has caught up with the primary. It is
	// nil on the primary.
	checkCaughtUp connUse[C]
}

// NewDocumentReader implements source.Loader. It does not connect.
func (l *Loader[C]) NewDocumentReader(q source.Query) source.Documents {
	d := &documents[C]{Loader: l, query: q, maxBatch: pace.NewSize(maxKeys), cost: &costSamples{}, plans: &planChoice{}}
	d.goodKey = new(atomic.Pointer[string])
	if l.replica != nil {
		return replicated[C]{d}
	}
	return d
}

// ResultColumns implements source.Loader.
func (l *Loader[C]) ResultColumns(ctx context.Context, q source.Query) (columns []source.ResultColumn, err error) {
	err = l.withPooledConn(ctx, func(ctx context.Context, k *pooledConn[C]) error {
		statement, err := k.freshStatement(ctx, q)
		if err == nil {
			columns = statement.Columns()
		}
		return err
	})
	return columns, err
}

// Keys implements source.Documents.
func (d *documents[C]) Keys(ctx context.Context, after string, maxBatch int) (keys []string, next string, err error) {
	// The keys are formatted after the use of the connection, which counts as database time.
	rows, ok := d.pages.Get().(*source.Batch)
	if !ok {
		rows = &source.Batch{}
	}
	defer d.pages.Put(rows)

	var progress source.Progress
	err = d.withPooledConn(ctx, func(ctx context.Context, k *pooledConn[C]) error {
		statement, err := k.cachedStatement(ctx, d.query)
		if err != nil {
			return err
		}

		page := source.Page{Table: d.query.Table, Children: statement.MainTableFilter().Children, After: after, Limit: maxBatch}
		progress, err = k.conn.Next(ctx, page, rows)
		return err
	})
	if err != nil {
		return nil, "", err
	}

	var key []byte
	for i := range rows.Changes {
		// Skip a row whose key cannot be formatted. Such a row is never published to Kafka, and has
		// no document.
		if key, err = d.db.Selector.AppendKey(key[:0], rows.Changes[i].New); err == nil {
			keys = append(keys, string(key))
		}
	}

	if progress.More || progress.Read >= maxBatch {
		next = progress.Last
	}
	return keys, next, nil
}

// load holds the state of one call to Load.
type load[C Conn] struct {
	*documents[C]

	keys        []string
	each        func(int, []source.Field, error) error
	callbackErr error // the first error that each returned
	slow        int   // consecutive keys that timed out individually
	retrying    bool  // a statement has failed
	began       time.Time
	lastFound   *string // in keys: the last one that has had a document
}

// Load implements source.Documents.
func (d *documents[C]) Load(ctx context.Context, keys []string, each func(i int, fields []source.Field, rejected error) error) error {
	if len(keys) == 0 {
		return d.withPooledConn(ctx, func(ctx context.Context, k *pooledConn[C]) error {
			_, err := k.freshStatement(ctx, d.query)
			return err
		})
	}

	l := &load[C]{documents: d, keys: keys, each: each, began: time.Now()}
	if d.keysOnly {
		if err := l.probeRanges(ctx); err != nil {
			return err
		}
	}

	for from := 0; from < len(l.keys); {
		to := min(from+d.maxBatch.Get(), len(l.keys))
		began := time.Now()
		if err := l.loadKeysOrBisect(ctx, from, to); err != nil {
			return err
		}

		if time.Since(began) < Timeout/4 {
			d.maxBatch.Grow(to - from)
		}
		from = to
	}

	return nil
}

// runStatement loads the documents of l.keys[from:to], without retrying.
func (l *load[C]) runStatement(ctx context.Context, k *pooledConn[C], from, to int) error {
	statement, err := k.cachedStatement(ctx, l.query)
	if err != nil {
		return err
	}

	keys, indexes := l.parseKeys(k, statement, from, to)
	if len(keys) == 0 && len(l.guard) > 0 {
		return source.ErrNotVisible // no statement would check the commits
	}

	switch filter := statement.MainTableFilter(); {
	case len(keys) == 0:
	case l.keysOnly:
		statement, err = k.cachedStatement(ctx, keysQuery(l.query, filter.KeysSQL))
	case filter.Needed:
		keys, indexes, err = k.dropKeysWithoutRow(ctx, keysQuery(l.query, filter.KeysSQL), keys, indexes, l.guard)
	}
	if err != nil || len(keys) == 0 {
		return err
	}

	plan, err := l.chosenPlan(ctx, statement)
	if err != nil {
		return err
	}

	seen := make([]bool, len(keys))
	err = plan.Run(ctx, keys, l.guard, func(n int, fields []source.Field) {
		if seen[n] {
			l.emitDocument(indexes[n], nil, errMultipleRows)
			return
		}
		seen[n] = true
		l.lastFound = &l.keys[indexes[n]]
		l.emitDocument(indexes[n], fields, nil)
	})

	if failed, ok := errors.AsType[*RowError](err); ok && failed.Slow && plan != statement {
		l.plans.dropIndexPlan()
	}
	return err
}

// parseKeys returns the values of l.keys[from:to], and their indexes in l.keys.
func (l *load[C]) parseKeys(k *pooledConn[C], statement Statement, from, to int) (keys []Key, indexes []int) {
	k.values.Reset()
	kinds := statement.KeyKinds()
	keys = make([]Key, 0, to-from)
	indexes = make([]int, 0, to-from)

	for i := from; i < to; i++ {
		key, err := l.db.Selector.ParseKey(&k.values, l.keys[i], kinds)
		if err != nil {
			// A key that cannot be parsed matches no row: another program wrote the document, or
			// the table's key has changed.
			continue
		}
		keys = append(keys, key)
		indexes = append(indexes, i)
	}

	return keys, indexes
}

// dropKeysWithoutRow removes the keys for which q returns no row, and the corresponding elements of
// keyIndexes.
//
// The documents are loaded by a separate query, which may see a different snapshot. That is safe:
// if a row is inserted or deleted in between, its change message causes the document to be loaded
// again.
func (c *pooledConn[C]) dropKeysWithoutRow(ctx context.Context, q source.Query, keys []Key, keyIndexes []int, guard []source.Commit) ([]Key, []int, error) {
	statement, err := c.cachedStatement(ctx, q)
	if err != nil {
		return nil, nil, err
	}

	exists := make([]bool, len(keys))
	err = statement.Run(ctx, keys, guard, func(n int, _ []source.Field) { exists[n] = true })

	kept := 0
	for n := range keys {
		if exists[n] {
			keys[kept] = keys[n]
			keyIndexes[kept] = keyIndexes[n]
			kept++
		}
	}

	return keys[:kept], keyIndexes[:kept], err
}

// emitDocument passes a document to the callback l.each. After the callback has failed, the
// remaining rows are read and discarded, which keeps the connection usable.
func (l *load[C]) emitDocument(i int, fields []source.Field, rejected error) {
	if l.callbackErr == nil {
		l.callbackErr = l.each(i, fields, rejected)
	}
}

// freshStatement prepares a query again. A cached statement notices a schema change only when it
// runs.
func (c *pooledConn[C]) freshStatement(ctx context.Context, q source.Query) (Statement, error) {
	delete(c.statements, cacheKey(q))
	return c.cachedStatement(ctx, q)
}

func (c *pooledConn[C]) cachedStatement(ctx context.Context, q source.Query) (Statement, error) {
	known, ok := c.statements[cacheKey(q)]
	fresh := ok && time.Since(known.preparedAt) < statementLifetime

	if fresh && known.query == q {
		return known.Statement, nil
	}
	if fresh {
		if lent, err := known.Lend(q); !errors.Is(err, ErrOutdated) {
			return lent, err
		}
	}

	delete(c.statements, cacheKey(q))

	statement := known.Statement
	err := ErrOutdated
	if ok && known.query == q {
		err = statement.Renew(ctx)
	}
	if errors.Is(err, ErrOutdated) {
		statement, err = c.conn.Prepare(ctx, q)
	}
	if err == nil {
		c.statements[cacheKey(q)] = prepared{statement, q, time.Now()}
	}
	return statement, err
}

// KeyColumnIndexes returns the indexes of the key columns among a query's result columns. It fails
// if a key column is missing. It also fails if two result columns have the same name, because a
// document's field names must be unique.
func KeyColumnIndexes(q source.Query, columns, key []string) ([]int, error) {
	for i, name := range columns {
		if slices.Contains(columns[:i], name) {
			return nil, InvalidQueryFault(q, -1, fmt.Errorf("the query returns two columns named %q: rename one of them with AS", name))
		}
	}

	indexes := make([]int, len(key))
	for i, name := range key {
		indexes[i] = slices.Index(columns, name)
		if indexes[i] < 0 {
			return nil, InvalidQueryFault(q, -1, fmt.Errorf("the query does not return the key column %q: add the column to the select list, under this name",
				name))
		}
	}

	return indexes, nil
}

// KeyTypeChangedFault returns the Fault for a query that returns a key column with a different type
// than the table. The column's values would not match any key.
func KeyTypeChangedFault(q source.Query, column string) error {
	return InvalidQueryFault(q, -1, fmt.Errorf("the query returns the key column %q with a different type than in the table: "+
		"select the key column unchanged, and give the converted value another name", column))
}

// TableLockedFault returns the Fault for a statement that timed out waiting for a lock.
func TableLockedFault(q source.Query) error {
	return &kafkasync.Fault{
		Class: kafkasync.Wait, What: fmt.Sprintf("the query for %s reads a table that is locked "+
			"by maintenance or a schema change", q.Table), Err: source.ErrLocked,
		Fix: "no action is needed: the query is retried shortly",
	}
}
