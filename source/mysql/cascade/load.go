package cascade

import (
	"context"
	"slices"

	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql/catalog"
	"github.com/kafkasync/kafkasync/source/mysql/history"
	"github.com/kafkasync/kafkasync/source/mysql/server"
)

// No binlog event describes foreign keys, so they are parsed from SHOW CREATE TABLE, for each
// captured table and all its ancestors. Any of these reads can fail for want of a privilege or a
// connection, and none may fail the stream. So each table's entry also says how much of it is
// known.

// entry is what the catalog has said about a captured table, or about an ancestor of one.
type entry struct {
	state state
	why   error // if it is unparsed or unread
	keys  []foreignKey
	// isParentless is set for a hidden table that is known to have no foreign key with an action.
	isParentless bool
	// table has the present columns, for the lookups. Only the tables of the graph need it.
	table *catalog.Table

	outdated bool // the foreign keys must be read again

	asOf history.Stamp // of the foreign keys
	// parentEvents is what schema.parentEvents was when the entry began to be ahead of the stream.
	parentEvents uint64
}

// state says how much is known of a table's foreign keys.
type state uint8

const (
	shown    state = iota
	missing        // there is no such table
	hidden         // the user may not see them
	unparsed       // one of them is not understood
	unread         // the server could not be asked
)

// hasUnknownKeys reports whether the table may have foreign keys that the entry lacks.
func (e *entry) hasUnknownKeys() bool { return e.state != shown && e.state != missing }

func (e *entry) lacksColumns() bool {
	isReadable := e.state == shown || e.state == unparsed
	return e.table == nil && isReadable
}

// foreignKey is a foreign key that has an action.
type foreignKey struct {
	name, parent           string
	columns, parentColumns []string
	onDelete, onUpdate     action
}

// action is what a foreign key does to the children of a changed row. InnoDB takes SET DEFAULT for
// RESTRICT.
type action uint8

const (
	restricts action = iota
	cascades
	setsNull
)

func actionOn(event string, actions []string) action {
	switch {
	case slices.Contains(actions, "ON "+event+" CASCADE"):
		return cascades
	case slices.Contains(actions, "ON "+event+" SET NULL"):
		return setsNull
	}
	return restricts
}

// entries holds the entries by table.
type entries map[string]*entry

func (all entries) lacksKeys(name string) bool { return all[name] == nil || all[name].outdated }

func (all entries) exists(name string) bool { return all[name] != nil && all[name].state != missing }

// walk visits some tables and their ancestors, level by level. It returns those that a foreign key
// connects with another. visit may replace the entries of its level.
func (all entries) walk(tables []string, visit func(level []string) error) (linked []string, err error) {
	visited := slicesx.Set(tables)

	for len(tables) > 0 {
		if err := visit(tables); err != nil {
			return nil, err
		}

		var parents []string
		for _, name := range slicesx.WithoutFunc(tables, all.lacksKeys) {
			for _, key := range all[name].keys {
				linked = append(linked, name, key.parent)
				if !visited[key.parent] {
					visited[key.parent] = true
					parents = append(parents, key.parent)
				}
			}
		}
		tables = parents
	}

	return slicesx.SortedSet(linked), nil
}

// linkedTo is like walk, for the entries as they are.
func (all entries) linkedTo(tables []string) []string {
	linked, _ := all.walk(tables, func([]string) error { return nil })
	return linked
}

// isLoaded reports whether load has nothing to read.
func (all entries) isLoaded(tables []string) bool {
	isLacking := func(name string) bool { return all.lacksKeys(name) || all[name].lacksColumns() }
	return !slices.ContainsFunc(tables, all.lacksKeys) && !slices.ContainsFunc(all.linkedTo(tables), isLacking)
}

// maxTablesPerReading is how many tables are looked up together. Their results are held in memory.
const maxTablesPerReading = 500

