// Package query runs the queries of stores on Postgres. It is the Postgres half of two packages:
// database.go, statement.go and run.go load documents for source/documents, plan*.go offer it a
// second plan for bulk work, and trace*.go tell source/trace what a query depends on.
package query

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/documents"
	"github.com/kafkasync/kafkasync/source/faults"
	"github.com/kafkasync/kafkasync/source/postgres/backfill"
	"github.com/kafkasync/kafkasync/source/postgres/server"
)

// documentConn implements documents.Conn: a connection that runs the SQL queries whose result rows
// become the documents of a search index or cache.
type documentConn struct {
	*backfill.Reader

	conn           *pgx.Conn // of the backfill.Reader
	settings       *pgx.ConnConfig
	selector       source.Selector // wants only key columns
	server         server.Position // identifies the server; zero if opened without a checkpoint
	started        string          // see identity
	pinSQL         string          // on a replica, the WHERE clause of each proof and load: see pin
	row            source.Batch    // holds the values of one document
	prefersIndexes bool            // preferIndexesSQL has run
}

// Database runs the queries of stores (search indexes or caches) on a pipeline's database.
type Database struct {
	Config   server.Config
	Pipeline string
	Dialer   *server.Dialer
	Selector source.Selector
}

// NewLoader returns a loader of documents. It connects on first use, to the primary that the
// checkpoint identifies; "" accepts any primary.
func (db *Database) NewLoader(checkpoint func() source.Position) *documents.Loader[*documentConn] {
	return documents.New(documents.Database[*documentConn]{
		Connect:  db.connectForDocuments,
		Watch:    newCommitVisibilityCheck,
		Guards:   true,
		Explain:  func(err error) error { return faults.WithPipelineName(err, db.Pipeline) },
		Selector: db.Selector,
		Replica:  db.newReadReplicaCallbacks(),
	}, checkpoint)
}

// connectForDocuments connects to the primary that the checkpoint refers to.
func (db *Database) connectForDocuments(ctx context.Context, checkpoint source.Position) (c *documentConn, err error) {
	var at server.Position
	var started string
	settings := db.Dialer.Settings.Copy()
	settings.ValidateConnect = server.WithSessionSettings(pgconn.ValidateConnectTargetSessionAttrsPrimary)

	if checkpoint != "" {
		if at, err = server.ParseCheckpoint(checkpoint); err != nil {
			return nil, err
		}
		settings = server.Pin(settings, func(id server.Identity) bool {
			started = id.Started
			return id.Includes(at)
		})
	}

	c, err = db.openDocumentReader(ctx, settings)
	if errors.Is(err, server.ErrOtherServer) || errors.Is(err, pgconn.ErrStandbyConnection) {
		_, found := kafkasync.FaultOf(err)
		return nil, &kafkasync.Fault{
			Class: kafkasync.Wait, What: "source.postgres.url does not point to the primary whose WAL is being read", Err: found.Err,
			Fix: "no action is needed during a failover; otherwise add the primary to source.postgres.url",
		}
	} else if err != nil {
		return nil, err
	}

	c.server = at
	c.started = started
	return c, nil
}

// openDocumentReader opens a connection like a backfill's, with a statement timeout and planner
// settings for short queries. It modifies settings.
func (db *Database) openDocumentReader(ctx context.Context, settings *pgx.ConnConfig) (*documentConn, error) {
	maps.Copy(settings.RuntimeParams, map[string]string{
		"statement_timeout": strconv.FormatInt(documents.Timeout.Milliseconds(), 10),
		// The plan is the same for all keys.
		"plan_cache_mode": "force_generic_plan",
		// JIT compilation takes longer than the statement itself.
		"jit":                             "off",
		"max_parallel_workers_per_gather": "0",
	})

	// Cache prepared statements, because planning a catalog query takes much longer than running
	// it. Dozens of catalog queries run whenever a user's query is analyzed or prepared again.
	settings.DefaultQueryExecMode = pgx.QueryExecModeCacheStatement

	keys := documents.KeyColumns{Selector: db.Selector}
	reader, err := backfill.Open(ctx, settings, keys)
	if err != nil {
		return nil, err
	}
	return &documentConn{Reader: reader, conn: reader.Conn(), settings: settings, selector: keys}, nil
}

