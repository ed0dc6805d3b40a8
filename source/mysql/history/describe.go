package history

import (
	"context"
	"fmt"
	"hash/fnv"
	"slices"

	"github.com/go-mysql-org/go-mysql/replication"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source/definition"
	"github.com/kafkasync/kafkasync/source/mysql/migration"
	"github.com/kafkasync/kafkasync/source/mysql/rows"
)

// Description says how to read the rows that follow a table map.
type Description struct {
	// Info has the columns under the names that they had then. It is nil if there is a Mismatch.
	Info *rows.TableInfo
	// Mismatch says why no known definition fits the rows.
	Mismatch error

	Named  bool // the table map names the columns
	Logged bool // all of Info is from the table map, so it cannot be wrong

	tableID uint64
	version *version
}

// Covers reports whether the description also holds for a later table map that differs at most in
// its table id. The server assigns a new id whenever it opens a table, as it does after DDL.
func (d *Description) Covers(tableID uint64) bool {
	return !d.version.outdated && (d.Named || d.tableID == tableID)
}

// version is what the descriptions of a table share until its definition changes.
type version struct {
	outdated bool
	// sign differs between two table maps if the table may have been altered in between.
	sign uint64
}

// outdate makes all descriptions of a table ask again.
func (t *Tables) outdate(table string) {
	if v := t.described[table]; v != nil {
		v.outdated = true
	}
}

// Describe returns the columns of the rows that follow a table map in the current transaction.
// needed names the columns that must be decoded, beside those of the table's messages.
func (t *Tables) Describe(ctx context.Context, table string, m *replication.TableMapEvent, needed ...string) (*Description, error) {
	logged, named, err := rows.TableInfoOf(m, t.MariaDB)
	if err != nil {
		return nil, err
	}

	if t.definitions.Get(table) == nil && t.needsDefinition(table) {
		t.due[table] = true
		t.ReadNewTables(ctx)
	}

	d := &Description{Info: logged, Named: named, Logged: named && !logged.NeedsCatalog(), tableID: m.TableID}
	sign := m.TableID
	if named {
		t.sawNames = true
		sign = checksum(m, logged)
		err = t.completeNamed(ctx, table, m, d)
	} else {
		t.sawNoNames = true
		err = t.predict(ctx, table, m, d, needed)
	}
	if err != nil {
		return nil, err
	}

	d.version = t.observeSign(table, sign, named)
	return d, t.checkSparedGap(ctx, table)
}

// observeSign has a table checked if it may have changed since its last table map, and returns its
// current version.
func (t *Tables) observeSign(table string, sign uint64, named bool) *version {
	v := t.described[table]

	switch {
	case v != nil && v.sign == sign:
	case v != nil && named && !v.outdated && t.needsDefinition(table): // no statement explains it
		t.due[table] = true
	default:
		t.suspect(table)
	}

	if v == nil || v.outdated {
		v = new(version)
		t.described[table] = v
	}
	v.sign = sign
	return v
}

func checksum(m *replication.TableMapEvent, logged *rows.TableInfo) uint64 {
	sum := fnv.New64a()
	_, _ = fmt.Fprintf(sum, "%v %v %v %v %v", m.ColumnType, m.ColumnMeta, m.NullBitmap, logged.Columns, logged.PrimaryKey) // a hash takes any text
	return sum.Sum64()
}

// completeNamed adds what MariaDB leaves out even of a table map with names, and compares the table
// map with the definition.
func (t *Tables) completeNamed(ctx context.Context, table string, m *replication.TableMapEvent, d *Description) error {
	if !d.Logged {
		if err := t.resolveAmbiguousTypes(ctx, table, m, d.Info); err != nil {
			return err
		}
	}

	logged := d.Info.Definition()
	if t.isAhead(table) && t.Selector.Captures(table) && !t.Selector.IsCapturedOnlyForStores(table) {
		// The rule may name a column that the rows do not have yet.
		available := slices.Concat(logged.Columns, t.Latest(table).Definition().Columns)
		published := t.columnsOfMessages(table, slicesx.Distinct(available), logged.PrimaryKey)
		t.guess(table, t.awaiting[table].at, definition.Guess{Published: published})
	}

	return t.observeKey(ctx, table, logged.PrimaryKey)
}

