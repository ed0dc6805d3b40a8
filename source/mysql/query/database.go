// Package query runs the queries of stores on MySQL and MariaDB. It supplies the SQL for the two
// engines that all sources share: source/documents loads documents, and source/trace finds the
// documents that a changed row affects.
package query

import (
	"context"
	"fmt"
	"strings"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/redial"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/documents"
	"github.com/kafkasync/kafkasync/source/faults"
	"github.com/kafkasync/kafkasync/source/mysql/backfill"
	"github.com/kafkasync/kafkasync/source/mysql/binlog"
	"github.com/kafkasync/kafkasync/source/mysql/rows"
	"github.com/kafkasync/kafkasync/source/mysql/server"
)

// Database runs the queries of stores on the servers of a URL.
type Database struct {
	dialer   *server.Dialer
	selector source.Selector
	traits   traitCache
}

// NewDatabase returns a database whose tables are keyed as the selector says. It does not connect.
func NewDatabase(d *server.Dialer, selector source.Selector) *Database {
	return &Database{dialer: d, selector: selector}
}

// documentConn implements documents.Conn.
type documentConn struct {
	source.Reader // reads the keys of a table over session, and closes session

	session *server.Session
	dialer  *server.Dialer
	keys    source.Selector
	traits  *traitCache // of the Database
	pinSQL  string      // on a replica, a condition of each proof and load: see pin
	packet  server.PacketBuffer
	buffer  rows.Buffer
}

// NewLoader returns a document loader without connecting. checkpoint returns the pipeline's
// committed position, or "" to accept any primary.
func (db *Database) NewLoader(checkpoint func() source.Position) *documents.Loader[*documentConn] {
	return documents.New(documents.Database[*documentConn]{Connect: db.connectForDocuments, Watch: newCommitVisibilityCheck, Explain: db.dialer.WithPipelineName, Selector: db.selector, Replica: db.readReplicaCallbacks()}, checkpoint)
}

// connectForDocuments connects to the first server of the URL that accepts writes and has all
// transactions of the checkpoint.
func (db *Database) connectForDocuments(ctx context.Context, checkpoint source.Position) (*documentConn, error) {
	return redial.Find(func() (*documentConn, error) { return db.tryHostsForDocuments(ctx, checkpoint) })
}

func (db *Database) tryHostsForDocuments(ctx context.Context, checkpoint source.Position) (*documentConn, error) {
	connect := db.dialer.TryHost
	if checkpoint == "" { // init and check test a query before the binlog is enabled
		connect = db.dialer.TryHostForQueries
	}

	var best error
	for _, host := range db.dialer.Hosts {
		session, err := connect(ctx, host)
		if err == nil {
			keys := documents.KeyColumns{Selector: db.selector}
			reader := backfill.NewReader(db.dialer, db.dialer.Connect, keys)
			reader.Session = session

			c := &documentConn{Reader: reader, session: session, dialer: db.dialer, keys: keys, traits: &db.traits}
			if err = c.setUp(ctx, checkpoint); err == nil {
				return c, nil
			}
			session.Close()
		}

		if best == nil || !kafkasync.Unreachable(err) {
			best = err
		}
	}

	return nil, best
}

// setUp applies the session settings of a backfill, with a shorter timeout. It fails if the
// server is not the primary for the checkpoint (see IsPrimaryFor).
func (c *documentConn) setUp(ctx context.Context, checkpoint source.Position) error {
	belongs, err := c.IsPrimaryFor(ctx, checkpoint)
	if err != nil {
		return err
	}
	if !belongs {
		err = faults.NewRetryableFault(fmt.Sprintf("the server at %s lacks transactions that were published, "+
			"so it is not the server whose binlog is being read", c.session.Server.Host),
			fmt.Sprintf("if a failover is in progress, wait for it to finish; otherwise add the primary to source.%s.url", c.dialer.Flavour))
		if len(c.dialer.Hosts) == 1 { // the host may alternate between servers
			return redial.OtherServer(err)
		}
		return err
	}

	own := c.session.Server.StatementTimeoutSetting(documents.Timeout)
	if c.session.MariaDB {
		// MariaDB would turn a long IN list into a subquery, and might then scan the whole table.
		own += ", in_predicate_conversion_threshold = 0"

		// The GTIDs of another member would not show whether a commit is visible on this one.
		if r, err := c.session.QueryRole(ctx); err != nil {
			return err
		} else if r.Galera.NumbersAlone() {
			own += ", " + causalReads
		}
	}

	settings := append(c.session.SessionSettingsForSelects(), "SESSION "+groupConcatSetting+", "+sqlToSetSQLMode()+", "+own)
	return c.session.Set(ctx, "preparing to load documents", settings...)
}

