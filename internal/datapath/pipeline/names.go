package pipeline

import (
	"context"

	"github.com/kafkasync/kafkasync/source"
)

// Names keeps the rules of tables through their renames, and withholds credentials. *naming.Keeper
// implements it.
type Names interface {
	source.RenameObserver

	// Load begins a run. It prepares the router, and stores nothing.
	Load(run NameState) error
	// Settle stores what Load has decided, with its gaps. It precedes the opening of the source.
	Settle(ctx context.Context) error
	// Run blocks until ctx is canceled, or returns source.ErrRestart if the names must change.
	Run(ctx context.Context) error
	// Save stores which tables were withheld. It precedes a checkpoint.
	Save(ctx context.Context) error

	// Review returns the list of captured tables and the gaps to store, when a source replaces
	// stored with next.
	Review(stored, next []source.Coverage, gaps []source.Gap) ([]source.Coverage, []source.Gap)
	// HasFormerNames reports whether a table is also published under other names.
	HasFormerNames(table string) bool
	// RepeatUnderFormerNames adds a copy of each change for each former name of its table.
	RepeatUnderFormerNames(b *source.Batch)
}

// NameState is the state in Raft that Names use.
type NameState interface {
	Position() source.Position
	CapturedTables() []source.Coverage
	SaveCapturedTables(ctx context.Context, covered []source.Coverage, gaps []source.Gap) error
}

// fixedNames is the Names of a pipeline that goes by its rules alone.
type fixedNames struct{}

func (fixedNames) ObserveRename(context.Context, string, string) error { return nil }
func (fixedNames) ObserveIDs(context.Context, map[string]string) error { return nil }
func (fixedNames) ObserveID(context.Context, string, string) error     { return nil }

func (fixedNames) Load(NameState) error         { return nil }
func (fixedNames) Settle(context.Context) error { return nil }
func (fixedNames) Run(context.Context) error    { return nil }
func (fixedNames) Save(context.Context) error   { return nil }

func (fixedNames) HasFormerNames(string) bool           { return false }
func (fixedNames) RepeatUnderFormerNames(*source.Batch) {}

func (fixedNames) Review(_, next []source.Coverage, gaps []source.Gap) ([]source.Coverage, []source.Gap) {
	return next, gaps
}
