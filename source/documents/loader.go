// Package documents is the part of a source.Loader that Postgres, MySQL and MariaDB share: the two connections (loader.go), isolating
// the keys that make a statement fail (load.go), waiting for commits (await.go), the query text (text.go), and the effect of session
// settings (session.go).
//
// A loader connects only to the server whose WAL or binlog is being read. Every call to the server has a timeout.
package documents

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync/source"
)

const (
	// Timeout is how long the server lets a statement run. A migration would wait behind its locks, and the application behind the migration.
	Timeout = 5 * time.Second
	// answerTimeout bounds each use of a connection, and so the wait for a server that is silent.
	answerTimeout = 3 * Timeout
	// connections is how many a Loader opens at most.
	connections = 2
	// maxSmallKeys is the number of keys up to which a statement overtakes the waiting statements of a reindex or a bulk change.
	maxSmallKeys = 100
)

// Conn is a connection that cannot write. It is used by one goroutine at a time, and closed after an error.
type Conn interface {
	// Reader returns rows that have only the columns of the key: see KeyColumns.
	source.Reader
	// Belongs reports whether the server is still the primary that a position belongs to.
	Belongs(ctx context.Context, checkpoint source.Position) (bool, error)
	// Prepare makes the statement for a query, in place of an earlier one for it.
	Prepare(ctx context.Context, q source.Query) (Statement, error)
	// Overrides returns the session settings that can change a result, and whose value is not a client's default.
	Overrides(ctx context.Context) ([]Override, error)
	// Set changes a setting that Overrides has returned.
	Set(ctx context.Context, name, value string) error
}

// Database is what a Loader needs to know of a kind of database.
type Database[C Conn] struct {
	// Connect connects to the primary that a position belongs to; to any primary for "".
	Connect func(ctx context.Context, checkpoint source.Position) (C, error)
	// Watch returns the question whether other sessions see the commits; nil if the server cannot be asked about any of them.
	Watch func(commits []source.Commit) Question[C]
	// Explain completes an error for an operator.
	Explain  func(error) error
	Selector source.Selector
}

// Loader implements source.Loader.
type Loader[C Conn] struct {
	db         Database[C]
	checkpoint func() source.Position
	turns      chan struct{} // holds an element for each connection in use
	bulkTurns  chan struct{} // holds an element for each large statement that uses or awaits a connection

	mu         sync.Mutex
	idle       []*link[C]
	closed     bool
	lostBefore time.Time // see Await
}

// link is a connection, with what is known about it.
type link[C Conn] struct {
	conn       C
	checked    source.Position // the last checkpoint that its server was found to belong to
	statements map[source.Query]prepared
	values     source.Batch // of the keys that are asked for, or read
}

// New returns a loader; it does not connect. checkpoint returns the committed position of the pipeline.
func New[C Conn](db Database[C], checkpoint func() source.Position) *Loader[C] {
	return &Loader[C]{db: db, checkpoint: checkpoint, turns: make(chan struct{}, connections), bulkTurns: make(chan struct{}, connections)}
}

// Close implements source.Loader. A connection that is in use ends with that use.
func (l *Loader[C]) Close(context.Context) {
	l.mu.Lock()
	idle := l.idle
	l.idle, l.closed = nil, true
	l.mu.Unlock()
	for _, k := range idle {
		k.close()
	}
}

func (k *link[C]) close() { _ = k.conn.Close() } // nothing depends on an orderly end

// Use calls do with a connection. If do fails on one that was open before, Use calls it again on a new one.
func (l *Loader[C]) Use(ctx context.Context, do func(context.Context, C) error) error {
	return l.use(ctx, func(ctx context.Context, k *link[C]) error { return do(ctx, k.conn) })
}

var (
	errClosed = errors.New("the database connections for loading documents are closed")
	errSilent = fmt.Errorf("the database has not responded within %s", answerTimeout)
	errMoved  = errors.New("the pipeline has switched to a different database server")
)

// useFor is use for a statement with so many keys. Large statements queue among themselves first, so a small one gets the next
// connection that becomes free.
func (l *Loader[C]) useFor(ctx context.Context, keys int, do func(context.Context, *link[C]) error) error {
	if keys > maxSmallKeys {
		select {
		case l.bulkTurns <- struct{}{}:
			defer func() { <-l.bulkTurns }()
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return l.use(ctx, do)
}

func (l *Loader[C]) use(ctx context.Context, do func(context.Context, *link[C]) error) error {
	select {
	case l.turns <- struct{}{}:
		defer func() { <-l.turns }()
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	k, err := l.take()
	if err != nil {
		return err
	}
	checkpoint := l.checkpoint()
	if k != nil {
		// A new connection is the answer to all that can have happened since the last use: a restart of the server, a failover, an ALTER
		// TABLE under a prepared statement.
		err := l.run(ctx, k, checkpoint, do)
		if err == nil || ctx.Err() != nil || errors.Is(err, errSilent) || errors.Is(err, source.ErrLocked) {
			return l.db.Explain(err)
		}
	}
	k = &link[C]{checked: checkpoint, statements: map[source.Query]prepared{}}
	err = inTime(ctx, func(ctx context.Context) (err error) {
		k.conn, err = l.db.Connect(ctx, checkpoint)
		return err
	})
	if err == nil {
		err = l.run(ctx, k, checkpoint, do)
	}
	return l.db.Explain(err)
}

// take returns the connection that was used last, nil if none is idle.
func (l *Loader[C]) take() (k *link[C], err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed {
		return nil, errClosed
	}
	if n := len(l.idle); n > 0 {
		k, l.idle = l.idle[n-1], l.idle[:n-1]
	}
	return k, nil
}

// run calls do if the server belongs to the checkpoint. Then it keeps the connection for the next use, or closes it after an error.
func (l *Loader[C]) run(ctx context.Context, k *link[C], checkpoint source.Position, do func(context.Context, *link[C]) error) error {
	kept := false
	defer func() { // also after a panic, from which a store recovers
		if !kept {
			k.close()
		}
	}()
	err := inTime(ctx, func(ctx context.Context) error {
		if checkpoint != k.checked {
			if belongs, err := k.conn.Belongs(ctx, checkpoint); err != nil || !belongs {
				return errors.Join(errMoved, err)
			}
			k.checked = checkpoint
		}
		return do(ctx, k)
	})
	l.mu.Lock()
	defer l.mu.Unlock()
	if kept = err == nil && !l.closed; kept {
		l.idle = append(l.idle, k)
	}
	return err
}

// inTime calls do with a context that ends after answerTimeout.
func inTime(ctx context.Context, do func(context.Context) error) error {
	ctx, cancel := context.WithTimeoutCause(ctx, answerTimeout, errSilent)
	defer cancel()
	err := do(ctx)
	if err != nil && ctx.Err() != nil {
		return context.Cause(ctx) // the drivers report only its consequence, such as a closed connection
	}
	return err
}

// KeyColumns is a selector that wants only the columns of the key, in the order of the key.
type KeyColumns struct{ source.Selector }

// Columns implements source.Selector.
func (k KeyColumns) Columns(table string, columns, primaryKey []string) ([]string, error) {
	if _, err := k.Selector.Columns(table, columns, primaryKey); err != nil {
		return nil, err
	}
	return k.Key(table, primaryKey), nil
}
