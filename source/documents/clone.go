package documents

import (
	"context"

	"github.com/kafkasync/kafkasync/internal/lib/redial"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/faults"
)

// FollowServer implements source.Loader.
func (l *Loader[C]) FollowServer(id string) { l.FollowStream(func() string { return id }) }

// FollowStream is FollowServer for a loader in the pipeline's own process.
func (l *Loader[C]) FollowStream(serverID func() string) { l.server.Store(&serverID) }

func (l *Loader[C]) isOnClone(conn C) bool {
	id := (*l.server.Load())()
	return id != "" && conn.IsCloneOf(id)
}

// connect opens a connection to the server that the pipeline reads.
func (l *Loader[C]) connect(ctx context.Context, checkpoint source.Position) (conn C, err error) {
	for range redial.Attempts {
		conn, err = l.db.Connect(ctx, checkpoint)
		if err != nil || !l.isOnClone(conn) {
			return conn, err
		}
		_ = conn.Close() // a read-only connection has nothing to lose
	}
	return conn, faults.NewRetryableFault("the database's address leads to a different server than the one that the pipeline reads",
		"no action is needed during a switchover or restart; otherwise use an address that leads to one server")
}
