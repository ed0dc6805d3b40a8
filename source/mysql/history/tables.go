package history

import (
	"context"
	"log/slog"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/definition"
	"github.com/kafkasync/kafkasync/source/mysql/binlog"
	"github.com/kafkasync/kafkasync/source/mysql/catalog"
	"github.com/kafkasync/kafkasync/source/mysql/migration"
	"github.com/kafkasync/kafkasync/source/mysql/rows"
)

// Catalog reads the current definitions of tables: see catalog.Client.
type Catalog interface {
	ReadAtPosition(ctx context.Context, tables []string, awaitDDL bool) (map[string]*catalog.Table, binlog.Position, error)
	ReadBeforePosition(ctx context.Context, tables []string) (map[string]*catalog.Table, binlog.Position, error)
	EndOfBinlog(ctx context.Context) (binlog.Position, error)
	Describe(ctx context.Context, table string) (*rows.TableInfo, error)
	DescribeLoggedColumns(ctx context.Context, table string) (catalog.LoggedColumns, error)
}

// Cursor is the stream's place in the binlog.
type Cursor interface {
	// ReadPosition returns the end of the last complete transaction.
	ReadPosition() binlog.Position
	// CurrentTransaction returns the least position that has the transaction being read.
	CurrentTransaction() binlog.Position
}

// Gaps takes the gaps that migrations cause.
type Gaps interface {
	RequestBackfill(ctx context.Context, g source.Gap, evenIfEmpty bool) (isEmpty bool, err error)
}

// Options holds what Tables works with.
type Options struct {
	MariaDB  bool
	Selector source.Selector
	Catalog  Catalog
	Cursor   Cursor
	Gaps     Gaps
	Log      *slog.Logger

	// OldestReread returns a position before which no later stream starts. It may be nil.
	OldestReread func() source.Position
}

// Tables keeps the definitions of a stream's tables. It is not safe for concurrent use.
type Tables struct {
	Options

	// OnMisread is called when earlier rows of a table may have been described wrongly.
	OnMisread func(ctx context.Context, table string)

	definitions *definition.Set
	// savedAt is the stream's position when an earlier stream stored the definitions. The
	// checkpoint may be older, so statements up to it are read again, and must not count twice.
	savedAt  binlog.Position
	expiries map[string]binlog.Position // of the revisions that describe such transactions, by table
	nextSave time.Time
	kept     map[string]bool // see Keep

	described map[string]*version // by table
	// The server's setting can change, so a stream may see table maps of both kinds.
	sawNames, sawNoNames bool

	agenda
}

// New returns the tables that have some stored definitions.
func New(definitions *definition.Set, o Options) *Tables {
	return &Tables{
		Options:     o,
		OnMisread:   func(context.Context, string) {},
		definitions: definitions,
		expiries:    map[string]binlog.Position{},
		described:   map[string]*version{},
		agenda:      newAgenda(),
	}
}

// Start applies the current rules, and reads the definitions that are missing. Flush them before a
// backfill can begin. listed are the captured tables, and end is the end of the binlog.
func (t *Tables) Start(ctx context.Context, listed []string, end binlog.Position) error {
	// A position that the server lacks, as after a failover, says nothing about its statements.
	onServer := func(text source.Position) binlog.Position {
		if at, err := binlog.ParsePosition(text); err == nil && end.HasReached(at) {
			return at
		}
		return binlog.Position{}
	}
	t.savedAt = onServer(t.definitions.Position)

	readings := map[source.Position]*reading{}
	for table, stored := range t.definitions.All() {
		if text := stored.Binlog.ReadAt; text != "" {
			if readings[text] == nil {
				readings[text] = t.addReading(onServer(text))
			}
			t.await(readings[text], table, nil)
		}
	}

	slices.SortFunc(t.readings, compareReadings)
	if _, err := t.Settle(ctx); err != nil {
		return err
	}

	if err := t.followEditedRules(ctx); err != nil {
		return err
	}

	t.ObserveListing(listed)
	return t.define(ctx, t.takeUndefined(), false)
}

