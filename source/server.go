package source

import (
	"context"
	"time"
)

// Server holds the maintenance operations on a source's database server that a node runs outside
// the pipeline.
type Server interface {
	Repairable
	// CheckReachable returns nil if the database accepts the kind of connection that a run needs
	// before ctx ends.
	CheckReachable(ctx context.Context) error
	// CheckLogRetained checks that the server still has the WAL or binlog from position at, for a
	// pipeline that has been paused or stopped since the given time. If not, it returns an error of
	// class Stop.
	CheckLogRetained(ctx context.Context, at Position, since time.Time) (RetainedLog, error)
	// CaptureProblems returns the tables that the config file selects but whose changes may not all
	// reach Kafka. The map holds the reason for each table name.
	CaptureProblems() map[string]error
	// UnpublishTablesWithFailingDML stops publishing tables for which publishing blocks the
	// application's writes, such as a Postgres table that has lost its primary key. from is the
	// pipeline's position. While a stream is open, the source does this itself.
	UnpublishTablesWithFailingDML(ctx context.Context, from Position) error
	slots
}

// slots holds the operations on replication slots and publications. They do nothing on a server
// without slots.
type slots interface {
	// RetainedBytes returns the size of the WAL that the server retained for the pipeline at the
	// last check.
	RetainedBytes() int64
	// UnpublishTableSQL returns the statement that stops publishing a table; "" if the database
	// needs none.
	UnpublishTableSQL(table string) string
	// RequireOwnSlot returns an error if the pipeline did not create the configured slot. The
	// argument at is the pipeline's position, which identifies the server that it has read. The
	// config file may point to a different server by now, on which another client has a slot of the
	// same name.
	RequireOwnSlot(ctx context.Context, at Position) error
	// DropOldSlotsSQL returns the statements that drop slots which the pipeline may have used under
	// an earlier config.
	DropOldSlotsSQL(ctx context.Context) (statements []string, err error)
	// UsesSlotOfRemovedPipeline reports whether this source reads the slot of another pipeline,
	// which was removed from the config file. The two positions, of the removed pipeline and of
	// this source's pipeline, show whether both read the same server.
	UsesSlotOfRemovedPipeline(removedPipeline string, removedPos, ownPos Position) bool
	// DropObjectsOfPipeline removes the slot and the publication of a removed pipeline, if they are
	// on this server.
	DropObjectsOfPipeline(ctx context.Context, pipeline string, at Position, covered []Coverage) (here bool, left []string, err error)
}
