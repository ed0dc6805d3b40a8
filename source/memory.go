package source

import (
	"context"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// PipelineState gives a source access to its state in Raft (other than its position) and to the
// pipeline's lease. A write returns once a quorum has stored it, and fails if the lease has since
// been granted to another run of the pipeline.
type PipelineState interface {
	SetupRecord
	CaptureState
	MigrationState
	Lease
}

// SetupRecord records that the pipeline is about to create its objects, such as a replication slot,
// on the database server. After a crash, the record shows that an existing slot is the pipeline's
// own. See Source.PrepareFirstStart.
type SetupRecord interface {
	// ServerSetupStarted reports whether an earlier run has called MarkServerSetupStarted, and so
	// may have created objects on the database server.
	ServerSetupStarted() bool
	// MarkServerSetupStarted returns once a quorum has recorded that this run is about to set up
	// the database server.
	MarkServerSetupStarted(ctx context.Context) error
	// SlotClaim returns the claim that was saved last. It is zero if there is none.
	SlotClaim() SlotClaim
	// SaveSlotClaim returns once a quorum has stored the claim.
	SaveSlotClaim(ctx context.Context, claim SlotClaim) error
}

// SlotClaim names the replication slot that is a pipeline's own. The config file cannot tell that,
// because it may be edited to name another program's slot.
type SlotClaim struct {
	Name   string
	Server string // the system identifier
}

// CaptureState stores which tables are captured, and which of their changes were missed (gaps).
type CaptureState interface {
	// CapturedTables returns the list of captured tables, each with the position at which its
	// capture began. The list includes tables whose capture is interrupted. The caller may modify
	// the slice.
	CapturedTables() []Coverage
	// SaveCapturedTables atomically replaces the list of captured tables and records the given
	// ranges of missed changes.
	SaveCapturedTables(ctx context.Context, covered []Coverage, gaps []Gap) error
	// SourceSpecificState returns the last value passed to SetSourceSpecificState, or "". The MySQL
	// source saves its last binlog file position here. The Postgres source saves the name of its
	// slot; an old checkpoint may have a WAL position instead.
	SourceSpecificState() Position
	// PositionMinutesAgo returns the pipeline's position of a few minutes ago, or its current
	// position if no older one is known. A source uses the result if the server lacks the current
	// position. If the server has the older position, it has lost only its newest WAL or binlog.
	// Otherwise the server is a stale standby or a restored copy.
	PositionMinutesAgo() Position
	// SetSourceSpecificState sets the value that SourceSpecificState returns. The value takes
	// effect at once, but is persisted only with the next checkpoint.
	SetSourceSpecificState(p Position)
}

// MigrationState stores what a source needs to find the effects of migrations.
type MigrationState interface {
	// Definitions returns what SaveDefinitions has stored, in the format of package definition. It
	// returns "" if a part of the WAL or binlog has since been skipped.
	Definitions() string
	SaveDefinitions(ctx context.Context, encoded string) error

	// DefinitionsHorizon returns what SaveDefinitionsHorizon has stored: DDL that the definitions
	// do not show yet is newer than that Horizon.
	DefinitionsHorizon() Horizon
	SaveDefinitionsHorizon(ctx context.Context, h Horizon) error

	// AddNotices stores notices, each in place of its table's last one.
	AddNotices(ctx context.Context, notices []Notice) error
}

// Lease describes the lease that entitles this node to run the pipeline.
type Lease interface {
	// ClusterID returns the cluster's id.
	ClusterID() string
	// LeaseEpoch returns the lease's epoch, which increases each time the lease is granted.
	LeaseEpoch() uint64
	// HeldSinceEpoch returns the oldest epoch since which this process has been granted each lease.
	HeldSinceEpoch() uint64
	// VerifyLease asks a Raft quorum whether this node may still run the pipeline. A nil result
	// means that, at the time of the call, the pipeline's lease had not been granted again.
	VerifyLease(ctx context.Context) error
}

// Coverage is an entry in the list of captured tables. It states that every change of the table is
// published, starting at the position Since.
type Coverage struct {
	Table string // as the source names it: "public.products"
	// ID distinguishes the table from another table of the same name. It also changes if publishing
	// of the table is interrupted. Only the source interprets it.
	ID string
	// Since is the position at which capture of the table began; "" for the pipeline's start.
	Since Position
	// Until is the position at which capture of the table was interrupted; "" if it was not. When
	// capture resumes, the changes in between are a Gap.
	Until Position
	// ListedAt is the Unix time at which the name joined the list, or 0 if it was there from the
	// start. Package drop sets it.
	ListedAt int64

	// The other fields are zero unless the table was dropped. See Drop.
	DropTime  int64 // Unix time
	DropState DropState
	DropKey   ColumnList
	RenamedTo string // the name that the table got, if it was only renamed
}

// TablesOf returns the name of every entry, whether or not its table is still captured.
func TablesOf(covered []Coverage) []string {
	return slicesx.Map(covered, func(c Coverage) string { return c.Table })
}

// NoticeLifetime is how long a Notice is shown.
const NoticeLifetime = 7 * 24 * time.Hour

// Notice records that consumers may hold rows which a table has lost in a routine operation, such
// as the removal of an old partition. Unlike a Gap, it starts no backfill and raises no alert.
type Notice struct {
	Table string    `json:"table"`
	Cause string    `json:"cause"`
	Since time.Time `json:"since"`
}
