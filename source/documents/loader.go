// Package documents runs a store's SQL query to load documents for a search index or cache. It is
// the part of a source.Loader that Postgres, MySQL and MariaDB share: a small connection pool
// (loader.go), isolating the keys that make a statement fail (load.go), choosing the faster of two
// plans (plans.go), asking only for keys (probe.go), waiting for commits (await.go), the query text
// (text.go), the effect of session settings (session.go), and the read replica (replica.go and
// marks.go).
//
// A loader connects to the server whose WAL or binlog is being read. It uses a read replica only if
// the caller asks for one: see source.Replicated. Every call to a server has a timeout.
package documents

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/redial"
	"github.com/kafkasync/kafkasync/internal/lib/visibility"
	"github.com/kafkasync/kafkasync/source"
)

const (
	// Timeout is the server-side statement timeout. It is short because a schema migration would
	// wait for the statement's locks, and the application would wait for the migration.
	Timeout = 5 * time.Second
	// responseTimeout limits each use of a connection, in case the server stops responding.
	responseTimeout = 3 * Timeout
	// maxConns is the default number of connections that a Loader opens. One of them never runs a
	// bulk statement, such as those of a reindex or a bulk change.
	maxConns = 3
)

// Conn is a read-only connection. It is used by one goroutine at a time, and closed after an error.
type Conn interface {
	// Reader returns rows that contain only the key columns; see KeyColumns.
	source.Reader
	source.TenantCatalog

	// IsPrimaryFor reports whether the server is still the primary that the checkpoint refers to.
	IsPrimaryFor(ctx context.Context, checkpoint source.Position) (bool, error)
	// IsCloneOf reports, without a query, whether the server only looks like the one with the given
	// StreamServerID. No checkpoint can tell a disk clone from its original.
	IsCloneOf(id string) bool
	// Prepare prepares the statement for a query, replacing any earlier statement for that query.
	Prepare(ctx context.Context, q source.Query) (Statement, error)
	// OverriddenSettings returns the session settings that can affect a result and differ from a
	// client's default.
	OverriddenSettings(ctx context.Context) ([]OverriddenSetting, error)
	// Set changes a setting that OverriddenSettings has returned.
	Set(ctx context.Context, name, value string) error
	// QueryValue runs a statement for source.Pool.
	QueryValue(ctx context.Context, sql string) (string, error)
}

// Database holds the database-specific functions that a Loader needs.
type Database[C Conn] struct {
	// Connect connects to the primary that the checkpoint came from. If the checkpoint is "", any
	// primary will do.
	Connect func(ctx context.Context, checkpoint source.Position) (C, error)
	// Watch returns a function that checks whether the given transactions are visible to other
	// sessions yet. Watch returns nil if the database can check none of the transactions.
	Watch func(commits []source.Commit) VisibilityCheck[C]
	// Guards is set if loads and lookups check the commits that they are given.
	Guards bool
	// Explain wraps an error with the context that an operator needs.
	Explain  func(error) error
	Selector source.Selector
	Replica  *Replica[C] // nil without a read replica
}

// Loader runs the queries of stores to load their documents, over a small pool of read-only
// connections. It implements source.Loader.
type Loader[C Conn] struct {
	db         Database[C]
	checkpoint func() source.Position
	slots      chan struct{} // semaphore for the connections in use
	bulkSlots  chan struct{} // semaphore for large statements that use or await a connection
	slowSlots  chan struct{} // semaphore for the slow ones among them: see takeSlowSlot
	replica    *Loader[C]    // nil without a read replica
	isReplica  bool
	marks      markRounds
	idle       redial.Idle[*pooledConn[C]]
	server     atomic.Pointer[func() string] // see FollowServer
	commits    visibility.Waiter
	pages      sync.Pool // of *source.Batch, for Keys

	mu         sync.Mutex
	closed     bool
	fastBulkAt time.Time // see takeSlowSlot
}

// pooledConn is a connection with its cached state.
type pooledConn[C Conn] struct {
	conn       C
	epoch      uint64          // see redial.Epoch
	checked    source.Position // the last checkpoint for which IsPrimaryFor returned true
	statements map[source.Query]prepared
	values     source.Batch // buffer for the keys that are requested
	network    atomic.Int64 // the time of its round trips: see Metered

	// The last mark for which a connection to a replica was compared with the primary, and when.
	admittedFor source.Position
	admittedAt  time.Time
}

// New returns a loader without connecting. checkpoint returns the pipeline's committed position.
func New[C Conn](db Database[C], checkpoint func() source.Position) *Loader[C] {
	l := &Loader[C]{db: db, checkpoint: checkpoint}
	l.SetMaxConns(maxConns)
	// The pipeline follows a moved address, and connections to the primary follow the pipeline.
	l.idle.Ageless = true
	l.FollowServer("")
	if db.Replica != nil {
		l.replica = newReplicaLoader(db)
		l.replica.idle.Ageless = false
	}
	return l
}

// NoCheckpoint is the checkpoint of a loader that accepts any primary.
func NoCheckpoint() source.Position { return "" }

// Close implements source.Loader. A connection that is in use is closed when that use ends.
func (l *Loader[C]) Close(ctx context.Context) {
	if l.replica != nil {
		l.replica.Close(ctx)
	}
	l.mu.Lock()
	l.closed = true
	l.mu.Unlock()
	l.idle.Clear()
}

// Reconnect implements source.Documents.
func (l *Loader[C]) Reconnect() {
	if l.replica != nil {
		l.replica.Reconnect()
	}
	l.idle.Reconnect()
}

