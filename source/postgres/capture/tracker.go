// Package capture decides which tables a pipeline captures, and keeps the publication in step. The
// server sends only the changes of published tables, and does not log what DDL does to rows. So the
// package polls the catalog, and records a gap wherever changes may have been missed.
//
// A Publisher (publisher.go, rules.go) decides which tables may be published. A Tracker
// (tracker.go) runs beside each stream. pending.go starts the capture of a new table; rename.go
// finds the gaps of renames, and definitions.go hands all other DDL to package migration.
// skipped.go tells the decoder which rows to leave out, names.go what tables are called, and
// keys.go which keys they had. children.go follows the tables that inherit from others.
package capture

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/quote"
	"github.com/kafkasync/kafkasync/internal/lib/step"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/faults"
	"github.com/kafkasync/kafkasync/source/postgres/catalog"
	"github.com/kafkasync/kafkasync/source/postgres/migration"
	"github.com/kafkasync/kafkasync/source/postgres/pgoutput"
	"github.com/kafkasync/kafkasync/source/postgres/server"
)

// publishRetryInterval is the pause before a table that could not be published is tried again.
const publishRetryInterval = 30 * time.Second

// Reasons shown to the user for a gap, a range of a table's changes that is missing from Kafka.
const (
	causeLate        = "capture of the table began later, and earlier changes were not published"
	causeInterrupted = "the table was temporarily missing from the publication, or the publication omitted some operations or was created again"
)

// Tracker keeps the list of captured tables, which is stored in Raft, in sync with the
// database's tables and the publication. It compares them when the stream opens, and every few
// seconds while streaming.
//
// A table enters the list only once all its changes are known to be published, and counts as
// captured until the tracker finds an interruption. So every missed change is recorded in a
// source.Gap, even after a crash at any point.
type Tracker struct {
	pipeline

	memory *lockedPipelineState
	// startPosition is where streaming starts. All positions of this run share its server and
	// timeline.
	startPosition server.Position

	lastInventory tableInventory  // result of the last catalog poll
	lastSnapshot  server.Snapshot // taken before that poll
	versionTook   time.Duration   // by the last query for the catalog's version
	// comparedTables is a snapshot of the catalog, taken when the list of captured tables was last
	// updated. Each poll detects changes by comparing against it. If it is nil, all tables count as
	// changed.
	comparedTables  []inventoryEntry
	allCaptured     bool                             // no table of that snapshot awaits its capture
	awaitingCapture map[string]*tableAwaitingCapture // keyed by publicationMembershipID
	// problems maps a table's name to the reason why some of its changes are not captured. Each
	// call to protectApplication resets the map.
	problems     map[string]error
	uncapturable map[string]bool // tables in the publication that cannot be captured
	retryAt      time.Time       // when to try again to publish the remaining tables
	gaps         gapFinder
	children     childWatch

	Migrations  *migration.Watch // nil before Start
	Writes      *migration.Writes
	Skipped     *SkippedTables
	Names       TableNames
	RefreshTook time.Duration // the cost of the last poll; see pollInventory
	// ConfirmedLSN returns the LSN that was confirmed to the server. A restarted pipeline never
	// reads WAL older than this. It returns 0 until the stream replaces it.
	ConfirmedLSN func() pglogrepl.LSN
	// ServerVersion is server_version_num. It is known once the stream has started.
	ServerVersion int
	// OnNewTimeline is set until Start has returned, if the checkpoint is of another timeline. A
	// table that is missing then may never have reached this server.
	OnNewTimeline bool

	// These outlive the stream: see State.
	keys          *primaryKeyHistory
	report        *captureReport
	reconnectAt   map[string]pglogrepl.LSN
	originalNames map[uint32]string
}

