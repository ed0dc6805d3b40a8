package query

import (
	"context"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/internal/lib/gtid"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/documents"
	"github.com/kafkasync/kafkasync/source/mysql/binlog"
	"github.com/kafkasync/kafkasync/source/mysql/server"
)

// commitWatch polls a server until some commits are visible to other sessions.
type commitWatch struct {
	commits []source.Commit // each has a position

	// State from earlier polls of the same server.
	server string
	waits  *server.SemiSyncCounters
	end    *binlog.TransactionEnd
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
		if identity := c.session.Server.Identity; identity != w.server {
			w.server = identity
			w.waits = nil
			w.end = nil
		}

		switch {
		case c.session.MariaDB:
			return w.pollVisibilityOnMariaDB(ctx, c.session)
		case c.session.Server.GTID:
			return w.pollVisibilityByGTID(ctx, c.session)
		}
		return w.pollVisibilityWithoutGTIDs(ctx, c.session)
	}
}

// pollVisibilityByGTID checks whether the awaited commits are visible on MySQL, by looking for
// their GTIDs in gtid_executed. If some are not there, a second query checks whether they are still
// committing (gtid_owned). A transaction that commits between these two queries is in neither
// result, and appears to be missing until the next poll.
func (w *commitWatch) pollVisibilityByGTID(ctx context.Context, c *server.Session) (a documents.Visibility, err error) {
	done, err := c.QueryLastCommittedPosition(ctx)
	if err != nil {
		return a, err
	}

	a.Lacked = commitsOutside(done.Set, w.commits)
	if len(a.Lacked) == 0 {
		return a, nil
	}

	committing, err := c.QueryCommittingGTIDs(ctx)
	a.Running = slices.ContainsFunc(a.Lacked, func(commit source.Commit) bool {
		return slices.ContainsFunc(committing, func(id string) bool { return strings.HasPrefix(id, commit.Pos+"#") })
	})

	return a, err
}

// commitsOutside returns the commits whose GTIDs are not in a set. It ignores positions that do not
// parse: they are from before GTIDs were enabled.
func commitsOutside(executed gtid.Set, commits []source.Commit) (outside []source.Commit) {
	for _, commit := range commits {
		if id, err := gtid.ParseSet(commit.Pos); err == nil && !executed.Contains(id) {
			outside = append(outside, commit)
		}
	}
	return outside
}

// pollVisibilityWithoutGTIDs checks whether the awaited commits have become visible to queries. It
// is for MySQL servers that have GTIDs turned off. Such a server shows only how many commit groups
// are waiting for a semi-sync replica.
func (w *commitWatch) pollVisibilityWithoutGTIDs(ctx context.Context, c *server.Session) (documents.Visibility, error) {
	now, err := c.QuerySemiSyncCounters(ctx)
	if err != nil {
		return documents.Visibility{}, err
	}

	if w.waits == nil {
		w.waits = &now
	}
	return documents.Visibility{Running: !now.AllFinishedSince(*w.waits)}, nil
}

// pollVisibilityOnMariaDB checks whether MariaDB has committed everything that was in its binlog at
// the first poll. MariaDB does not show which GTIDs are committed.
func (w *commitWatch) pollVisibilityOnMariaDB(ctx context.Context, c *server.Session) (a documents.Visibility, err error) {
	// While commits wait for an unavailable replica, querying the end of the binlog would block and
	// tie up a connection.
	now, err := c.QuerySemiSyncCounters(ctx)
	if err != nil {
		return a, err
	}

	stuck := now.Waiting > 0 && (w.waits == nil || now.Ended == w.waits.Ended)
	w.waits = &now
	if stuck {
		return documents.Visibility{Running: true}, nil
	}

	state, err := c.QueryMariaState(ctx)
	if err != nil {
		return a, err
	}
	for _, commit := range w.commits {
		id, err := gtid.ParseMariaPosition(commit.Pos)
		if err == nil && len(state.History.UnknownGTIDs(id)) > 0 && !state.Replicated.Reached(id) {
			a.Lacked = append(a.Lacked, commit)
		}
	}

	if w.end == nil {
		end, err := c.BinlogEnd(ctx)
		if err != nil {
			return a, err
		}
		w.end = &end
	}

	done, err := c.QueryLastCommittedPosition(ctx)
	a.Running = !done.Includes(w.end)
	return a, err
}
