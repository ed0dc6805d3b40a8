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
	// GapMigration is for DDL that has changed rows without logging them.
	GapMigration GapKind = "migration"
	// GapCascade is for the changes of a foreign key that the source has failed to follow.
	GapCascade GapKind = "cascade"
)

// The texts that gaps of a kind share. The last two are followed by the details.
const (
	CauseInitialSnapshot = "the rows that were there at the first start"
	CauseRecreated       = "the table was dropped and created again"
	CauseMigration       = "after a migration, "
	CauseCascade         = "a cascade of a foreign key was not followed: "
)

// StartsPass reports whether the stores that join the table need a pass because of the gap. Stores
// notice DDL by themselves, and learn of a missed cascade by an Alteration.
func (g Gap) StartsPass() bool { return g.Kind != GapMigration && g.Kind != GapCascade }