// load reads what the entries of some tables and of all their ancestors lack. It passes each new
// entry to put, which must add it.
func (all entries) load(ctx context.Context, c *server.Session, tables []string, put func(string, *entry)) error {
	linked, err := all.walk(tables, func(level []string) error {
		for some := range slices.Chunk(slicesx.Filter(level, all.lacksKeys), maxTablesPerReading) {
			read, err := readEntries(ctx, c, some)
			if err != nil {
				return err
			}
			for i, name := range some {
				put(name, read[i])
			}
		}
		return nil
	})
	if err != nil {
		return err
	}

	linked = slicesx.Filter(linked, func(name string) bool { return all[name].lacksColumns() })
	for some := range slices.Chunk(linked, maxTablesPerReading) {
		catalog.PrefetchLoad(ctx, c, some)

		for _, name := range some {
			if err := all[name].loadColumns(ctx, c, name); err != nil {
				return err
			}
		}
	}
	return nil
}

// giveUp marks what load has failed to read.
func (all entries) giveUp(tables []string, why error) {
	linked, _ := all.walk(tables, func(level []string) error {
		for _, name := range slicesx.Filter(level, all.lacksKeys) {
			if all[name] == nil {
				all[name] = new(entry)
			}

			e := all[name]
			e.outdated = false
			if !e.hasUnknownKeys() {
				e.state, e.why = unread, why
			}
		}
		return nil
	})

	for _, name := range linked {
		if e := all[name]; e.lacksColumns() {
			e.state, e.why = unread, why
		}
	}
}

func readEntries(ctx context.Context, c *server.Session, tables []string) ([]*entry, error) {
	c.Prefetch(ctx, tables, func(name string) []string { return []string{"SHOW CREATE TABLE " + quote(name)} })

	read := make([]*entry, len(tables))
	for i, name := range tables {
		var err error
		if read[i], err = readEntry(ctx, c, name); err != nil {
			return nil, err
		}
	}

	stamp, err := history.NewStamp(ctx, c)
	for _, e := range read {
		e.asOf = stamp
	}
	return read, err
}

func readEntry(ctx context.Context, c *server.Session, name string) (*entry, error) {
	t := &catalog.Table{FullName: name, QuotedName: quote(name)}

	switch err := t.LoadCascades(ctx, c); {
	case server.HasErrorCode(err, mysql.ER_NO_SUCH_TABLE, mysql.ER_BAD_DB_ERROR):
		return &entry{state: missing}, nil
	case isRefusal(err): // as for a damaged table, which must not hinder the others
		return &entry{state: unread, why: err}, nil
	case err != nil:
		return nil, err
	case t.ColumnGrantsOnly:
		isParentless, err := catalog.RulesOutCascades(ctx, c, name)
		return &entry{state: hidden, isParentless: isParentless}, err
	case t.UnparsedKeys != nil:
		return &entry{state: unparsed, why: t.UnparsedKeys}, nil //nolint:nilerr // the entry reports it
	}

	e := new(entry)
	for _, found := range t.Cascades {
		key := foreignKey{
			name:          found.Name,
			parent:        found.Parent,
			columns:       found.Columns,
			parentColumns: found.ParentColumns,
			onDelete:      actionOn("DELETE", found.Actions),
			onUpdate:      actionOn("UPDATE", found.Actions),
		}
		if key.onDelete != restricts || key.onUpdate != restricts {
			e.keys = append(e.keys, key)
		}
	}

	return e, nil
}

// loadColumns fails only if the server cannot be asked.
func (e *entry) loadColumns(ctx context.Context, c *server.Session, name string) error {
	t, why := catalog.Load(ctx, c, name)
	if why == nil {
		e.table = t
		return nil
	}

	now, err := readEntry(ctx, c, name)
	switch {
	case err != nil:
		return err
	case now.state == missing: // the stream has yet to read the statement
		e.state = missing
	default:
		e.state, e.why = unread, why
	}
	return nil
}

func quote(table string) string { return server.QuoteTable(source.SplitName(table)) }
