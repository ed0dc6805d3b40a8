package postgres

import (
	"cmp"
	"context"
	"time"

	"github.com/kafkasync/kafkasync/source"
)

// NewCaughtUpCheck implements source.CatchUpChecker. It writes a heartbeat, and the returned
// function reports whether a position is past that heartbeat. The current end of the WAL would not
// do as a target, because the last WAL records may never advance a stream's position.
func (s *Source) NewCaughtUpCheck(ctx context.Context, checkpoint source.Position) (func(source.Position) bool, error) {
	server, err := parseCheckpoint(checkpoint)
	if err != nil {
		return nil, s.withPipelineName(err)
	}
	conn, err := connect(ctx, pinToServer(s.conn, server))
	if err != nil {
		return nil, s.withPipelineName(err)
	}
	defer closeConn(ctx, conn)
	mark, err := emitLogicalMessage(ctx, conn, "")
	if err != nil {
		return nil, s.withPipelineName(err)
	}
	return func(p source.Position) bool {
		at, err := parsePosition(p)
		return err == nil && at.system == server.system && at.lsn > mark
	}, nil
}

// LastCatalogPollTime implements source.CatalogPoller.
func (s *Source) LastCatalogPollTime() time.Time {
	return *cmp.Or(s.catalogPolledAt.Load(), &time.Time{})
}
