package query

import (
	"context"
	"errors"

	"github.com/kafkasync/kafkasync/internal/lib/gtid"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/documents"
	"github.com/kafkasync/kafkasync/source/faults"
	"github.com/kafkasync/kafkasync/source/mysql/binlog"
	"github.com/kafkasync/kafkasync/source/mysql/server"
)

// readReplicaCallbacks returns the callbacks for loading documents from the read replica at
// Config.ReadURL, or nil if none is configured.
func (db *Database) readReplicaCallbacks() *documents.Replica[*documentConn] {
	open := db.dialer.ReadReplica()
	if open == nil {
		return nil
	}

	return &documents.Replica[*documentConn]{
		Connect: func(ctx context.Context) (*documentConn, error) {
			replica, err := open()
			if err != nil {
				return nil, err
			}
			return NewDatabase(replica, db.selector).connectPinned(ctx)
		},
		Mark:        (*documentConn).readMark,
		Replayed:    (*documentConn).replicaPosition,
		Contains:    (*documentConn).binlogContainsPosition,
		DivergedFix: "point read_url at a replica of the primary that has no errant transactions (GTIDs that the primary lacks)",
	}
}

func (db *Database) connectPinned(ctx context.Context) (*documentConn, error) {
	c, err := db.connectForDocuments(ctx, "")
	if err != nil {
		return nil, err
	}

	if err := c.pin(ctx); err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return c, nil
}

// readMark returns the end of the primary's binlog, which a replica must reach before it is
// queried. It implements documents.Replica.Mark.
func (c *documentConn) readMark(ctx context.Context, commits []source.Commit) (documents.Mark, error) {
	if !c.session.Server.GTID {
		return documents.Mark{}, faults.NewRetryableFault(
			"the primary assigns no GTIDs, so a replica's position cannot be checked",
			"set gtid_mode to ON, or remove read_url")
	}
	if c.session.MariaDB {
		return c.readMariaMark(ctx, commits)
	}

	at, err := c.session.CurrentPosition(ctx)
	sees := func(commits []source.Commit) bool { return len(commitsOutside(at.Set, commits)) == 0 }
	return documents.Mark{At: at.Encode(), Sees: sees}, err
}

// readMariaMark checks the commits first, and all together: MariaDB's position includes
// transactions that are not visible yet.
func (c *documentConn) readMariaMark(ctx context.Context, commits []source.Commit) (_ documents.Mark, err error) {
	var visibility documents.Visibility
	if check := newCommitVisibilityCheck(commits); check != nil {
		if visibility, err = check(ctx, c); err != nil {
			return documents.Mark{}, err
		}
	}

	at, err := c.session.CurrentPosition(ctx)
	return documents.Mark{At: at.Encode(), Sees: func([]source.Commit) bool { return visibility.All() }}, err
}

// replicaPosition returns the GTIDs that a replica has applied, and whether they include
// primaryEnd. It implements documents.Replica.Replayed. MariaDB's gtid_current_pos includes the
// replica's own writes, and needs no binlog.
func (c *documentConn) replicaPosition(ctx context.Context, primaryEnd source.Position) (source.Position, bool, error) {
	at, err := binlog.ParsePosition(primaryEnd)
	if err != nil {
		return "", false, err
	}

	own := binlog.Position{Kind: at.Kind}
	variable := "gtid_executed"
	if c.session.MariaDB {
		variable = "gtid_current_pos"
	}

	text, err := server.QueryRow[string](ctx, c.session, "reading the replica's GTIDs", "SELECT @@global."+variable+" FROM DUAL WHERE "+c.pinned("TRUE"))
	switch {
	case isOtherServer(err):
		return "", false, documents.OtherServerFault()
	case err != nil:
		return "", false, err
	case c.session.MariaDB:
		own.Maria, err = gtid.ParseMariaPosition(text)
	default:
		own.Set, err = gtid.ParseSet(text)
	}

	return own.Encode(), own.HasReached(at), server.Classify(err, "parsing "+variable)
}

// binlogContainsPosition reports whether the primary's binlog contains a replica's position. It
// implements documents.Replica.Contains.
func (c *documentConn) binlogContainsPosition(ctx context.Context, replayed source.Position) (bool, error) {
	at, err := binlog.ParsePosition(replayed)
	if err != nil {
		return false, err
	}
	return c.session.BinlogContains(ctx, at)
}