// followEditedRules finds the tables whose rule has got another key.
func (t *Tables) followEditedRules(ctx context.Context) error {
	for table := range t.definitions.All() {
		j := t.newJudge(table)
		if !t.Selector.Captures(table) || !j.FollowRule() {
			continue
		}

		t.put(table, j.Table)
		if err := t.report(ctx, table, j.Verdict); err != nil {
			return err
		}
	}

	return nil
}

// Keep names the tables whose definitions are needed although they are not captured. It replaces
// the earlier list, and reads the definitions that are missing.
func (t *Tables) Keep(ctx context.Context, tables []string) {
	t.kept = slicesx.Set(tables)
	t.ForgetUnneeded()

	t.ObserveListing(tables)
	t.ReadNewTables(ctx)
}

// ForgetUnneeded drops the definitions of the tables that are neither captured nor kept.
func (t *Tables) ForgetUnneeded() {
	isUnneeded := func(table string) bool { return !t.needsDefinition(table) }

	t.definitions.DeleteFunc(isUnneeded)
	t.forget(isUnneeded)
}

func (t *Tables) needsDefinition(table string) bool {
	return t.kept[table] || t.Selector.Captures(table)
}

// ObserveListing notes the tables whose definition the catalog has yet to show: those that have
// just become visible or captured, and those for which an earlier attempt has failed.
func (t *Tables) ObserveListing(tables []string) {
	for _, table := range tables {
		stored := t.definitions.Get(table)
		if stored == nil && t.needsDefinition(table) || stored != nil && stored.Binlog.Unconfirmed && t.awaiting[table] == nil {
			t.due[table] = true
		}
	}
}

// InTransaction returns the columns that a table has in the current transaction, or nil if they are
// unknown.
func (t *Tables) InTransaction(table string) *rows.TableInfo {
	return columnsOf(t.definitionInTransaction(table))
}

// Latest is like InTransaction, for the table's newest definition.
func (t *Tables) Latest(table string) *rows.TableInfo { return columnsOf(t.definitions.Get(table)) }

func columnsOf(stored *definition.Table) *rows.TableInfo {
	if stored == nil {
		return nil
	}

	info, _ := migration.Describe(stored)
	return info
}

func (t *Tables) newJudge(table string) *migration.Judge {
	return migration.NewJudge(t.Selector, table, t.definitions.Get(table))
}

func (t *Tables) report(ctx context.Context, table string, v migration.Verdict) error {
	if v.IsMisread() {
		t.OnMisread(ctx, table)
	}

	// A table that stores only join has no messages, and its logged DDL starts a pass.
	if v.Cause == "" || !t.Selector.Captures(table) || t.Selector.IsCapturedOnlyForStores(table) && !v.IsMisread() {
		return nil
	}

	// An empty table needs no repair if logged deletes have emptied its consumers too. They have
	// not if they came after a change of the ids.
	evenIfEmpty := v.Kind != source.GapColumns || v.ChangesIDs && t.described[table] != nil
	isEmpty, err := t.Gaps.RequestBackfill(ctx, source.Gap{Table: table, Kind: v.Kind, Cause: v.Cause}, evenIfEmpty)
	if err != nil || !isEmpty || !v.ChangesIDs {
		return err
	}

	end, err := t.Catalog.EndOfBinlog(ctx)
	if err == nil {
		t.guess(table, end, definition.Guess{Spared: v.Cause})
	}
	return err
}

// pausePerSave is how many times longer than a save the pause after it is. Each save holds all
// definitions, and the migration of many tenants changes one at a time.
const pausePerSave = 4

// Flush stores the changed definitions, and reports whether the checkpoint may advance. The caller
// must have stored the gaps. Unless now is true, it stores nothing before FlushDeadline.
func (t *Tables) Flush(ctx context.Context, now bool) (bool, error) {
	if !t.definitions.IsUnsaved() {
		return true, nil
	}
	if !now && time.Now().Before(t.nextSave) {
		return false, nil
	}

	t.advancePosition()
	t.trimHistory()

	began := time.Now()
	err := t.definitions.Save(ctx)
	t.nextSave = time.Now().Add(pausePerSave * time.Since(began))
	return err == nil, err
}

// FlushDeadline returns when Advance or Flush has more to do, or else the zero time.
func (t *Tables) FlushDeadline() time.Time {
	if t.definitions.IsUnsaved() {
		return t.nextSave
	}
	return t.checkDeadline()
}