// IsPrimaryFor implements documents.Conn. It needs no query, because a primary keeps its timeline
// until it restarts.
func (c *documentConn) IsPrimaryFor(_ context.Context, checkpoint source.Position) (bool, error) {
	at, err := server.ParsePosition(checkpoint)
	return at.System == c.server.System && at.Timeline == c.server.Timeline, err
}

// IsCloneOf reports whether the server is not the one with the given StreamServerID.
func (c *documentConn) IsCloneOf(id string) bool { return c.started != "" && c.started != id }

// txSnapshotSQL reads the running transactions, the next transaction ID and the end of the WAL.
// Asking for the next ID would allocate it. Since age(x) is the next ID minus x, the query computes
// it as age(3) + 3 instead.
const txSnapshotSQL = `SELECT pg_current_snapshot()::text, (age('3'::xid)::bigint + 3)::text, pg_current_wal_insert_lsn()::text`

// txSnapshot is the result of txSnapshotSQL. IDs are 32 bits wide, as in the WAL, and wrap around.
type txSnapshot struct {
	running []uint32
	xmax    uint32 // no transaction with this or a higher ID has ended
	next    uint32
	end     pglogrepl.LSN
}

// newCommitVisibilityCheck implements documents.Database.Watch. It returns a function that tests
// whether the commits are visible to queries on a connection, or nil if none has a transaction ID.
func newCommitVisibilityCheck(commits []source.Commit) documents.VisibilityCheck[*documentConn] {
	if !slices.ContainsFunc(commits, func(c source.Commit) bool { return c.Xid != 0 }) {
		return nil
	}

	return func(ctx context.Context, c *documentConn) (documents.Visibility, error) {
		const doing = "checking which transactions are running"
		row, err := server.QueryRow(ctx, c.conn.PgConn(), txSnapshotSQL, 3)
		if err != nil {
			return documents.Visibility{}, server.Classify(err, doing)
		}

		p, err := parseTxSnapshot(row[0], row[1], row[2])
		return p.visibilityOfCommits(commits), server.Classify(err, doing)
	}
}

// parseTxSnapshot parses the columns of txSnapshotSQL. snapshot has the form xmin:xmax:running, as
// in "10:20:10,14,15".
func parseTxSnapshot(snapshot, next, end string) (p txSnapshot, err error) {
	var ids []uint32
	for _, text := range append([]string{next}, strings.FieldsFunc(snapshot, func(r rune) bool { return r == ':' || r == ',' })...) {
		id, err := strconv.ParseInt(text, 10, 64)
		if err != nil {
			return p, err
		}
		ids = append(ids, uint32(id))
	}

	if len(ids) < 3 {
		return p, fmt.Errorf("the server returned the malformed transaction snapshot %q; expected xmin:xmax:xip_list", snapshot)
	}

	p.next = ids[0]
	p.xmax = ids[2]
	p.running = ids[3:]
	p.end, err = pglogrepl.ParseLSN(end)
	return p, err
}

func (s txSnapshot) visibilityOfCommits(commits []source.Commit) (a documents.Visibility) {
	for i, c := range commits {
		if c.Xid == 0 || i > 0 && c.Xid == commits[i-1].Xid {
			continue
		}

		at, _ := pglogrepl.ParseLSN(c.Pos) // 0 if there is none
		switch {
		case at >= s.end || int32(c.Xid-s.next) >= 0:
			a.Lacked = append(a.Lacked, c)
		case int32(c.Xid-s.xmax) >= 0 || slices.Contains(s.running, c.Xid):
			a.Running = true
		}
	}
	return a
}

// sees reports whether all of the commits are visible.
func (s txSnapshot) sees(commits []source.Commit) bool { return s.visibilityOfCommits(commits).All() }
