// Package naming keeps a migration from changing what is published. Rules match names, and the
// application renames and adds tables without asking. The package guarantees:
//   - A renamed table is also published under its former name while a view has that name, or while
//     the name is vacant and the config file names it (former.go, watch.go).
//   - A skip rule without a wildcard follows its table to a name that only a wildcard matches,
//     unless that name was captured before (skips.go).
//   - A wildcard publishes no key that looks like a credential, unless a table of that name was
//     published before (credentials.go).
//   - The status shows each rule that no longer fits the database (problems.go).
//
// The former names are in the list of captured tables. All other state is a record (record.go).
package naming

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source"
)

// Catalog tells what the database has now.
type Catalog interface {
	source.NameChecker
	source.ViewFinder
	// Tables and CaptureProblems name the tables that may not be in the list of captured tables yet.
	Tables() []string
	CaptureProblems() map[string]error
}

// Config holds the parts of a Keeper. All must be set.
type Config struct {
	Router  *route.Router
	Catalog Catalog
	Storage Storage
	// IsStoreTable reports whether a table's rows are the documents of a store, which therefore
	// needs its messages.
	IsStoreTable func(table string) bool
	// Inherits reports whether this start follows an upgrade or an adoption, so that any captured
	// table may have been published.
	Inherits func() bool
	// HasConsumers is false for the embedded broker, which only stores read.
	HasConsumers bool
	Logger       *slog.Logger
}

// Keeper decides under which names the tables of one pipeline are published. It implements
// pipeline.Names.
type Keeper struct {
	cfg Config

	saving wait.Mutex // is held while Raft stores the record

	mu       sync.Mutex
	run      pipeline.NameState
	record   record
	isUrgent bool              // the record has changes that must precede a checkpoint
	routed   map[string]string // route.Names.Former, which lasts for a run
	decided  map[string]string // the next run's; nil to keep those that are stored
	released []string          // the tables that were withheld until this run

	former  atomic.Pointer[formerNames] // those of routed that have not ended
	copies  map[string]tableCopies      // by table; only the stream's reader uses it
	changed atomic.Bool                 // since the last report
	report  atomic.Pointer[Report]
}

var _ pipeline.Names = (*Keeper)(nil)

// New returns a Keeper; it starts nothing.
func New(cfg Config) *Keeper {
	k := &Keeper{cfg: cfg, record: newRecord()}
	k.former.Store(newFormerNames(nil))
	k.report.Store(&Report{})

	if cfg.HasConsumers {
		cfg.Router.SetScreen(k.screen)
	}
	return k
}

// Load implements pipeline.Names.
func (k *Keeper) Load(run pipeline.NameState) error {
	stored, err := decodeRecord(k.cfg.Storage.Names())
	if err != nil {
		return err
	}

	k.mu.Lock()
	defer k.mu.Unlock()

	k.run = run
	k.record = stored
	k.isUrgent = false
	k.routed = nil
	k.endSkips()
	k.releaseNamedTables()
	k.updateRouter() // a table that has inherited a skip rule keeps no former name

	k.routed = k.chooseFormerNames()
	k.decided = nil
	k.former.Store(newFormerNames(k.routed))
	k.copies = map[string]tableCopies{}
	k.updateRouter()
	return nil
}

// Settle implements pipeline.Names. The gaps precede the record, so that a crash repeats them.
func (k *Keeper) Settle(ctx context.Context) error {
	if err := k.storeFormerNames(ctx); err != nil {
		return err
	}
	if err := k.resendReleasedTables(ctx); err != nil {
		return err
	}

	if k.cfg.Inherits() {
		k.exemptCapturedTables()
	}
	if err := k.saveRecord(ctx); err != nil {
		return err
	}

	// A source may refuse to open if its only table was renamed, and Run would never begin.
	if covered := k.run.CapturedTables(); !slices.ContainsFunc(covered, isExisting) {
		w := &watcher{Keeper: k, covered: covered}
		return w.reviseFormerNames(ctx, source.RenamesOf(covered))
	}
	return nil
}

// updateRouter gives the router the current names. The caller holds k.mu.
func (k *Keeper) updateRouter() {
	names := route.Names{Former: k.routed, Skipped: maps.Clone(k.record.Skipped)}
	for table, c := range k.record.Credentials {
		if c.IsWithheld {
			names.Withheld = append(names.Withheld, table)
		}
	}

	k.cfg.Router.SetNames(names)
	k.changed.Store(true)
}