// NewDecoder returns a decoder that asks the tracker which rows to skip, and which names and keys
// tables had. settings must lead to the stream's server.
func (tr *Tracker) NewDecoder(settings *pgx.ConnConfig) pgoutput.Decoder {
	client := &catalogClient{conn: settings, keys: tr.keys}
	tr.Skipped.client = client

	d := pgoutput.Decoder{
		Selector:     tr.selector,
		Catalog:      client,
		Transactions: client,
		Skipped:      tr.Skipped,
		Names:        &tr.Names,
		Observer:     tr.Writes,
	}
	if sendsNullForDefaults(tr.ServerVersion) {
		d.DefaultedColumns = client.defaultedColumns
	}
	return d
}

// lockedPipelineState wraps the pipeline's state in Raft, which the tracker and the stream update
// concurrently.
type lockedPipelineState struct {
	source.PipelineState

	// mu is held while the list of captured tables is saved, so that recordGaps cannot
	// write back an older list.
	mu sync.Mutex
}

// SaveCapturedTables implements source.PipelineState.
func (s *lockedPipelineState) SaveCapturedTables(ctx context.Context, covered []source.Coverage, gaps []source.Gap) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.PipelineState.SaveCapturedTables(ctx, covered, gaps)
}

// recordGaps stores gaps (ranges of missed changes), and keeps the list of captured tables
// unchanged.
func (s *lockedPipelineState) recordGaps(ctx context.Context, gaps []source.Gap) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.PipelineState.SaveCapturedTables(ctx, s.CapturedTables(), gaps)
}

// Start brings the publication and the list of captured tables up to date
// when the stream opens. It returns the published tables, or an error if the WAL lacks changes that
// the pipeline is supposed to capture.
func (tr *Tracker) Start(ctx context.Context, conn *pgx.Conn, at server.Position) (_ []catalog.Table, err error) {
	tr.startPosition = at
	tr.Skipped.system = at.System
	tr.comparedTables = nil // the result must have all published tables
	tr.gaps = gapFinder{at, tr.log}
	tr.keys.loadPrimaryKeys(tr.memory.CapturedTables())
	tr.Names.load(tr.memory.CapturedTables())

	// A child that comes after this version ends the stream at the first poll.
	version, err := queryCatalogVersion(ctx, conn)
	if err != nil {
		return nil, err
	}
	if err := tr.children.follow(ctx, conn); err != nil {
		return nil, err
	}

	queue, _ := tr.memory.PipelineState.(source.PartitionQueue)
	if tr.Migrations, err = migration.NewWatch(tr.publisher.Name, tr.selector, tr.memory, queue, tr.Writes, at, tr.log); err != nil {
		return nil, err
	}
	// This comes before storePrimaryKeys, which replaces the stored keys.
	if err := tr.Migrations.Track(ctx, conn, tablesToDefine(tr.selector, tr.memory.CapturedTables())); err != nil {
		return nil, err
	}

	inv, err := readTableInventory(ctx, conn, tr.publisher.Name)
	if err != nil {
		return nil, err
	}
	published, err := tr.applyCatalogChanges(ctx, conn, &inv)
	if err != nil {
		return nil, err
	}

	// A pipeline that only feeds stores (search indexes or caches) has no tables once its last
	// store is dropped. That is not an error: the pipeline must keep reading, or its slot would
	// retain WAL.
	if len(published) == 0 && (len(tr.problems) > 0 || tr.selector.HasRules()) {
		return nil, tr.noPublishableTablesError()
	}

	tr.children.look(ctx, version)
	tr.setInventory(inv)
	tr.ServerVersion = inv.publication.Server
	tr.OnNewTimeline = false
	tr.saveCaptureProblems()
	return published, nil
}

// ensureTablesInPublication adds the missing tables to the publication. It returns the tables whose
// changes the server sends from then on.
func (tr *Tracker) ensureTablesInPublication(ctx context.Context, conn *pgx.Conn, inv *tableInventory, found []catalog.Table) ([]catalog.Table, error) {
	if err := tr.storePrimaryKeys(ctx, conn, found); err != nil {
		return nil, err
	}
	if err := tr.addToPublication(ctx, conn, inv, found); err != nil {
		return nil, err
	}

	published := slices.DeleteFunc(found, func(t catalog.Table) bool {
		e := inv.byName(t.Name)
		return e == nil || !e.Published || tr.uncapturable[t.Name]
	})
	return published, tr.publisher.requireNoPublicationFilters(inv.publication, published)
}

