package mysql

import (
	"context"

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
	end, err := c.session.currentPosition(ctx, s.mariaDB())
	if err != nil {
		return nil, s.withPipelineName(err)
	}
	return func(p source.Position) bool {
		at, err := parsePosition(p)
		return err == nil && at.hasReached(end)
	}, nil
}

// MayLoadBeforeVisible implements source.EarlyLoader. It reports whether a query may read a row
// before the row's change is visible. That can happen on MySQL without GTIDs, where the server does
// not show whether a given transaction is visible.
func (*Source) MayLoadBeforeVisible(checkpoint source.Position) bool {
	at, err := parsePosition(checkpoint)
	return err != nil || at.kind == kindFile
}
