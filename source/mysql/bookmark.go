package mysql

import (
	"context"

	"github.com/kafkasync/kafkasync/internal/lib/redial"
	"github.com/kafkasync/kafkasync/source"
)

// NewCaughtUpCheck implements source.CatchUpChecker. It returns a function that reports whether a
// position has reached the current end of the binlog.
func (s *Source) NewCaughtUpCheck(ctx context.Context, checkpoint source.Position) (func(source.Position) bool, error) {
	// After a failover, connectForDocuments skips the old primary, whose binlog ends too early.
	c, err := s.connectForDocuments(ctx, checkpoint)
	if err != nil {
		return nil, s.withPipelineName(err)
	}
	defer c.session.close()
	end, err := s.latestCommit(ctx, c.session)
	if err != nil {
		return nil, s.withPipelineName(err)
	}
	return func(p source.Position) bool {
		at, err := parsePosition(p)
		return err == nil && at.hasReached(end)
	}, nil
}

// latestCommit returns the end of the binlog. It fails if the server receives no changes, because
// reaching that end would then prove nothing.
func (s *Source) latestCommit(ctx context.Context, c *session) (position, error) {
	r, err := s.queryRoleAmongHosts(ctx, c)
	if err != nil {
		return position{}, err
	}
	if err := s.requireChanges(c.server.host, r); err != nil && len(s.address.hosts) > 1 {
		return position{}, redial.OtherServer(err) // the pipeline is about to leave this server
	} else if err != nil {
		return position{}, err
	}
	if from := s.streamServer.Load(); r.galera.on && from != nil && from.identity != c.server.identity {
		// Each member of a Galera cluster has GTIDs that the others never get.
		if c, err = (binlogServer{s, *from}).connect(ctx); err != nil {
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
