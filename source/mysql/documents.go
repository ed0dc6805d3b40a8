package mysql

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/gtid"
	"github.com/kafkasync/kafkasync/internal/lib/redial"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/documents"
	"github.com/kafkasync/kafkasync/source/faults"
	"github.com/kafkasync/kafkasync/source/mysql/rows"
)

// database runs the queries of stores on the servers of a URL.
type database struct {
	dialer   *dialer
	selector source.Selector
}

// newDatabase returns a database whose tables are keyed as the selector says. It does not connect.
func newDatabase(d *dialer, selector source.Selector) *database { return &database{d, selector} }

// documentConn implements documents.Conn.
type documentConn struct {
	source.Reader // reads the keys of a table over session, and closes session

	session *session
	dialer  *dialer
	keys    source.Selector
	packet  packetBuffer
	buffer  rows.Buffer
}

// NewLoader returns a document loader without connecting. checkpoint returns the pipeline's
// committed position, or "" to accept any primary.
func (s *Source) NewLoader(checkpoint func() source.Position) source.Loader {
	return s.queries.newLoader(checkpoint)
}

func (db *database) newLoader(checkpoint func() source.Position) *documents.Loader[*documentConn] {
	return documents.New(documents.Database[*documentConn]{Connect: db.connectForDocuments, Watch: newCommitVisibilityCheck, Explain: db.dialer.withPipelineName, Selector: db.selector, Replica: db.readReplicaCallbacks()}, checkpoint)
}

// connectForDocuments connects to the first server of the URL that accepts writes and has all
// transactions of the checkpoint.
func (db *database) connectForDocuments(ctx context.Context, checkpoint source.Position) (*documentConn, error) {
	return redial.Find(func() (*documentConn, error) { return db.tryHostsForDocuments(ctx, checkpoint) })
}

func (db *database) tryHostsForDocuments(ctx context.Context, checkpoint source.Position) (*documentConn, error) {
	var best error
	for _, host := range db.dialer.hosts {
		session, err := db.dialer.tryHost(ctx, host)
		if err == nil {
			keys := documents.KeyColumns{Selector: db.selector}
			reader := newReader(db.dialer, db.dialer.connect, keys)
			reader.session = session

			c := &documentConn{Reader: reader, session: session, dialer: db.dialer, keys: keys}
			if err = c.setUp(ctx, checkpoint); err == nil {
				return c, nil
			}
			session.close()
		}

		if best == nil || !kafkasync.Unreachable(err) {
			best = err
		}
	}

	return nil, best
}

// setUp applies the session settings of a backfill, plus a statement timeout. It fails if the
// server is not the primary for the checkpoint (see IsPrimaryFor).
func (c *documentConn) setUp(ctx context.Context, checkpoint source.Position) error {
	belongs, err := c.IsPrimaryFor(ctx, checkpoint)
	if err != nil {
		return err
	}
	if !belongs {
		err = faults.NewRetryableFault(fmt.Sprintf("the server at %s lacks transactions that were published, "+
			"so it is not the server whose binlog is being read", c.session.server.host),
			fmt.Sprintf("if a failover is in progress, wait for it to finish; otherwise add the primary to source.%s.url", c.dialer.flavour))
		if len(c.dialer.hosts) == 1 { // the host may alternate between servers
			return redial.OtherServer(err)
		}
		return err
	}
	own := fmt.Sprintf("max_execution_time = %d", documents.Timeout.Milliseconds())
	if c.session.mariaDB() {
		// MariaDB would turn a long IN list into a subquery, and might then scan the whole table.
		own = fmt.Sprintf("max_statement_time = %g, in_predicate_conversion_threshold = 0", documents.Timeout.Seconds())
		// The GTIDs of another member would not show whether a commit is visible on this one.
		if r, err := c.session.queryRole(ctx); err != nil {
			return err
		} else if r.galera.numbersAlone() {
			own += ", " + causalReads
		}
	}
	if err := c.session.set(ctx, "preparing to load documents", append(c.session.sessionSettingsForSelects(), "SESSION "+groupConcatSetting+", "+sqlToSetSQLMode()+", "+own)...); err != nil {
		return err
	}
	return nil
}

// IsPrimaryFor implements documents.Conn. It recognizes a former primary by either of two signs:
// the server lacks transactions of the new primary, or has become its read-only replica.
func (c *documentConn) IsPrimaryFor(ctx context.Context, checkpoint source.Position) (bool, error) {
	if checkpoint == "" {
		return true, nil
	}
	at, err := parsePosition(checkpoint)
	switch {
	case err != nil:
		return false, err
	case (at.kind == kindMariaDB) != c.session.mariaDB():
		return false, nil
	case at.kind == kindFile:
		return at.file.server == c.session.server.uuid, nil
	case len(c.dialer.hosts) > 1:
		rows, err := c.session.queryStrings(ctx, "checking whether the server accepts writes", "SELECT @@global.read_only")
		if err != nil || isReadOnly(rows[0][0]) {
			return false, err
		}
	}
	return c.session.binlogContains(ctx, at)
}

