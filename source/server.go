package source

import (
	"context"
	"time"
)

// Server is the database server behind a source, as a node maintains it beside the pipeline.
type Server interface {
	Repairable
	// Reach returns nil if the database answers before ctx ends and accepts a connection like that of a run.
	Reach(ctx context.Context) error
	// Guard checks that the server still has the log from at on, for a pipeline that was paused or stopped at since. Once that log is
	// gone, it returns an error of class Stop.
	Guard(ctx context.Context, at Position, since time.Time) (Kept, error)
	// Uncovered returns, by table, why changes of it may be missing although a rule captures it.
	Uncovered() map[string]error
	// KeepWritable stops publishing the tables whose rows the application cannot change because of it, as on Postgres once a table has lost its
	// primary key. The position is that of the pipeline. While the log is read, the source takes care of that itself.
	KeepWritable(ctx context.Context, from Position) error
	slots
}

// slots are the questions about replication slots, and what belongs to them. A server without slots has nothing to say.
type slots interface {
	// RetainedBytes returns the size of the log that the server keeps for the pipeline, as of the last look.
	RetainedBytes() int64
	// Withdraw returns the statement that ends the publishing of a table; "" if the database needs none.
	Withdraw(table string) string
	// RequireOwnSlot refuses to drop a slot that the pipeline has not made, given its position. The pipeline may have read another server
	// before the file was changed, and this one may have a slot of the same name for somebody else.
	RequireOwnSlot(ctx context.Context, at Position) error
	// Outdated returns the statements that drop slots which the pipeline may have had before the file was changed.
	Outdated(ctx context.Context) (statements []string, err error)
	// HasSlotOf reports whether the source reads the slot of a removed pipeline, given the positions of that one and of its own pipeline.
	HasSlotOf(pipeline string, at, own Position) bool
	// DismantleRemoved removes the slot and the publication of a removed pipeline, if they are on this server.
	DismantleRemoved(ctx context.Context, pipeline string, at Position, covered []Coverage) (here bool, left []string, err error)
}
