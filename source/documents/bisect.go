package documents

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/pace"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/faults"
)

const (
	// maxSlowKeysInARow is how many keys in a row may time out, each in its own statement, before
	// the whole load fails. This limits the server time that a slow query wastes.
	maxSlowKeysInARow = 5
	// controlKeys is how many other keys of the load, and of the table, are tried at most before a
	// failure counts as that of all rows.
	controlKeys = 8
)

// RowError is a statement failure that may have been caused by one of its rows. No error code tells
// whether it was, so an experiment decides: see load.blame.
type RowError struct {
	Slow bool // the server canceled the statement after Timeout
	Err  error
	// ForAll explains the failure if other rows have it too. Unless it is a Fault, the query is
	// taken to be wrong.
	ForAll error
}

func (e *RowError) Error() string {
	if e.Slow {
		return fmt.Sprintf("the query takes more than %s for this row", Timeout)
	}
	return "the query fails for this row: " + e.Err.Error()
}

// Unwrap returns the cause.
func (e *RowError) Unwrap() error { return e.Err }

// OfAllRows returns the error for a failure that no single row has caused.
func (e *RowError) OfAllRows(q source.Query) error {
	if errors.As(e.ForAll, new(*kafkasync.Fault)) {
		return e.ForAll
	}
	return InvalidQueryFault(q, -1, e.Err)
}

// loadKeysOrBisect loads keys[start:end]. If that fails with a RowError, it bisects the
// range, down to a single key.
func (l *load[C]) loadKeysOrBisect(ctx context.Context, start, end int) error {
	failed, err := l.try(ctx, start, end)

	switch half := (end - start) / 2; {
	case err != nil:
		return err
	case failed == nil:
		l.slow = 0
		return nil
	case half > 0:
		if failed.Slow {
			l.maxBatch.Shrink(end - start)
		}
		if err := l.loadKeysOrBisect(ctx, start, start+half); err != nil {
			return err
		}
		return l.loadKeysOrBisect(ctx, start+half, end)
	case failed.Slow:
		if l.slow++; l.slow >= maxSlowKeysInARow {
			return faults.NewRetryableFault(fmt.Sprintf("the query took more than %s per row for %d rows of %s", Timeout, l.slow, l.query.Table),
				"run kafkasync check, which lists the query's full table scans and the missing indexes")
		}
	case !errors.Is(failed, source.ErrRowTooLarge):
		return l.blame(ctx, start, failed)
	}

	return l.each(start, nil, failed)
}

// try loads keys[start:end] with one statement.
func (l *load[C]) try(ctx context.Context, start, end int) (failed *RowError, _ error) {
	bulk := len(l.keys) > pace.Combined || l.isBulk(end-start)
	err := l.withPrioritizedConn(ctx, bulk, func(ctx context.Context, k *pooledConn[C]) error {
		elapsed := k.startStopwatch()
		err := l.runStatement(ctx, k, start, end)
		if work, _ := elapsed(); err == nil {
			l.cost.add(end-start, work)
			return l.tryPlansIfDue(ctx, k, start, end, work)
		}

		l.retrying = true
		if l.mayBeOutdated(k, err) {
			delete(k.statements, cacheKey(l.query))
			err = l.runStatement(ctx, k, start, end)
		}
		if !errors.As(err, &failed) {
			return err
		}

		if failed.Slow {
			delete(k.statements, cacheKey(l.query)) // a new plan may be faster
		}
		return nil
	})

	if l.lastFound != nil && failed == nil && err == nil {
		l.goodKey.Store(new(*l.lastFound))
	}

	switch {
	case l.callbackErr != nil:
		return nil, l.callbackErr
	case errors.Is(err, source.ErrRowTooLarge): // unlike a RowError, it has closed the connection
		return &RowError{Err: source.ErrRowTooLarge}, nil
	}
	return failed, err
}

// mayBeOutdated reports whether a migration since the statement's preparation may explain a failure.
func (l *load[C]) mayBeOutdated(k *pooledConn[C], err error) bool {
	failed, ok := errors.AsType[*RowError](err)
	known := k.statements[cacheKey(l.query)]
	return ok && !failed.Slow && (known.query != l.query || known.preparedAt.Before(l.began))
}

// blame takes a key that has failed alone. It rejects the key only if the query works for other
// rows, and then fails for this one again. Otherwise a full disk would reject every document.
func (l *load[C]) blame(ctx context.Context, i int, failed *RowError) error {
	switch works, err := l.worksForOtherRows(ctx, l.keys[i]); {
	case err != nil:
		return err
	case !works:
		return failed.OfAllRows(l.query)
	}

	failed, err := l.try(ctx, i, i+1)
	if err != nil || failed == nil {
		return err
	}
	return l.each(i, nil, failed)
}

// worksForOtherRows looks for another row that yields a document. If it finds none, as with a
// selective query, the majority of the sampled rows decides.
func (l *load[C]) worksForOtherRows(ctx context.Context, suspect string) (bool, error) {
	c := control[C]{load: l, tried: []string{suspect}, deadline: time.Now().Add(2 * Timeout)}

	var recent []string
	if good := l.goodKey.Load(); good != nil {
		recent = append(recent, *good)
	}
	if found, err := c.findDocument(ctx, append(recent, spread(l.keys, controlKeys)...)); found || err != nil {
		return found, err
	}

	// Only the table's own keys are sure to have rows, so only their empty results count.
	c.empty = 0
	page, _, err := l.Keys(ctx, "", maxKeys)
	if err != nil {
		return false, err
	}

	found, err := c.findDocument(ctx, spread(page, controlKeys))
	return found || c.failures <= c.empty, err
}

// control runs the query for keys that are under no suspicion, each alone.
type control[C Conn] struct {
	load     *load[C]
	tried    []string
	deadline time.Time

	failures, empty int
}

func (c *control[C]) findDocument(ctx context.Context, keys []string) (bool, error) {
	for _, key := range keys {
		if slices.Contains(c.tried, key) || time.Now().After(c.deadline) {
			continue
		}
		c.tried = append(c.tried, key)

		ignore := func(int, []source.Field, error) error { return nil }
		one := &load[C]{documents: c.load.documents, keys: []string{key}, each: ignore, began: c.load.began}

		switch failed, err := one.try(ctx, 0, 1); {
		case errors.Is(err, source.ErrLargeRow): // the server has produced it
			return true, nil
		case err != nil:
			return false, err
		case failed != nil:
			c.failures++
		case one.lastFound != nil:
			return true, nil
		default:
			c.empty++
		}
	}
	return false, nil
}

// spread returns up to n keys at even distances, because bad rows tend to be neighbors.
func spread(keys []string, n int) []string {
	if len(keys) <= n {
		return keys
	}

	sample := make([]string, n)
	for i := range sample {
		sample[i] = keys[len(keys)-1-i*len(keys)/n]
	}
	return sample
}
