package source

// Gap records that changes of a table may not have been published, so all of its rows must be
// resent.
type Gap struct {
	Table string
	From  Position // "": the table's beginning
	// To is the position at which the gap was detected. It distinguishes gaps of the same table.
	To    Position
	Cause string  // text for an operator; no code may depend on it
	Kind  GapKind `json:",omitempty"`
	// Since is the Unix time at which a routine gap was recorded, or the first one that it has
	// replaced. The pipeline sets it. It is 0 for other gaps.
	Since int64 `json:",omitempty"`
}

// GapKind says what a Gap stands for, as far as its repair depends on that. The values are stored.
type GapKind string

// The values of GapKind.
const (
	// GapMissed is any loss of changes that has no kind of its own.
	GapMissed GapKind = ""
	// GapInitial requests the initial snapshot of a table. It does not stand for missed changes,
	// but for the rows that existed when the pipeline first started.
	GapInitial GapKind = "initial"
	// GapRecreated is for a table that was dropped and created again. The application may still be
	// inserting rows, so the backfill waits before it tells consumers to remove stale rows.
	GapRecreated GapKind = "recreated"
	// GapMigration is for DDL that has changed rows without logging them, and may have lost any.
	GapMigration GapKind = "migration"
	// GapColumns is for DDL that has changed columns or keys, or has rewritten rows. The log
	// accounts for each row that is gone.
	GapColumns GapKind = "columns"
	// GapTruncate is for a TRUNCATE whose message could have emptied the rows of another database.
	GapTruncate GapKind = "truncate"
	// GapUntracked is for messages that lack the change of a tracked column. It has no To while its
	// cause lasts.
	GapUntracked GapKind = "untracked"
	// GapPartition is for a partition that has left its table with rows.
	GapPartition GapKind = "partition"
	// GapCascade is for the changes of a foreign key that the source has failed to follow.
	GapCascade GapKind = "cascade"
	// GapUnfollowed is for the changes of a foreign key that the source can only detect.
	GapUnfollowed GapKind = "unfollowed"
)

// The texts that gaps of a kind share. The last two are followed by the details.
const (
	CauseInitialSnapshot = "the rows that were there at the first start"
	CauseRecreated       = "the table was dropped and created again"
	CauseMigration       = "after a migration, "
	CauseCascade         = "a cascade of a foreign key was not followed: "
)

// Routine reports whether gaps of this kind recur in ordinary operation, so that their repair waits
// for its turn.
func (g Gap) Routine() bool {
	return g.Kind == GapPartition || g.Kind == GapCascade || g.Kind == GapUnfollowed
}

// Guarded reports whether the delete guard applies to the gap's sweep. It does unless the log or
// the catalog has shown why rows are gone.
func (g Gap) Guarded() bool {
	return g.Kind != GapColumns && g.Kind != GapTruncate && g.Kind != GapUntracked && !g.Routine()
}

// AwaitsTracking reports whether the gap is one of kind GapUntracked whose cause may still last. It
// stands for no missing message. Once it has ended, it may have replaced a gap that does.
func (g Gap) AwaitsTracking() bool { return g.Kind == GapUntracked && g.To == "" }

// Outranks reports whether the gap's repair is more guarded or more urgent than that of another
// gap, which therefore must not take its place.
func (g Gap) Outranks(other Gap) bool { return g.rank() > other.rank() }

func (g Gap) rank() int {
	switch {
	case g.Guarded():
		return 3
	case !g.Routine():
		return 2
	case g.Kind != GapUnfollowed:
		return 1
	}
	return 0
}

// StartsPass reports whether the stores that join the table need a pass because of the gap. Stores
// notice DDL by themselves, and learn of a missed cascade by an Alteration.
func (g Gap) StartsPass() bool { return g.Kind != GapMigration && g.Guarded() }