func (l *Loader[C]) isClosed() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.closed
}

func (c *pooledConn[C]) Close() error { return c.conn.Close() }

// WithConn calls the function with a connection. If the function fails on a reused connection,
// WithConn retries once on a new connection.
func (l *Loader[C]) WithConn(ctx context.Context, do func(context.Context, C) error) error {
	return l.withPooledConn(ctx, func(ctx context.Context, k *pooledConn[C]) error { return do(ctx, k.conn) })
}

// Ask is WithConn for a function that has a result.
func Ask[C Conn, T any](ctx context.Context, l *Loader[C], ask func(context.Context, C) (T, error)) (answer T, err error) {
	err = l.WithConn(ctx, func(ctx context.Context, c C) (err error) {
		answer, err = ask(ctx, c)
		return err
	})
	return answer, err
}

// connUse is one use of a pooled connection.
type connUse[C Conn] func(context.Context, *pooledConn[C]) error

var (
	errClosed        = errors.New("the database connections for loading documents are closed")
	errNoResponse    = fmt.Errorf("the database has not responded within %s", responseTimeout)
	errServerChanged = errors.New("the pipeline has switched to a different database server")
)

func (l *Loader[C]) withPooledConn(ctx context.Context, do connUse[C]) error {
	select {
	case l.slots <- struct{}{}:
		defer func() { <-l.slots }()
	case <-ctx.Done():
		return context.Cause(ctx)
	}

	k, epoch := l.idle.Take()
	if k == nil && l.isClosed() {
		return errClosed
	}

	checkpoint := l.checkpoint()
	if k != nil {
		// Retrying on a new connection handles anything that may have happened since the last use:
		// a server restart, a failover, or an ALTER TABLE that invalidated a prepared statement.
		err := l.runOnConn(ctx, k, checkpoint, do)
		if isUsableAfter(err) || ctx.Err() != nil || wouldRecur(err) {
			return l.db.Explain(err)
		}
	}

	k = &pooledConn[C]{epoch: epoch, checked: checkpoint, statements: map[source.Query]prepared{}}
	err := runWithResponseTimeout(ctx, func(ctx context.Context) (err error) {
		k.conn, err = l.connect(context.WithValue(ctx, networkTimeKey{}, &k.network), checkpoint)
		source.RecordTime(ctx, 0, time.Duration(k.network.Load()))
		return err
	})
	if err == nil {
		err = l.runOnConn(ctx, k, checkpoint, do)
	}
	return l.db.Explain(err)
}

// runOnConn calls the function with the connection k. It then returns k to the pool, or closes k
// after an error. It skips the call if k leads to the wrong server, because the checkpoint shows
// that the pipeline has switched servers, as after a failover.
func (l *Loader[C]) runOnConn(ctx context.Context, k *pooledConn[C], checkpoint source.Position, do connUse[C]) error {
	kept := false
	defer func() { // also runs on a panic, which the store recovers from
		if !kept {
			_ = k.Close() // a read-only connection has nothing to lose
		}
	}()

	elapsed := k.startStopwatch()
	err := runWithResponseTimeout(ctx, func(ctx context.Context) error {
		if l.isOnClone(k.conn) {
			return errServerChanged
		}
		if checkpoint != k.checked {
			if belongs, err := k.conn.IsPrimaryFor(ctx, checkpoint); err != nil || !belongs {
				return errors.Join(errServerChanged, err)
			}
			k.checked = checkpoint
		}
		return do(ctx, k)
	})

	work, network := elapsed()
	source.RecordTime(ctx, work, network)
	if l.isReplica {
		source.RecordReplicaTime(ctx, work)
	}

	kept = isUsableAfter(err) && !k.hasTooManyShapes()
	if kept {
		l.idle.Put(k, k.epoch)
	} else if errors.Is(err, errNoResponse) {
		l.idle.End(k.epoch)
	}

	return err
}

// wouldRecur reports whether a new connection would meet the same error.
func wouldRecur(err error) bool {
	causes := []error{errNoResponse, source.ErrLocked, source.ErrLargeRow, source.ErrRowTooLarge}
	return slices.ContainsFunc(causes, func(cause error) bool { return errors.Is(err, cause) })
}

func isUsableAfter(err error) bool { return err == nil || errors.Is(err, source.ErrNotVisible) }

type extraTimeKey struct{}

// WithExtraTime returns a context under which WithConn waits longer for the server, for a statement
// that has a timeout of its own.
func WithExtraTime(ctx context.Context, extra time.Duration) context.Context {
	return context.WithValue(ctx, extraTimeKey{}, extra)
}

// runWithResponseTimeout calls the function with a context that expires after responseTimeout.
func runWithResponseTimeout(ctx context.Context, do func(context.Context) error) error {
	extra, _ := ctx.Value(extraTimeKey{}).(time.Duration)
	ctx, cancel := context.WithTimeoutCause(ctx, responseTimeout+extra, errNoResponse)
	defer cancel()
	err := do(ctx)
	if err != nil && ctx.Err() != nil {
		// The drivers report only a symptom of the timeout, such as a closed connection.
		return context.Cause(ctx)
	}
	return err
}

// KeyColumns is a selector that selects only the key columns, in key order.
type KeyColumns struct{ source.Selector }

// WantedColumns implements source.Selector.
func (k KeyColumns) WantedColumns(table string, columns, primaryKey []string) ([]string, error) {
	if _, err := k.Selector.WantedColumns(table, columns, primaryKey); err != nil {
		return nil, err
	}
	return k.Key(table, primaryKey), nil
}
