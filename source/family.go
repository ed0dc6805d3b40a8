package source

import "errors"

// ErrRestart ends a run, as when the set of captured tables or columns must change. It is not a
// failure, and the next run can start at once.
var ErrRestart = errors.New("the pipeline must restart")

// Family is a Postgres table and all tables that inherit from it, however indirectly. A query of
// the parent returns their rows too, so its consumers get their changes.
type Family struct {
	Parent     string
	PrimaryKey []string // the parent's
	Children   []Child
}

// Child is a table that inherits from another, and is no partition.
type Child struct {
	Name string
	OID  uint32
	// Attachment changes whenever the table begins to inherit again.
	Attachment int64
	// Excluded is set if the table's changes are not followed, so its rows must not be sent.
	Excluded bool
}

// Inheritance gives the rule of a table to the tables that inherit from it.
type Inheritance interface {
	// SelectFamilies returns the families whose parent has a rule. It excludes the children that a
	// rule skips, and the families that have no other.
	SelectFamilies(all []Family) []Family
	// SetFamilies makes the Selector follow a result of SelectFamilies. A stream caches what the
	// Selector says, so call it only before the stream starts.
	SetFamilies(selected []Family)
	// FamilyOf returns the family that is followed for a parent, or nil.
	FamilyOf(parent string) *Family
}