// noPublishableTablesError returns the error for a pipeline that cannot publish any table.
func (tr *Tracker) noPublishableTablesError() error {
	if len(tr.problems) == 0 {
		return tr.publisher.NoMatchingTablesFault()
	}

	var errs []error
	for _, table := range slices.Sorted(maps.Keys(tr.problems)) {
		doing, fault := kafkasync.FaultOf(tr.problems[table])
		fault.Class = kafkasync.Wait
		errs = append(errs, fmt.Errorf("%s%w", doing, &fault))
	}
	return errors.Join(errs...)
}

// Poll rereads the tables and the publication, and stores what has changed. A Fault of class
// Wait or Stop must end the stream; any other error is a connection error.
func (tr *Tracker) Poll(ctx context.Context, conn *pgx.Conn) error {
	began := time.Now()
	doubtsNames := tr.Names.beginPoll()

	snapshot, err := server.QuerySnapshot(ctx, conn)
	if err != nil {
		return err
	}

	retry := tr.shouldRetryAddingToPublication(&tr.lastInventory, began)
	inv, err := tr.pollInventory(ctx, conn, snapshot, retry)
	if err != nil {
		return err
	}

	if err := tr.children.requireSameFamilies(ctx, conn, inv.version); err != nil {
		return err
	}

	// The entries do not show that an operator has removed a partition from the publication.
	mayBeFixed := len(tr.problems) > 0 && inv.version != tr.lastInventory.version

	if retry || doubtsNames || mayBeFixed || tr.tablesOrPublicationChanged(&inv) {
		tr.retryAt = time.Now().Add(publishRetryInterval)
		if _, err := tr.applyCatalogChanges(ctx, conn, &inv); err != nil {
			return err
		}
	}

	readingBegan := time.Now()
	if err := tr.Migrations.Read(ctx, conn, migration.Catalog{Snapshot: snapshot, Version: inv.version, Storage: inv.storage}); err != nil {
		return err
	}
	tr.children.look(ctx, inv.version)
	tr.RefreshTook += time.Since(readingBegan) / readingDiscount

	tr.setInventory(inv)
	tr.lastSnapshot = snapshot
	tr.report.polledAt.Store(&began)

	err = tr.startCapturingNewTables(ctx, conn)
	tr.saveCaptureProblems()
	return err
}

// The pause after a poll is a multiple of its cost. The steps count only in part, or a new tenant
// among thousands would wait for a long time.
const versionDiscount, readingDiscount = 2, 5

// pollInventory returns the current inventory, and sets RefreshTook. It reads the inventory only if
// the catalog has changed, or before a retry, because the version does not cover privileges.
func (tr *Tracker) pollInventory(ctx context.Context, conn *pgx.Conn, snapshot server.Snapshot, retry bool) (_ tableInventory, err error) {
	began := time.Now()
	version := tr.lastInventory.version

	if snapshot != tr.lastSnapshot { // or else nothing has been committed
		if version, err = queryCatalogVersion(ctx, conn); err != nil {
			return tableInventory{}, err
		}
		tr.versionTook = time.Since(began)
	}
	tr.RefreshTook = tr.versionTook / versionDiscount

	began = time.Now()
	known := &tr.lastInventory
	if retry {
		known = nil
	}

	inv, err := readInventoryUnlessCurrent(ctx, conn, tr.publisher.Name, version, known)
	tr.RefreshTook += time.Since(began) / readingDiscount
	return inv, err
}

func (tr *Tracker) setInventory(inv tableInventory) {
	tr.lastInventory = inv
	tr.Skipped.inventory.Store(&inv)
}

