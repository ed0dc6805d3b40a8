// Package migration follows the DDL in the binlog with the stored definitions of the tables, and
// requests a backfill when a table's rows have changed for its consumers.
//
// A statement decides names and keys at once (statement.go). It does not say which type results,
// because that depends on the server's defaults and synonyms, so it only marks the columns that it
// restates. The Follower then reads the catalog, and waits for the stream to reach the position of
// that reading (reading.go). If no other statement has changed the table meanwhile, the catalog has
// shown the result, and the types are compared (catalog.go, types.go).
//
// A binlog without column names also needs the definitions to decode rows (describe.go), even those
// that are read again after a crash (history.go).
package migration

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/definition"
	"github.com/kafkasync/kafkasync/source/mysql/binlog"
	"github.com/kafkasync/kafkasync/source/mysql/catalog"
	"github.com/kafkasync/kafkasync/source/mysql/ddl"
)

// Catalog reads the current definitions of tables: see catalog.Client.
type Catalog interface {
	ReadAtPosition(ctx context.Context, tables []string, awaitDDL bool) (map[string]*catalog.Table, binlog.Position, error)
}

// Cursor is the stream's place in the binlog.
type Cursor interface {
	// ReadPosition returns the end of the last complete transaction.
	ReadPosition() binlog.Position
	// CurrentTransaction returns the least position that has the transaction being read.
	CurrentTransaction() binlog.Position
}

// Gaps takes the verdicts that call for a backfill.
type Gaps interface {
	RequestBackfill(ctx context.Context, table string, v definition.Verdict) error
}

// Options holds what a Follower works with.
type Options struct {
	Selector source.Selector
	Catalog  Catalog
	Cursor   Cursor
	Gaps     Gaps
	Log      *slog.Logger
}

// Follower keeps the definitions of a stream's tables. It is not safe for concurrent use.
type Follower struct {
	Options

	definitions *definition.Set
	// savedAt is the stream's position when an earlier stream stored the definitions. The
	// checkpoint may be older, so statements up to it are read again, and must not count twice.
	savedAt  binlog.Position
	nextSave time.Time

	due      map[string]bool     // the tables to read from the catalog
	readings []*reading          // whose positions the stream has not reached, oldest first
	awaiting map[string]*reading // by table
}

// NewFollower returns a follower of some stored definitions.
func NewFollower(definitions *definition.Set, o Options) *Follower {
	return &Follower{Options: o, definitions: definitions, due: map[string]bool{}, awaiting: map[string]*reading{}}
}

// Start applies the current rules, and reads the definitions that are missing. Flush them before a
// backfill can begin. listed are the captured tables, and end is the end of the binlog.
func (f *Follower) Start(ctx context.Context, listed []string, end binlog.Position) error {
	// A position that the server lacks, as after a failover, says nothing about its statements.
	onServer := func(text source.Position) binlog.Position {
		if at, err := binlog.ParsePosition(text); err == nil && end.HasReached(at) {
			return at
		}
		return binlog.Position{}
	}

	f.savedAt = onServer(f.definitions.Position)
	f.definitions.DeleteFunc(func(table string) bool { return !f.needsDefinition(table) })

	readings := map[source.Position]*reading{}
	for table, t := range f.definitions.All() {
		if text := t.Binlog.ReadAt; text != "" {
			if readings[text] == nil {
				readings[text] = f.addReading(onServer(text))
			}
			f.await(readings[text], table, nil)
		}
	}
	if err := f.finishReadings(ctx); err != nil {
		return err
	}

	if err := f.followEditedRules(ctx); err != nil {
		return err
	}

	f.ObserveListing(listed)
	return f.readCatalog(ctx, f.takeDue(false), false)
}

// followEditedRules finds the tables whose rule has got another key.
func (f *Follower) followEditedRules(ctx context.Context) error {
	for table, t := range f.definitions.All() {
		j := f.newJudge(table)
		if key := j.messageKey(t); key == nil || slices.Equal(key, t.Key) {
			continue
		}

		j.moveToSameValues(t.Clone())
		f.put(table, j.table)
		if err := f.report(ctx, j); err != nil {
			return err
		}
	}

	return nil
}

func (f *Follower) needsDefinition(table string) bool {
	return f.Selector.Captures(table) && !f.Selector.IsCapturedOnlyForStores(table)
}

// ObserveListing notes the tables whose definition the catalog has yet to show: those that have
// just become visible or captured, and those for which an earlier attempt has failed.
func (f *Follower) ObserveListing(tables []string) {
	for _, table := range tables {
		t := f.definitions.Get(table)
		if t == nil && f.needsDefinition(table) || t != nil && t.Binlog.Unconfirmed && f.awaiting[table] == nil {
			f.due[table] = true
		}
	}
}

// isRereading reports whether the stored definitions include the current transaction.
func (f *Follower) isRereading() bool { return f.savedAt.HasReached(f.Cursor.CurrentTransaction()) }

