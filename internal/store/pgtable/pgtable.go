// Package pgtable keeps the documents of a store as the rows of a Postgres table.
//
// The user owns the table, and its primary key is the document's key. A document is a JSON object
// of strings in Postgres's text format: see source.Query.Exact. Each target has three objects in
// the schema kafkasync, whose names begin with the table's name and a hash:
//
//	NAME_fill          one row about the latest initial load or reindex: its name, owner and columns,
//	                   a counter that reveals a restored backup (mark), the lowest version that may
//	                   still be written (floor), and a hash that reveals a TRUNCATE (identity)
//	NAME_versions      for each key: the version, the document's hash, and a digest of the written
//	                   row, which reveals manual edits. Deleted keys stay for an hour
//	NAME_write_HASH()  writes a batch: see write_sql.go
package pgtable

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync/atomic"
	"time"

	"github.com/cespare/xxhash/v2"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/lib/faultkind"
	"github.com/kafkasync/kafkasync/internal/lib/redial"
	"github.com/kafkasync/kafkasync/internal/store/condition"
	"github.com/kafkasync/kafkasync/internal/store/target"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/faults"
	"github.com/kafkasync/kafkasync/source/postgres/server"
)

// Config holds the settings under stores[].postgres in the config file.
type Config struct {
	URL, Password, AWSRegion string // as in server.Config
	Table                    string // schema.table

	// Columns returns the result columns of the store's query, with their Postgres types. The
	// target table is checked against them.
	Columns func(ctx context.Context) ([]source.ResultColumn, error)
	// Keys converts between document IDs and the values of the key columns.
	Keys source.KeyCodec
	// Vectors names the columns that hold embedding vectors, from the store's embed setting.
	Vectors []string
	// Chunks names those of Vectors that have a table of chunks instead: see chunks.go.
	Chunks []string
}

const (
	// connections is the pool size per store and process: four for concurrent batch writes, and
	// one that is kept free so that a single edit need not wait behind a bulk change.
	connections = 5
	// timeout bounds one use of a connection. It exceeds the session's statement_timeout.
	timeout = 30 * time.Second
)

// session runs each statement in a transaction of its own. Nothing may outlast that transaction,
// because a pooler may give the backend to the application next.
type session = server.Session

// tableTarget reads and writes a store's documents in a Postgres table. It implements the
// interfaces in target.Target.
type tableTarget struct {
	cfg       Config
	connector *server.Connector
	slots     chan struct{} // semaphore for the connections in use
	idle      redial.Idle[*session]
	watched   atomic.Pointer[generationRow] // the name and identity after the last Watch

	schema, name string // of the table, without quotes
	table        string // with quotes
	// prefix begins the names of the target's metadata tables and write functions. It needs no
	// quoting in SQL.
	prefix string
	// lockID is the key of the table's advisory lock. Writes hold the lock in shared mode. Create
	// and DeleteBelowVersion take it exclusively, because they change which writes are accepted,
	// and so must wait for the writes in progress.
	lockID int64

	query  atomic.Pointer[[]source.ResultColumn] // the latest result of cfg.Columns
	layout atomic.Pointer[columnLayout]          // the latest one; nil before the first
	shared atomic.Bool                           // this process has run shareState
}

// The store finds these optional interfaces by type assertion.
var _ interface {
	io.Closer
	target.VersionReader
	target.VectorReader
	target.ChunkCounter
	target.ArrayParser
	target.FitChecker
	target.ColumnResetter
} = (*tableTarget)(nil)

// New returns the target without connecting. Its Writer is an io.Closer, which closes the
// connections.
func New(cfg Config, storeName string) (target.Target, error) {
	t := &tableTarget{cfg: cfg, slots: make(chan struct{}, connections)}
	var ok bool
	if t.schema, t.name, ok = source.ParseName(cfg.Table); !ok {
		return target.Target{}, errors.New("the table of the postgres target is invalid: expected SCHEMA.TABLE")
	}
	for _, field := range cfg.Chunks {
		if name := t.name + "_" + field; len(name) > maxNameBytes {
			return target.Target{}, fmt.Errorf("the name of the chunk table %s is longer than %d bytes: shorten to under embed",
				name, maxNameBytes)
		}
	}

	t.table = pgx.Identifier{t.schema, t.name}.Sanitize()
	t.prefix = route.BookkeepingTableNamePrefix(t.schema, t.name)
	t.lockID = int64(xxhash.Sum64String(t.table) >> 1)

	var err error
	t.connector, err = server.NewConnector(server.Config{URL: cfg.URL, Password: cfg.Password, AWSRegion: cfg.AWSRegion},
		"kafkasync store "+storeName, map[string]string{
			"search_path":                     "pg_catalog, pg_temp",
			"statement_timeout":               "25s",
			"lock_timeout":                    "10s",
			"jit":                             "off",
			"max_parallel_workers_per_gather": "0",
		})
	if err != nil {
		return target.Target{}, fmt.Errorf("setting up the postgres target: %w", err)
	}
	return target.Target{Writer: t, Marker: t, Owners: t, Reader: t, Watcher: t}, nil
}

// Reconnect implements target.DataLossDetector.
func (t *tableTarget) Reconnect() { t.idle.Reconnect() }

// Close closes the idle connections.
func (t *tableTarget) Close() error {
	t.idle.Clear()
	return nil
}

func (t *tableTarget) generationTableName() string { return t.prefix + "_fill" }
func (t *tableTarget) versionsTable() string       { return t.prefix + "_versions" }

