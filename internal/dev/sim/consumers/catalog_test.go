package consumers

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/sim"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

// rows holds the names of a table's rows, by ID. It is nil for a table that does not exist.
type rows = map[int64]string

var errNoTable = errors.New("the table does not exist")

// catalog gives a sim.Database tables that come and go, and a past for its replica.
type catalog struct {
	db        *sim.Database
	names     relations
	invisible sync.Map // the tables with a commit that waits for the standby

	mu      sync.Mutex
	history map[string][]tableState // the oldest first
	gaps    []source.Gap            // of DDL; they leave once they are stored
	lastID  int64
	changes int

	journal journal
}

type tableState struct {
	since time.Time
	rows  rows // never modified
}

// newCatalog creates the first tables.
func newCatalog(db *sim.Database, s setup) *catalog {
	for _, table := range tableNames {
		schema, _ := source.SplitName(table)
		db.WithTenants(schema)
		db.Rows.WithTenants(schema)
	}
	db.Rows.WithTenants("old")

	c := &catalog{db: db, history: map[string][]tableState{}}
	c.names = relations{byName: map[string]relation{}, views: map[string]bool{}}
	for _, table := range tableNames[:firstTables] {
		c.commit(table, c.inserts(table, firstRows), true)
	}
	if s.touch != "" {
		c.setRows(linesTable, rows{})
	}
	return c
}

// rowsAgo returns a table as it was some time ago. The result must not be modified.
func (c *catalog) rowsAgo(table string, ago time.Duration) rows {
	c.mu.Lock()
	defer c.mu.Unlock()

	for _, state := range slices.Backward(c.history[table]) {
		if time.Since(state.since) >= ago {
			return state.rows
		}
	}
	return nil
}

func (c *catalog) rowsOf(table string) rows { return c.rowsAgo(table, 0) }

func (c *catalog) exists(table string) bool { return c.rowsOf(table) != nil }

func (c *catalog) existing() []string {
	return slices.DeleteFunc(slices.Clone(tableNames), func(table string) bool { return !c.exists(table) })
}

// isVacant reports whether a table is in the middle of a swap.
func (c *catalog) isVacant(table string) bool { return c.names.nameOf(table) == oldCopyName(table) }

func (c *catalog) wasDropped(table string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	states := c.history[table]
	return len(states) > 0 && states[len(states)-1].rows == nil
}

func (c *catalog) setRows(table string, now rows) {
	if now == nil {
		c.names.drop(table)
	} else {
		c.names.add(table, table)
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	c.history[table] = append(c.history[table], tableState{time.Now(), now})
}

// load is a consumer's query.
func (c *catalog) load(table string, ids []int64, lag time.Duration) (rows, error) {
	all := c.rowsAgo(table, lag)
	if all == nil || c.isVacant(table) {
		return nil, errNoTable
	}

	found := maps.Clone(all)
	maps.DeleteFunc(found, func(id int64, _ string) bool { return !slices.Contains(ids, id) })
	return found, nil
}

func step(kind sourcetest.Kind, table string, id int64, name string) sourcetest.Step {
	return sourcetest.Step{Kind: kind, Row: sourcetest.Row{Table: table, Key: []int64{id}, Text: name}}
}

// inserts returns the steps that add new rows. No ID is used twice.
func (c *catalog) inserts(table string, count int) (tx sourcetest.Tx) {
	for range count {
		c.lastID++
		tx = append(tx, step(sourcetest.Insert, table, c.lastID, "new"))
	}
	return tx
}

// commit applies a transaction of one table, which it creates if necessary. logged says whether the
// change stream shows the transaction.
func (c *catalog) commit(table string, tx sourcetest.Tx, logged bool) {
	c.journal.note(table, tx, logged)
	c.apply(table, tx)
	if logged {
		c.db.Commit(tx)
	} else {
		c.db.CommitUnlogged(tx)
	}
}

// commitInvisibly logs a transaction that no query sees until confirm is called.
func (c *catalog) commitInvisibly(table string, tx sourcetest.Tx) (confirm func()) {
	c.invisible.Store(table, true)
	c.journal.note(table, tx, true)
	show := c.db.CommitInvisibly(tx)

	return func() {
		c.apply(table, tx)
		show()
		c.invisible.Delete(table)
	}
}

// isLocked reports whether a table has an invisible commit.
func (c *catalog) isLocked(table string) bool {
	_, found := c.invisible.Load(table)
	return found
}

func (c *catalog) apply(table string, tx sourcetest.Tx) {
	now := rows{}
	maps.Copy(now, c.rowsOf(table))
	for _, s := range tx {
		switch s.Kind {
		case sourcetest.Truncate:
			clear(now)
		case sourcetest.Delete:
			delete(now, s.Row.Key[0])
		default:
			now[s.Row.Key[0]] = s.Row.Text
		}
	}

	c.setRows(table, now)
	c.changes += len(tx)
}

// changeDocuments changes what a reader loads for some rows of touchedTable.
func (c *catalog) changeDocuments(ids []int64) {
	now := maps.Clone(c.rowsOf(touchedTable))
	for _, id := range ids {
		c.changes++
		now[id] = fmt.Sprint("line ", c.changes)
	}
	c.setRows(touchedTable, now)
}

// alter changes rows as DDL does: the log lacks them, and the catalog shows a gap.
func (c *catalog) alter(table string, tx sourcetest.Tx, ddl sourcetest.DDL) {
	c.commit(table, tx, false)
	c.db.Commit(nil) // the DDL moves the end of the log

	c.mu.Lock()
	defer c.mu.Unlock()
	c.gaps = append(c.gaps, source.Gap{Table: table, To: c.db.EndPosition(), Kind: ddl.Gap, Cause: "DDL"})
}

func (c *catalog) rename(table, to string, leavesView bool) {
	c.names.rename(table, to, leavesView)
	c.db.Rename(table, to)
	c.db.Commit(nil)
}

// replace ends a swap. The copy differs from the table by a transaction.
func (c *catalog) replace(table string, difference sourcetest.Tx) {
	old := sourcetest.Tx{step(sourcetest.Truncate, oldCopyStorage, 0, "")}
	for id, name := range c.rowsOf(table) {
		old = append(old, step(sourcetest.Insert, oldCopyStorage, id, name))
	}
	c.db.Rows.Commit(old)

	c.names.replace(table)
	c.db.Rename(table, table)
	c.commit(table, difference, false)
	c.db.Commit(nil)
}

func (c *catalog) unstoredGaps() []source.Gap {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.gaps)
}

func (c *catalog) markStored(gaps []source.Gap) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.gaps = slices.DeleteFunc(c.gaps, func(g source.Gap) bool { return slices.Contains(gaps, g) })
}
