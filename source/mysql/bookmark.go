package mysql

import (
	"context"

	"github.com/kafkasync/kafkasync/internal/lib/redial"
	"github.com/kafkasync/kafkasync/source"
)

// NewCaughtUpCheck implements source.CatchUpChecker. It returns a function that reports whether a
// position has reached the current end of the binlog.
func (s *Source) NewCaughtUpCheck(ctx context.Context, checkpoint source.Position) (func(source.Position) bool, error) {
	end, err := s.queries.latestCommit(ctx, checkpoint, s.streamServer.Load)
	if err != nil {
		return nil, s.dialer.withPipelineName(err)
	}
	return func(p source.Position) bool {
		at, err := parsePosition(p)
		return err == nil && at.hasReached(end)
	}, nil
}

// latestCommit returns the end of the binlog. It fails if the server receives no changes, because
// reaching that end would then prove nothing.
func (db *database) latestCommit(ctx context.Context, checkpoint source.Position, streamServer func() *binlogServer) (position, error) {
	// After a failover, connectForDocuments skips the old primary, whose binlog ends too early.
	conn, err := db.connectForDocuments(ctx, checkpoint)
	if err != nil {
		return position{}, err
	}
	c := conn.session
	defer c.close()

	r, err := db.dialer.queryRoleAmongHosts(ctx, c)
	if err != nil {
		return position{}, err
	}
	if err := db.dialer.requireChanges(c.server.host, r); err != nil && len(db.dialer.hosts) > 1 {
		return position{}, redial.OtherServer(err) // the pipeline is about to leave this server
	} else if err != nil {
		return position{}, err
	}
	if from := streamServer(); r.galera.on && from != nil && from.server.identity != c.server.identity {
		// Each member of a Galera cluster has GTIDs that the others never get.
		if c, err = from.connect(ctx); err != nil {
			return position{}, redial.OtherServer(err)
		}
		defer c.close()
	}
	if r.galera.on {
		if err := c.exec(ctx, "waiting for the commits of other members", "SET "+causalReads); err != nil {
			return position{}, err
		}
	}
	return c.currentPosition(ctx)
}

// causalReads makes a Galera member apply all of the cluster's commits before it runs a SELECT.
const causalReads = "SESSION wsrep_sync_wait = 1"

// MayLoadBeforeVisible implements source.EarlyLoader. It reports whether a query may read a row
// before the row's change is visible. That can happen on MySQL without GTIDs, where the server does
// not show whether a given transaction is visible.
func (*Source) MayLoadBeforeVisible(checkpoint source.Position) bool {
	at, err := parsePosition(checkpoint)
	return err != nil || at.kind == kindFile
}
