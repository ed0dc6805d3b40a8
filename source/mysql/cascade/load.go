package cascade

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql/binlog"
	"github.com/kafkasync/kafkasync/source/mysql/catalog"
	"github.com/kafkasync/kafkasync/source/mysql/server"
)

// definition is what the catalog has said about a captured table, or about an ancestor of one.
type definition struct {
	keys    []foreignKey
	hidden  bool           // the user may not see the table's foreign keys
	missing bool           // there is no such table
	table   *catalog.Table // loaded only for the tables of the graph

	// asOf is where the binlog ended after the catalog was read. The stream may be before it.
	asOf *binlog.Position
	// parentEvents is the value that Follower.parentEvents had then.
	parentEvents uint64
	observed     bool // the stream has since read rows of the table

	rows      int64 // an estimate: see Follower.isLarge
	countedAt time.Time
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

// definitions caches the catalog, by table.
type definitions map[string]*definition

// load reads what the cache lacks of some tables and of all their ancestors.
func (defs definitions) load(ctx context.Context, c *server.Session, tables []string) error {
	var members []string
	visited := slicesx.Set(tables)

	for len(tables) > 0 {
		unknown := slicesx.Filter(tables, func(name string) bool { return defs[name] == nil })
		c.Prefetch(ctx, unknown, func(name string) []string { return []string{"SHOW CREATE TABLE " + quote(name)} })

		for _, name := range unknown {
			d, err := readForeignKeys(ctx, c, name)
			if err != nil {
				return err
			}
			defs[name] = d
		}

		var parents []string
		for _, name := range tables {
			for _, key := range defs[name].keys {
				members = append(members, name, key.parent)
				if !visited[key.parent] {
					visited[key.parent] = true
					parents = append(parents, key.parent)
				}
			}
		}
		tables = parents
	}

	return defs.loadColumns(ctx, c, slicesx.SortedSet(members))
}

func (defs definitions) loadColumns(ctx context.Context, c *server.Session, members []string) (err error) {
	members = slicesx.Filter(members, func(name string) bool {
		d := defs[name]
		return d.table == nil && !d.hidden && !d.missing
	})
	catalog.PrefetchLoad(ctx, c, members)

	for _, name := range members {
		d := defs[name]
		if d.table, err = catalog.Load(ctx, c, name); err != nil {
			return err
		}
		d.asOf = nil
	}

	return nil
}

func readForeignKeys(ctx context.Context, c *server.Session, name string) (*definition, error) {
	t := &catalog.Table{FullName: name, QuotedName: quote(name)}
	err := t.LoadCascades(ctx, c)
	if server.HasErrorCode(err, mysql.ER_NO_SUCH_TABLE, mysql.ER_BAD_DB_ERROR) {
		return &definition{missing: true}, nil
	}
	if err != nil {
		return nil, err
	}

	d := &definition{hidden: t.ColumnGrantsOnly}
	schema, _ := source.SplitName(name)

	for _, found := range t.Cascades {
		path := append([]string{schema, ""}[:max(0, 2-len(found.Parent))], found.Parent...)
		key := foreignKey{
			name:          found.Name,
			parent:        source.FullName(path[0], path[1]),
			columns:       found.Columns,
			parentColumns: found.ParentColumns,
			onDelete:      actionOn("DELETE", found.Actions),
			onUpdate:      actionOn("UPDATE", found.Actions),
		}
		if c.Server.LowerCaseNames {
			key.parent = strings.ToLower(key.parent)
		}

		if key.onDelete != restricts || key.onUpdate != restricts {
			d.keys = append(d.keys, key)
		}
	}

	return d, nil
}

func quote(table string) string { return server.QuoteTable(source.SplitName(table)) }

// evict drops some tables from the cache. Their children go too, because a child's foreign key
// repeats the names of its parent.
func (defs definitions) evict(isChanged func(table string) bool) {
	for name, d := range defs {
		if isChanged(name) || slices.ContainsFunc(d.keys, func(key foreignKey) bool { return isChanged(key.parent) }) {
			delete(defs, name)
		}
	}
}