// isAhead reports whether a table's first definition was read after the current transaction.
func (f *Follower) isAhead(table string) bool {
	t, r := f.definitions.Get(table), f.awaiting[table]
	return t != nil && t.Binlog.ReadAt != "" && r != nil && r.at.HasReached(f.Cursor.CurrentTransaction())
}

// ObserveNewTable is called when a statement has given a name to a new or another table.
func (f *Follower) ObserveNewTable(table string) {
	if f.isRereading() || f.isAhead(table) {
		return
	}

	if f.definitions.Get(table) != nil {
		f.ObserveRemoval(func(other string) bool { return other == table })
	}
	if f.needsDefinition(table) {
		f.due[table] = true
	}
}

// ObserveRemoval is called when a statement has dropped or renamed tables.
func (f *Follower) ObserveRemoval(isGone func(table string) bool) {
	if f.isRereading() {
		return
	}

	f.definitions.DeleteFunc(func(table string) bool {
		if !isGone(table) || f.isAhead(table) {
			return false
		}
		f.addRevision(table)
		return true
	})
	maps.DeleteFunc(f.awaiting, func(table string, _ *reading) bool { return f.definitions.Get(table) == nil })
	maps.DeleteFunc(f.due, func(table string, _ bool) bool { return isGone(table) })
}

// Change is a migration of one table.
type Change struct {
	Table      string
	Statements []*ddl.TableChange
	Copied     bool          // the statements have changed a copy, which now replaces the table
	Published  *source.Table // as of the table's last rows in this stream, or nil
}

// ObserveChange is called when the columns or keys of a table have changed.
func (f *Follower) ObserveChange(ctx context.Context, c Change) error {
	if f.isRereading() {
		return nil
	}

	j := f.newJudge(c.Table)
	switch {
	case j.table == nil && !f.needsDefinition(c.Table):
		return nil
	case j.table == nil, f.isAhead(c.Table):
		for _, statement := range c.Statements {
			j.judgeWithoutDefinition(statement, c.Published, j.table == nil && !f.due[c.Table])
		}
		return f.report(ctx, j)
	}

	for _, statement := range c.Statements {
		j.apply(statement, c.Copied)
	}
	return f.adoptAndConfirmLater(ctx, j)
}

// ObserveKey is called when the binlog names the key of a table's rows. Only that shows a unique
// index which has served as the key for a while.
func (f *Follower) ObserveKey(ctx context.Context, table string, primaryKey []string) error {
	j := f.newJudge(table)
	if j.table == nil || f.isRereading() || slices.EqualFunc(primaryKeyOf(j.table), primaryKey, strings.EqualFold) {
		return nil
	}

	after := j.table.Clone()
	after.Binlog.PrimaryKey = idsOf(after, primaryKey)
	isKnown := !slices.Contains(after.Binlog.PrimaryKey, 0)

	switch {
	case f.isAhead(table) && !isKnown:
		j.doubt("rows were published under a key whose columns the table no longer has")
		return f.report(ctx, j)
	case f.isAhead(table):
		j.moveToSameValues(after)
		return f.report(ctx, j)
	case isKnown && j.table.Binlog.Unconfirmed:
		j.moveToSameValues(after)
		return f.adoptAndConfirmLater(ctx, j)
	}
	return nil
}

func (f *Follower) newJudge(table string) *judge {
	return &judge{selector: f.Selector, name: table, table: f.definitions.Get(table)}
}

// adoptAndConfirmLater keeps a judge's result, which outdates any reading of the table.
func (f *Follower) adoptAndConfirmLater(ctx context.Context, j *judge) error {
	j.table = j.table.Clone()
	j.table.Binlog.Unconfirmed = true
	j.table.Binlog.ReadAt = ""

	delete(f.awaiting, j.name)
	f.due[j.name] = true
	f.put(j.name, j.table)
	return f.report(ctx, j)
}

func (f *Follower) report(ctx context.Context, j *judge) error {
	if j.verdict.Gap == "" || !f.Selector.Captures(j.name) {
		return nil
	}
	return f.Gaps.RequestBackfill(ctx, j.name, j.verdict)
}

// pausePerSave is how many times longer than a save the pause after it is. Each save holds all
// definitions, and the migration of many tenants changes one at a time.
const pausePerSave = 4

// Flush stores the changed definitions, and reports whether the checkpoint may advance. The caller
// must have stored the gaps. Unless now is true, it stores nothing before FlushDeadline.
func (f *Follower) Flush(ctx context.Context, now bool) (bool, error) {
	if !f.definitions.IsUnsaved() {
		return true, nil
	}
	if !now && time.Now().Before(f.nextSave) {
		return false, nil
	}

	f.advancePosition()

	began := time.Now()
	err := f.definitions.Save(ctx)
	f.nextSave = time.Now().Add(pausePerSave * time.Since(began))
	return err == nil, err
}

// FlushDeadline returns when changed definitions are due to be stored, or else the zero time.
func (f *Follower) FlushDeadline() time.Time {
	if !f.definitions.IsUnsaved() {
		return time.Time{}
	}
	return f.nextSave
}