// resolveAmbiguousTypes takes the types from the definition if that fits, and else from the
// catalog. If the table is gone, rows.NewLayout later fails for a column that needs them.
func (t *Tables) resolveAmbiguousTypes(ctx context.Context, table string, m *replication.TableMapEvent, logged *rows.TableInfo) error {
	if known := t.InTransaction(table); known != nil {
		completed := *logged
		completed.Columns, completed.PrimaryKey = slices.Clone(logged.Columns), slices.Clone(logged.PrimaryKey)
		completed.CompleteFromCatalog(known)

		if !completed.NeedsCatalog() && mismatch(m, &completed) == nil {
			*logged = completed
			return nil
		}
	}

	now, err := t.Catalog.Describe(ctx, table)
	if err == nil && now != nil {
		logged.CompleteFromCatalog(now)
	}
	return err
}

// predict describes rows whose columns the binlog does not name. It asks the catalog only for what
// the definition lacks.
func (t *Tables) predict(ctx context.Context, table string, m *replication.TableMapEvent, d *Description, needed []string) error {
	var predicted *rows.TableInfo
	var incomplete []string

	if stored := t.definitionInTransaction(table); stored != nil && !stored.Binlog.Unordered {
		predicted, incomplete = migration.Describe(stored)

		names := predicted.Definition()
		needed = slices.Concat(needed, t.columnsOfMessages(table, names.Columns, names.PrimaryKey))
		if len(incomplete) == 0 && canDecode(m, predicted, needed) {
			d.Info = predicted
			return nil
		}
	}

	now, err := t.Catalog.DescribeLoggedColumns(ctx, table)
	if err != nil {
		return err
	}

	if predicted != nil {
		if now.Info != nil {
			complete(predicted, incomplete, now.Info)
			if len(predicted.Columns) < len(m.ColumnType) {
				predicted.Columns = append(predicted.Columns, now.Info.Columns[len(now.Info.Columns)-now.Hidden:]...)
			}
		}

		if canDecode(m, predicted, needed) {
			d.Info = predicted
			if completed := slicesx.Filter(incomplete, func(name string) bool { return slices.Contains(needed, name) }); len(completed) > 0 {
				t.guess(table, now.End, definition.Guess{Completed: completed})
			}
			return nil
		}

		if t.awaiting[table] == nil {
			t.due[table] = true
		}
	}

	if d.Mismatch = mismatch(m, now.Info); d.Mismatch == nil {
		d.Info = now.Info
		t.guess(table, now.End, definition.Guess{Layout: true, UniqueIndex: now.Info.Substitute})
	}
	return nil
}

// columnsOfMessages returns nil for a table that has no messages, or cannot be published.
func (t *Tables) columnsOfMessages(table string, columns, primaryKey []string) []string {
	if !t.Selector.Captures(table) {
		return nil
	}

	wanted, err := t.Selector.WantedColumns(table, columns, primaryKey)
	if err != nil {
		return t.Selector.IdentifyingColumns(table, primaryKey) // the decoder reports the error
	}
	return slicesx.Distinct(slices.Concat(wanted, t.Selector.TrackedColumns(table)))
}

// complete gives some columns the character sets and labels of their namesakes in the catalog.
func complete(predicted *rows.TableInfo, names []string, now *rows.TableInfo) {
	for i := range predicted.Columns {
		c := &predicted.Columns[i]
		namesake := slicesx.Find(now.Columns, func(other rows.ColumnInfo) bool { return other.Name == c.Name })

		if namesake != nil && slices.Contains(names, c.Name) {
			c.Charset, c.Elements = namesake.Charset, namesake.Elements
		}
	}
}

// canDecode reports whether some columns fit a table map, and have all that the needed ones take.
func canDecode(m *replication.TableMapEvent, info *rows.TableInfo, needed []string) bool {
	names := info.Definition().Columns
	ordinals := slicesx.Map(slicesx.Distinct(needed), func(name string) int { return slices.Index(names, name) })

	_, err := rows.NewLayout(m, info, ordinals)
	return err == nil
}

// mismatch returns an error if some columns differ from a table map in their number or types. Other
// differences, such as two swapped columns of one type, go unnoticed.
func mismatch(m *replication.TableMapEvent, info *rows.TableInfo) error {
	switch {
	case info == nil:
		return fmt.Errorf("the rows in the binlog have %d columns, but the table no longer exists", m.ColumnCount)
	case len(info.Columns) != len(m.ColumnType):
		return fmt.Errorf("the rows in the binlog have %d columns, but the table has %d columns now", m.ColumnCount, len(info.Columns))
	}

	_, err := rows.NewLayout(m, info, nil)
	return err
}
