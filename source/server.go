package source

import (
	"context"
	"errors"
	"time"

	"github.com/kafkasync/kafkasync"
)

// Server holds the maintenance operations on a source's database server. A node runs them
// separately from the pipeline.
type Server interface {
	Repairable
	// CheckReachable returns nil if a connection like the pipeline's can be opened before ctx ends.
	CheckReachable(ctx context.Context) error
	// CheckLogRetained returns an error of class Stop if the server has discarded WAL or binlog
	// that is needed to resume from the position `at`. since is when the pipeline was paused or
	// stopped.
	CheckLogRetained(ctx context.Context, at Position, since time.Time) (RetainedLog, error)
	// CaptureProblems returns the tables that the config file selects but whose changes may not all
	// reach Kafka. The map holds the reason for each table name.
	CaptureProblems() map[string]error
	// UnpublishTablesWithFailingDML stops publishing each table that the application cannot write
	// while it is published, such as a Postgres table that has lost its primary key. from is the
	// pipeline's position. While a stream is open, the source does this itself.
	UnpublishTablesWithFailingDML(ctx context.Context, from Position) error
	// NewCaughtUpCheck reads the current end of the WAL or binlog, on the server that the
	// checkpoint came from. The returned function reports whether a position is past every
	// transaction that was committed before this call. NewCaughtUpCheck may be called while a
	// stream is open.
	NewCaughtUpCheck(ctx context.Context, checkpoint Position) (passed func(Position) bool, err error)
	// StreamServerID identifies the server of the latest stream; "" before the first. Unlike a
	// position, it differs between a disk clone and its original. It may change at a restart.
	StreamServerID() string
	slotManager
}

// Warner is a Server that also reports on other servers and on settings.
type Warner interface {
	// Warnings returns the problems that do not end the stream, and advice that may not apply.
	Warnings() (problems []kafkasync.Fault, notes []string)
}

// SlotAdopter is a Server with replication slots.
type SlotAdopter interface {
	// AdoptSlotWithoutGap claims the configured slot, and binds the captured tables to the tables
	// of the same names on its server. It returns the slot's position, which the caller commits. It
	// proves nothing: an operator has vouched that the slot begins where the checkpoint ends.
	AdoptSlotWithoutGap(ctx context.Context, memory PipelineState) (Position, error)
}

// IdentityResetter is a Server whose tables may have been set to log more than their keys.
type IdentityResetter interface {
	// ResetIdentitySQL returns the statements that undo that for those of a dropped pipeline's
	// tables that no other reader of the log can need it for.
	ResetIdentitySQL(ctx context.Context, tables []string) ([]string, error)
}

// slotManager holds the operations on replication slots and publications. They do nothing on a
// server without slots.
type slotManager interface {
	// RetainedBytes returns the size of the WAL that the server retained for the pipeline at the
	// last check.
	RetainedBytes() int64
	// UnpublishTableSQL returns the statement that stops publishing a table; "" if the database
	// needs none.
	UnpublishTableSQL(table string) string
	// RequireOwnSlot returns an error if the pipeline did not create the configured slot. That can
	// happen if the config file now names another slot, or another server that has a slot of the
	// same name. The pipeline's position, at, identifies the server that the pipeline has read.
	RequireOwnSlot(ctx context.Context, at Position, memory PipelineState) error
	// DropFormerSlot drops the slot that the pipeline has read up to at, if that is no longer the
	// configured slot of the configured database, and nobody else has read it since.
	DropFormerSlot(ctx context.Context, at Position, memory PipelineState) error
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

// ProbeBytes is how much Server.CheckReachable sends and receives. It is more than any packet
// holds, because a path with a wrong MTU drops only full packets.
const ProbeBytes = 10_000

// SilenceReporter is the part of a Stream that knows when it last heard from its server.
type SilenceReporter interface {
	// Silence returns how long the server has sent nothing on any of the stream's connections. It
	// is at most about a second while the server is well. Any goroutine may call it.
	Silence() time.Duration
}

// ReplicaLagReporter is a stream whose server may apply the changes of other servers.
type ReplicaLagReporter interface {
	// ReplicaLag returns how far the server is behind those servers, or 0. It does not block, and
	// may be called from any goroutine.
	ReplicaLag() time.Duration
}

// CascadeFollower is a Server that can add the changes which foreign keys make without logging
// them.
type CascadeFollower interface {
	// Cascades does not block. follows is false if the pipeline has `cascades: off`.
	Cascades() (_ Cascades, follows bool)
}

// CascadesOf is CascadeFollower.Cascades for any source.
func CascadesOf(s any) (_ Cascades, follows bool) {
	if follower, ok := s.(CascadeFollower); ok {
		return follower.Cascades()
	}
	return Cascades{}, false
}

// Cascades is the state of a CascadeFollower. A cascade is the delete or the key change of one
// parent row, for one foreign key. The counts begin with the process.
type Cascades struct {
	Followed, Missed uint64
	RowsRead         uint64 // by all lookups

	Views      int // the read views that are open
	OldestView time.Duration

	// Incomplete means that the stores may not be told of some cascades, and need periodic passes.
	Incomplete bool
	// Problems keep some cascades from being followed. They are only advice, unless Insists is set
	// by `cascades: follow`.
	Problems []kafkasync.Fault
	Insists  bool
}

// ErrMayBeDemoted marks a capture problem that is only a warning: the server has every change,
// unless another one has become the primary.
var ErrMayBeDemoted = errors.New("if another server has taken over, its changes are not published")

// RulesOnlyError is a capture problem that affects the table's rule, but no store that reads it.
type RulesOnlyError struct{ Err error }

func (e RulesOnlyError) Error() string { return e.Err.Error() }

func (e RulesOnlyError) Unwrap() error { return e.Err }