// StreamServerID implements source.ServerIdentifier.
func (s *Source) StreamServerID() string {
	if from := s.streamServer.Load(); from != nil {
		return from.server.identity
	}
	return ""
}

// IsCloneOf reports whether the server is not the one with the given StreamServerID, but has the
// same server_uuid. MariaDB has none, and the nodes of a Galera cluster may share their server_id.
func (c *documentConn) IsCloneOf(id string) bool {
	uuid, _, _ := strings.Cut(id, "/")
	own := c.session.server.identity
	return !c.session.mariaDB() && own != id && strings.HasPrefix(own, uuid+"/")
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

// commitWatch polls a server until some commits are visible to other sessions.
type commitWatch struct {
	commits []source.Commit // each has a position

	// State from earlier polls of the same server.
	server string
	waits  *semiSyncCounters
	end    *transactionEnd
}

// newCommitVisibilityCheck implements documents.Database.Watch. It returns a check of whether other
// sessions can see the commits.
func newCommitVisibilityCheck(commits []source.Commit) documents.VisibilityCheck[*documentConn] {
	w := &commitWatch{}
	for i, c := range commits {
		if c.Pos != "" && (i == 0 || c.Pos != commits[i-1].Pos) {
			w.commits = append(w.commits, c)
		}
	}
	if len(w.commits) == 0 {
		return nil
	}
	return func(ctx context.Context, c *documentConn) (documents.Visibility, error) {
		if identity := c.session.server.identity; identity != w.server {
			w.server, w.waits, w.end = identity, nil, nil
		}
		switch {
		case c.session.mariaDB():
			return w.pollVisibilityOnMariaDB(ctx, c.session)
		case c.session.server.gtid:
			return w.pollVisibilityByGTID(ctx, c.session)
		}
		return w.pollVisibilityWithoutGTIDs(ctx, c.session)
	}
}

// pollVisibilityByGTID checks whether the awaited commits are visible on MySQL, by looking for
// their GTIDs in gtid_executed. If some are not there, a second query checks whether they are still
// committing (gtid_owned). A transaction that commits between these two queries is in neither
// result, and appears to be missing until the next poll.
func (w *commitWatch) pollVisibilityByGTID(ctx context.Context, c *session) (a documents.Visibility, err error) {
	done, err := c.queryLastCommittedPosition(ctx)
	if err != nil {
		return a, err
	}
	for _, commit := range w.commits {
		if id, err := gtid.ParseSet(commit.Pos); err == nil && !done.set.Contains(id) {
			// The server has not committed this GTID. Positions that do not parse are ignored: they
			// are from before GTIDs were enabled.
			a.Lacked = append(a.Lacked, commit)
		}
	}
	if len(a.Lacked) == 0 {
		return a, nil
	}
	committing, err := c.queryCommittingGTIDs(ctx)
	a.Running = slices.ContainsFunc(a.Lacked, func(commit source.Commit) bool {
		return slices.ContainsFunc(committing, func(id string) bool { return strings.HasPrefix(id, commit.Pos+"#") })
	})
	return a, err
}

// pollVisibilityWithoutGTIDs checks whether the awaited commits have become visible to queries. It
// is for MySQL servers that have GTIDs turned off. Such a server shows only how many commit groups
// are waiting for a semi-sync replica.
func (w *commitWatch) pollVisibilityWithoutGTIDs(ctx context.Context, c *session) (documents.Visibility, error) {
	now, err := c.querySemiSyncCounters(ctx)
	if err != nil {
		return documents.Visibility{}, err
	}
	if w.waits == nil {
		w.waits = &now
	}
	return documents.Visibility{Running: !now.allFinishedSince(*w.waits)}, nil
}

// pollVisibilityOnMariaDB checks whether MariaDB has committed everything that was in its binlog at
// the first poll. MariaDB does not show which GTIDs are committed.
func (w *commitWatch) pollVisibilityOnMariaDB(ctx context.Context, c *session) (a documents.Visibility, err error) {
	// While commits wait for an unavailable replica, querying the end of the binlog would block and
	// tie up a connection.
	now, err := c.querySemiSyncCounters(ctx)
	if err != nil {
		return a, err
	}
	stuck := now.waiting > 0 && (w.waits == nil || now.ended == w.waits.ended)
	if w.waits = &now; stuck {
		return documents.Visibility{Running: true}, nil
	}
	_, history, replicated, err := c.missingGTIDs(ctx, gtid.MariaPosition{})
	if err != nil {
		return a, err
	}
	for _, commit := range w.commits {
		if id, err := gtid.ParseMariaPosition(commit.Pos); err == nil && len(history.UnknownGTIDs(id)) > 0 && !replicated.Reached(id) {
			a.Lacked = append(a.Lacked, commit)
		}
	}
	if w.end == nil {
		file, at, err := c.binlogEnd(ctx)
		if err != nil {
			return a, err
		}
		w.end = &transactionEnd{at: position{kind: kindMariaDB}, file: file, offset: at}
	}
	done, err := c.queryLastCommittedPosition(ctx)
	a.Running = !done.includes(w.end)
	return a, err
}
