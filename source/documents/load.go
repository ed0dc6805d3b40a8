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
	"github.com/kafkasync/kafkasync/source"
)

const (
	// maxKeys is how many keys one statement gets at most.
	maxKeys = 1000
	// statementLifetime is how long a statement is used. Then the key of its table is looked up again, and it gets a new plan: the one for
	// an empty table reads all rows.
	statementLifetime = 10 * time.Second
	// maxSlow is how many keys in a row may each be too slow before the query is blamed, and no more of the server's time is spent on it.
	maxSlow = 5
)

// Key holds the values of the columns of a key.
type Key = []source.Value

// Statement loads the documents of one query over one connection.
type Statement interface {
	// Kinds returns those of the columns of the key.
	Kinds() []source.Kind
	// Columns returns the columns of the query, in the order of the fields.
	Columns() []source.ResultColumn
	// Scope says which keys can have a document.
	Scope() Scope
	// Run calls found for each row, with the index of the key that is printed exactly like the row's. It returns a RowError if
	// other keys might succeed, and the connection is still usable.
	Run(ctx context.Context, keys []Key, found func(n int, fields []source.Field)) error
}

// Scope ties a query to its table: only a row of the table has a document. Fills, passes and
// verifications list the table's keys, so they would never see any other document.
type Scope struct {
	Children bool // see source.Page
	// KeysSQL is a query for the key columns of the table. It is "" if the key of each row of the
	// query is known to come from the table.
	KeysSQL string
}

// RowError is the failure of a statement that one of its rows may have caused.
type RowError struct {
	Slow bool // the server has ended it after Timeout
	Err  error
}

func (e *RowError) Error() string {
	if e.Slow {
		return fmt.Sprintf("the query takes more than %s for this row", Timeout)
	}
	return "the query fails for this row: " + e.Err.Error()
}

// Unwrap returns the cause.
func (e *RowError) Unwrap() error { return e.Err }

// Same reports whether a value of a row is printed like that of a key. The database also finds bob when it is asked for Bob.
func Same(a, b source.Value) bool { return a.Kind != source.Null && bytes.Equal(a.Bytes, b.Bytes) }

var errSeveral = errors.New("the query returns several rows for this key: " +
	"combine the rows of a one-to-many join with an aggregate, such as json_agg or JSON_ARRAYAGG")

type prepared struct {
	Statement

	made time.Time
}

// documents implements source.Documents.
type documents[C Conn] struct {
	*Loader[C]

	query    source.Query
	maxBatch atomic.Int64 // keys for one statement; fewer than maxKeys after a timeout
}

// Documents implements source.Loader.
func (l *Loader[C]) Documents(q source.Query) source.Documents {
	d := &documents[C]{Loader: l, query: q}
	d.maxBatch.Store(maxKeys)
	return d
}

// Columns implements source.Loader.
func (l *Loader[C]) Columns(ctx context.Context, q source.Query) (columns []source.ResultColumn, err error) {
	err = l.use(ctx, func(ctx context.Context, k *link[C]) error {
		delete(k.statements, q) // a statement notices a migration only when it runs
		statement, err := k.statement(ctx, q)
		if err == nil {
			columns = statement.Columns()
		}
		return err
	})
	return columns, err
}

func (d *documents[C]) spelling() (source.Spelling, error) {
	if s, ok := d.db.Selector.(source.Spelling); ok {
		return s, nil
	}
	return nil, fmt.Errorf("loading documents: internal error: the table selector (type %T) cannot format keys", d.db.Selector)
}

// Keys implements source.Documents.
func (d *documents[C]) Keys(ctx context.Context, after string, maxBatch int) (keys []string, next string, err error) {
	spelling, err := d.spelling()
	if err != nil {
		return nil, "", err
	}
	err = d.use(ctx, func(ctx context.Context, k *link[C]) error {
		statement, err := k.statement(ctx, d.query)
		if err != nil {
			return err
		}
		page := source.Page{Table: d.query.Table, Children: statement.Scope().Children, After: after, Limit: maxBatch}
		progress, err := k.conn.Next(ctx, page, &k.values)
		if err != nil {
			return err
		}
		if progress.More || progress.Read >= maxBatch {
			next = progress.Last
		}
		var key []byte
		for _, row := range k.values.Changes {
			if key, err = spelling.AppendKey(key[:0], row.New); err == nil { // else the row has no message, and so no document
				keys = append(keys, string(key))
			}
		}
		return nil
	})
	return keys, next, err
}

// load is one call of Load.
type load[C Conn] struct {
	*documents[C]

	spelling source.Spelling
	keys     []string
	each     func(int, []source.Field, error) error
	ended    error // what each has returned
	slow     int   // how many keys in a row were too slow alone
}

// Load implements source.Documents.
func (d *documents[C]) Load(ctx context.Context, keys []string, each func(i int, fields []source.Field, refused error) error) error {
	spelling, err := d.spelling()
	if err != nil {
		return err
	}
	if len(keys) == 0 {
		return d.use(ctx, func(ctx context.Context, k *link[C]) error {
			delete(k.statements, d.query)
			_, err := k.statement(ctx, d.query)
			return err
		})
	}
	l := &load[C]{documents: d, spelling: spelling, keys: keys, each: each}
	for from := 0; from < len(keys) && err == nil; {
		maxBatch, began := d.maxBatch.Load(), time.Now()
		to := min(from+int(maxBatch), len(keys))
		if err = l.part(ctx, from, to); err == nil && to-from == int(maxBatch) && time.Since(began) < Timeout/4 {
			d.maxBatch.CompareAndSwap(maxBatch, min(2*maxBatch, maxKeys))
		}
		from = to
	}
	return err
}