// IsPrimaryFor implements documents.Conn. It recognizes a former primary by either of two signs:
// the server lacks transactions of the new primary, or has become its read-only replica.
func (c *documentConn) IsPrimaryFor(ctx context.Context, checkpoint source.Position) (bool, error) {
	if checkpoint == "" {
		return true, nil
	}

	at, err := binlog.ParsePosition(checkpoint)
	switch {
	case err != nil:
		return false, err
	case (at.Kind == binlog.KindMariaDB) != c.session.MariaDB:
		return false, nil
	case at.Kind == binlog.KindFile:
		return at.File.Server == c.session.Server.UUID, nil
	case len(c.dialer.Hosts) > 1:
		readOnly, err := server.QueryRow[string](ctx, c.session, "checking whether the server accepts writes", "SELECT @@global.read_only")
		if err != nil || server.IsReadOnly(readOnly) {
			return false, err
		}
	}

	return c.session.BinlogContains(ctx, at)
}

// IsCloneOf reports whether the server is not the one with the given StreamServerID, but has the
// same server_uuid. MariaDB has none, and the nodes of a Galera cluster may share their server_id.
func (c *documentConn) IsCloneOf(id string) bool {
	uuid, _, _ := strings.Cut(id, "/")
	own := c.session.Server.Identity
	return !c.session.MariaDB && own != id && strings.HasPrefix(own, uuid+"/")
}

// sampleKeys returns the keys of the first rows of a table.
func (c *documentConn) sampleKeys(ctx context.Context, table string, limit int) (keys []documents.Key, err error) {
	var b source.Batch
	_, err = c.Next(ctx, source.Page{Table: table, Limit: limit}, &b)
	for _, row := range b.Changes {
		keys = append(keys, row.New)
	}

	return keys, err
}

// LatestCommit returns the end of the binlog. It fails if the server receives no changes, because
// reaching that end would then prove nothing.
func (db *Database) LatestCommit(ctx context.Context, checkpoint source.Position, streamServer func() *server.Pinned) (end binlog.Position, err error) {
	// After a failover, connectForDocuments skips the old primary, whose binlog ends too early.
	conn, err := db.connectForDocuments(ctx, checkpoint)
	if err != nil {
		return end, err
	}
	c := conn.session
	defer c.Close()

	r, err := db.dialer.QueryRoleAmongHosts(ctx, c)
	if err != nil {
		return end, err
	}

	if err := db.dialer.RequireChanges(c.Server.Host, r); err != nil && len(db.dialer.Hosts) > 1 {
		return end, redial.OtherServer(err) // the pipeline is about to leave this server
	} else if err != nil {
		return end, err
	}

	if from := streamServer(); r.Galera.On && from != nil && from.Server.Identity != c.Server.Identity {
		// Each member of a Galera cluster has GTIDs that the others never get.
		if c, err = from.Connect(ctx); err != nil {
			return end, redial.OtherServer(err)
		}
		defer c.Close()
	}

	if r.Galera.On {
		if err := c.Exec(ctx, "waiting for the commits of other members", "SET "+causalReads); err != nil {
			return end, err
		}
	}

	return c.CurrentPosition(ctx)
}

// causalReads makes a Galera member apply all of the cluster's commits before it runs a SELECT.
const causalReads = "SESSION wsrep_sync_wait = 1"