// applyCatalogChanges updates the stored list of captured tables, and the publication, after the
// catalog has changed. It returns the published ones among the tables that it has examined.
func (tr *Tracker) applyCatalogChanges(ctx context.Context, conn *pgx.Conn, inv *tableInventory) ([]catalog.Table, error) {
	if err := tr.reportRenames(ctx, inv); err != nil {
		return nil, err
	}

	examined := tr.tablesToExamine(inv)
	tr.comparedTables = nil // after an error, the next poll examines all tables
	tr.allCaptured = false

	found, err := tr.protectApplication(ctx, conn, inv, examined)
	if err != nil {
		return nil, err
	}
	if err := tr.syncCapturedTables(ctx, conn, inv); err != nil {
		return nil, err
	}

	// Take the snapshot before calling ensureTablesInPublication, which may read the catalog again.
	// That second read may see newer DDL, which this poll has not handled. The next poll must still
	// detect such DDL as a change.
	compared := inv.entries
	if inv.unsettled {
		compared = nil
	}

	published, err := tr.ensureTablesInPublication(ctx, conn, inv, found)
	if err != nil {
		return nil, err
	}

	if err := tr.Migrations.Track(ctx, conn, tablesToDefine(tr.selector, tr.memory.CapturedTables())); err != nil {
		return nil, err
	}

	tr.comparedTables = compared
	return published, nil
}

// tablesOrPublicationChanged reports whether the tables or the publication have changed since the
// last comparison. It also returns true if the publication is missing or omits operations.
func (tr *Tracker) tablesOrPublicationChanged(inv *tableInventory) bool {
	return inv.publication == nil || inv.publication.requireValidOptions() != nil || !slices.Equal(inv.entries, tr.comparedTables)
}

// shouldRetryAddingToPublication reports whether configured tables are missing from the publication
// and a retry is due. Retries use a timer, because a catalog poll does not show when the obstacle,
// such as a missing privilege, is gone.
func (tr *Tracker) shouldRetryAddingToPublication(inv *tableInventory, now time.Time) bool {
	return now.After(tr.retryAt) && slices.ContainsFunc(inv.entries, func(e inventoryEntry) bool {
		return !e.Published && tr.selector.Captures(e.Name)
	})
}

// syncCapturedTables compares the stored list of captured tables with the catalog state inv, and
// stores the differences. It returns a Fault if the publication is missing or omits operations.
func (tr *Tracker) syncCapturedTables(ctx context.Context, conn *pgx.Conn, inv *tableInventory) error {
	if inv.publication == nil {
		return MissingPublicationError(tr.publisher.Name)
	}

	now, err := server.EndOfWAL(ctx, conn)
	if err != nil {
		return err
	}
	misnamed := tr.Names.learn(inv, now)
	requireGapsOfDoubted(tr.awaitingCapture, misnamed)

	incomplete := inv.publication.requireValidOptions()
	before := tr.undoRenamesIfOldNameReused(inv, tr.memory.CapturedTables())

	var after []source.Coverage
	var errs []error
	for _, c := range before {
		c, stays, err := tr.updateCapturedTableFromCatalog(ctx, c, inv, incomplete == nil)
		if err != nil {
			errs = append(errs, err)
		}
		if stays {
			after = append(after, c)
		}
	}
	if len(errs) > 0 {
		return errors.Join(append(errs, incomplete)...)
	}

	if err := tr.markDrops(ctx, conn, before, after); err != nil {
		return err
	}

	after, gaps, err := tr.resolveRenames(ctx, conn, before, tr.withoutTopicConflicts(inv, before, after))
	if err != nil {
		return err
	}
	markRenames(inv, before, after)
	if gaps, err = tr.gaps.appendGapsForDoubts(ctx, conn, gaps, misnamed, before, after); err != nil {
		return err
	}

	after = source.PruneDroppedTables(after, time.Now())
	if len(gaps) > 0 || !slices.Equal(before, after) {
		if err := tr.memory.SaveCapturedTables(ctx, after, gaps); err != nil {
			return err
		}
		tr.Skipped.invalidateSkipDecisions() // rows of a table that is no longer captured may have to be skipped
	}
	tr.Names.settle(tr.ConfirmedLSN())
	tr.forgetVanishedTables(inv, after, now)

	tr.publisher.unpublishUnneededTables(ctx, conn, inv.publication, tr.log)
	return incomplete
}