// part loads the keys from one index to another. If that fails because of a row, it loads each half of them, down to a single key.
func (l *load[C]) part(ctx context.Context, from, to int) error {
	var failed *RowError
	err := l.useFor(ctx, to-from, func(ctx context.Context, k *link[C]) error {
		err := l.attempt(ctx, k, from, to)
		if !errors.As(err, &failed) {
			return err
		}
		if failed.Slow {
			delete(k.statements, l.query) // a new plan may be faster
		}
		return nil
	})
	switch half := (to - from) / 2; {
	case l.ended != nil:
		return l.ended
	case err != nil:
		return err
	case failed == nil:
		l.slow = 0
		return nil
	case half > 0:
		if failed.Slow {
			l.maxBatch.Store(int64(half))
		}
		if err := l.part(ctx, from, from+half); err != nil {
			return err
		}
		return l.part(ctx, from+half, to)
	case failed.Slow:
		if l.slow++; l.slow >= maxSlow {
			return &kafkasync.Fault{
				Class: kafkasync.Wait, What: fmt.Sprintf("the query took more than %s per row for %d rows of %s", Timeout, l.slow, l.query.Table),
				Fix: "run kafkasync check, which lists the query's full table scans and the missing indexes",
			}
		}
	}
	return l.each(from, nil, failed)
}

// attempt runs the statement once.
func (l *load[C]) attempt(ctx context.Context, k *link[C], from, to int) error {
	statement, err := k.statement(ctx, l.query)
	if err != nil {
		return err
	}
	k.values.Reset()
	kinds, keys, indexes := statement.Kinds(), make([]Key, 0, to-from), make([]int, 0, to-from)
	for i := from; i < to; i++ {
		key, err := l.spelling.ParseKey(&k.values, l.keys[i], kinds)
		if err != nil {
			continue // no row has it: another program has written the document, or the table had another key
		}
		keys, indexes = append(keys, key), append(indexes, i)
	}
	if sql := statement.Scope().KeysSQL; sql != "" && len(keys) > 0 {
		if keys, indexes, err = k.existing(ctx, source.Query{Table: l.query.Table, SQL: sql}, keys, indexes); err != nil {
			return err
		}
	}
	if len(keys) == 0 {
		return nil
	}
	seen := make([]bool, len(keys))
	return statement.Run(ctx, keys, func(n int, fields []source.Field) {
		if seen[n] {
			l.hand(indexes[n], nil, errSeveral)
			return
		}
		seen[n] = true
		l.hand(indexes[n], fields, nil)
	})
}

// existing returns the keys for which a query has a row, with their indexes. The load needs no
// common snapshot with this query: an insert or a delete in between has its own message.
func (k *link[C]) existing(ctx context.Context, q source.Query, keys []Key, indexes []int) ([]Key, []int, error) {
	statement, err := k.statement(ctx, q)
	if err != nil {
		return nil, nil, err
	}
	exists := make([]bool, len(keys))
	err = statement.Run(ctx, keys, func(n int, _ []source.Field) { exists[n] = true })
	kept := 0
	for n := range keys {
		if exists[n] {
			keys[kept], indexes[kept] = keys[n], indexes[n]
			kept++
		}
	}
	return keys[:kept], indexes[:kept], err
}

// hand calls each, unless that has failed before. Then the rest of the answer is read and dropped, which keeps the connection usable.
func (l *load[C]) hand(i int, fields []source.Field, refused error) {
	if l.ended == nil {
		l.ended = l.each(i, fields, refused)
	}
}

func (k *link[C]) statement(ctx context.Context, q source.Query) (Statement, error) {
	if known, ok := k.statements[q]; ok && time.Since(known.made) < statementLifetime {
		return known.Statement, nil
	}
	made, err := k.conn.Prepare(ctx, q)
	if err == nil {
		k.statements[q] = prepared{made, time.Now()}
	}
	return made, err
}

// KeyPlaces returns where the columns of the key are among those that a query returns. It fails if one is missing, or if a name is there
// twice, which no JSON object allows.
func KeyPlaces(q source.Query, columns, key []string) ([]int, error) {
	for i, name := range columns {
		if slices.Contains(columns[:i], name) {
			return nil, Mistake(q, -1, fmt.Errorf("the query returns two columns named %q: rename one of them with AS", name))
		}
	}
	places := make([]int, len(key))
	for i, name := range key {
		if places[i] = slices.Index(columns, name); places[i] < 0 {
			return nil, Mistake(q, -1, fmt.Errorf("the query does not return the key column %q: add the column to the select list, under this name",
				name))
		}
	}
	return places, nil
}

// Converted returns the Fault for a query that returns a column of the key with another type. No key would be printed like its values.
func Converted(q source.Query, column string) error {
	return Mistake(q, -1, fmt.Errorf("the query returns the key column %q with a different type than in the table: "+
		"select the key column unchanged, and give the converted value another name", column))
}

// Locked returns the Fault for a statement that has given up waiting for a lock.
func Locked(q source.Query) error {
	return &kafkasync.Fault{
		Class: kafkasync.Wait, What: fmt.Sprintf("the query for %s reads a table that is locked "+
			"by maintenance or a schema change", q.Table), Err: source.ErrLocked,
		Fix: "no action is needed: the query is retried shortly",
	}
}