// withConn calls do with a connection. do must be idempotent, because it is called again if the
// server has closed an idle connection.
func (t *tableTarget) withConn(ctx context.Context, do func(context.Context, *session) error) error {
	return t.withConnTimeout(ctx, timeout, do)
}

func (t *tableTarget) withConnTimeout(ctx context.Context, limit time.Duration, do func(context.Context, *session) error) (err error) {
	select {
	case t.slots <- struct{}{}:
	case <-ctx.Done():
		return context.Cause(ctx)
	}

	conn, epoch := t.idle.Take()
	defer func() {
		if conn != nil && sqlState(err) == lockNotAvailable { // an abandoned commit may hold the lock
			_ = conn.Close() // see openWritable
		} else if conn != nil && !conn.IsClosed() {
			t.idle.Put(conn, epoch)
		}
		if sqlState(err) == readOnly { // a switchover has begun
			t.idle.End(epoch)
		}
		<-t.slots
	}()

	sent := time.Now()
	ctx, cancel := context.WithTimeoutCause(ctx, limit, errNoResponse)
	defer cancel()

	defer func() {
		if errors.Is(context.Cause(ctx), errNoResponse) && pgconn.Timeout(err) && !errors.As(err, new(*kafkasync.Fault)) {
			err = noResponseFault(sent, err)
		}
	}()

	if conn != nil {
		if err = do(ctx, conn); err == nil || !conn.IsClosed() || ctx.Err() != nil {
			return err
		}
	}
	if conn, err = redial.Find(func() (*session, error) { return t.openWritable(ctx) }); err != nil {
		return err
	}
	return do(ctx, conn)
}

// errNoResponse has the words of a connection's timeout, so that a hung server is one problem.
var errNoResponse = errors.New(faults.NoResponse)

func noResponseFault(sent time.Time, err error) error {
	return &kafkasync.Fault{
		Class: kafkasync.Wait,
		Kind:  faultkind.TargetUnreachable,
		What:  errNoResponse.Error(),
		Fix:   "check the load on the target's server, its synchronous standbys, and the network; the store retries by itself",
		Err:   &condition.TimeoutError{Since: sent, Err: err},
	}
}

// openWritable opens a session, unless the server is read-only. A standby or a former primary lacks
// the latest writes, which would look like data loss and cause a reindex.
func (t *tableTarget) openWritable(ctx context.Context) (*session, error) {
	conn, err := t.connector.Open(ctx)
	if err != nil {
		return nil, err
	}

	var writable, hasStandbys bool
	err = conn.QueryRow(ctx, serverStateSQL).Scan(&writable, &hasStandbys)
	if err != nil || !writable {
		_ = conn.Close() // nothing was written
		return nil, cmp.Or(err, redial.OtherServer(&kafkasync.Fault{
			Class: kafkasync.Wait,
			What:  "the server is read-only",
			Fix:   fixReadOnly,
		}))
	}

	// While a standby is down, each write times out, and the next one opens a session. A role that
	// may not cancel must still be able to write.
	if hasStandbys {
		_, _ = server.CancelAbandonedCommits(ctx, conn, timeout)
	}
	return conn, nil
}

const serverStateSQL = `SELECT current_setting('transaction_read_only') = 'off', current_setting('synchronous_standby_names') <> ''`

const fixReadOnly = "set the store's postgres.url to the address of the primary"

// sqlState returns the SQLSTATE of a statement's error, or "" for any other error.
func sqlState(err error) string {
	if pg, ok := errors.AsType[*pgconn.PgError](err); ok && !errors.As(err, new(*kafkasync.Fault)) {
		return pg.Code
	}
	return ""
}

// The SQLSTATEs that the target handles.
const (
	readOnly          = "25006"
	missingPrivilege  = "42501"
	undefinedFunction = "42883"
	undefinedTable    = "42P01"
	lockNotAvailable  = "55P03"
	canceled          = "57014"
)

// wrapWithRemedy wraps an error with the operation and a suggested remedy. It returns nil for nil.
func (t *tableTarget) wrapWithRemedy(doing string, err error) error {
	if err == nil {
		return nil
	}

	doing += " the target table " + t.cfg.Table
	fault := &kafkasync.Fault{
		Class:     kafkasync.Wait,
		What:      doing,
		Operation: doing,
		Cause:     err.Error(),
		Err:       err,
	}

	switch sqlState(err) {
	case missingPrivilege:
		fault.Fix = "run 'kafkasync check', which prints the missing grants; row security must also allow all rows for the store's role"
	case readOnly:
		fault.Fix = fixReadOnly
		return target.OutageError{Err: fault}
	case lockNotAvailable:
		fault.Fix = "end the transaction that locks the table or its rows; the store retries by itself"
	default:
		return fmt.Errorf("%s: %w", fault.What, err)
	}
	return fault
}

func quoteName(name string) string { return pgx.Identifier{name}.Sanitize() }

// quoteText returns a string literal that does not depend on standard_conforming_strings.
func quoteText(text string) string {
	return "E'" + strings.NewReplacer(`\`, `\\`, `'`, `''`).Replace(text) + "'"
}

// joinFormatted formats each item, and joins the results with commas.
func joinFormatted[T any](items []T, format func(i int, item T) string) string {
	parts := make([]string, len(items))
	for i, item := range items {
		parts[i] = format(i, item)
	}
	return strings.Join(parts, ", ")
}