// updateCapturedTableFromCatalog updates c, one entry of the list of captured tables, if the table
// was dropped or renamed, or if its publication was interrupted. It reports whether to keep the
// entry.
func (tr *Tracker) updateCapturedTableFromCatalog(ctx context.Context, c source.Coverage, inv *tableInventory, publishesAllOps bool) (_ source.Coverage, keep bool, _ error) {
	membership := membershipOf(c.ID)
	e := inv.findIfStillInPublication(membership)
	if e == nil || c.Until != "" {
		e = inv.byName(c.Table) // another table may have taken the name of a dropped one
	}

	dropped := c.IsDropped()
	switch {
	case e == nil && dropped:
		return c, true, nil
	case e == nil:
		// Keep the dropped table's entry: it holds the order of the primary key columns, which is
		// needed to decode the table's rows that are still in the WAL.
		tr.log.InfoContext(ctx, "a captured table was dropped", "table", c.Table)
		tr.selector.ReleaseTopic(c.Table)
		return c.WithTableDropped(time.Now(), tr.startPosition.BeginningOfSameTimeline()), true, nil
	case dropped && !tr.selector.Captures(e.Name):
		return c, false, nil
	case !tr.selector.Captures(e.Name):
		if e.Name != c.Table {
			tr.log.WarnContext(ctx, "a captured table was renamed, and no table rule matches its new name",
				"table", c.Table, "now", e.Name)
			return c, false, nil
		}

		if tr.selector.IsNoLongerNeededByStores(c.Table) {
			tr.log.InfoContext(ctx, "a table is no longer captured, because no store or parent table depends on it", "table", c.Table)
			return c, false, nil
		}
		if err := tr.requireConfigRuleForTable(c.Table); err != nil {
			return c, true, err
		}

		tr.log.WarnContext(ctx, "a previously captured table now matches a rule with skip: true; its changes are no longer published",
			"table", c.Table)
		return c, false, nil
	case c.Until != "": // the interruption lasts until the table is captured again
		return c, true, nil
	case e.Membership != membership || !publishesAllOps:
		c.Until = tr.startPosition.BeginningOfSameTimeline()
		tr.log.WarnContext(ctx, "changes of a table may have been missed because the publication changed; all its rows will be resent",
			"table", c.Table)
		return c, true, nil
	}

	if c.Table != e.Name {
		tr.log.WarnContext(ctx, "a captured table was renamed; its messages go to the topic of its new name, unless its rule names a topic", "table", c.Table, "now", e.Name)
		if first := cmp.Or(tr.originalNames[e.OID], c.Table); first == e.Name {
			delete(tr.originalNames, e.OID)
		} else {
			tr.originalNames[e.OID] = first
		}
		c.Table = e.Name
	}
	return c, true, nil
}

// requireConfigRuleForTable returns a Fault if the config file no longer has a rule for a captured
// table. Usually the rule was mistyped or deleted by accident, and the table's changes would be
// lost once the position advances.
func (tr *Tracker) requireConfigRuleForTable(table string) error {
	if tr.selector.AnyRuleMatches(table) {
		return nil
	}

	return new(kafkasync.Fault{
		Class: kafkasync.Wait, What: table + " is captured by this pipeline, but no longer matches any rule in the config file",
		Risk: "changes of this table",
	}).WithFix("restore the table's rule, or stop capturing the table: " +
		step.Command(quote.Kafkasync("table forget", faults.Pipeline, table).String()) +
		step.Prose(" (or add the rule {"+source.MatchOf(table)+", skip: true})"))
}
