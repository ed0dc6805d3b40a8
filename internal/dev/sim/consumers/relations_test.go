package consumers

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
)

// The world and the readers call a table by its first name, whatever it is called now. The nodes
// see only relations.

// relation is a table as the database's catalog shows it.
type relation struct {
	id      string // outlasts a rename
	storage string // the table of the sim.Database that has its rows
}

// relations holds the names in the database.
type relations struct {
	mu     sync.Mutex
	byName map[string]relation
	views  map[string]bool
	lastID int
}

// oldCopyStorage has the rows of the table that the last swap has replaced.
const oldCopyStorage = "old.items"

// movedName is a name of a table that the wildcard matches too.
func movedName(table string) string {
	schema, name := source.SplitName(table)
	return source.FullName(schema+"_v2", name)
}

// unmatchedName is a name of a table for which the first config file has no rule.
func unmatchedName(table string) string {
	schema, _ := source.SplitName(table)
	return source.FullName(schema, "goods")
}

// oldCopyName is the name that a swap gives to the table which it replaces. It has no rule.
func oldCopyName(table string) string { return table + "_old" }

// namesOf returns the names under which a table may be published.
func namesOf(table string) []string { return []string{table, movedName(table), unmatchedName(table)} }

func allNames() []string { return slices.Concat(slicesx.Map(tableNames, namesOf)...) }

// firstNameOf returns the table that a name stands for.
func firstNameOf(name string) string {
	for _, table := range tableNames {
		if slices.Contains(namesOf(table), name) {
			return table
		}
	}
	return name
}

// add creates a relation, unless one has that storage.
func (r *relations) add(name, storage string) {
	r.mu.Lock()
	defer r.mu.Unlock()

	if r.nameWith(storage) == "" {
		r.lastID++
		r.byName[name] = relation{fmt.Sprint(r.lastID), storage}
	}
}

// nameWith returns the name of the relation with a storage, or "". The caller holds r.mu.
func (r *relations) nameWith(storage string) string {
	for name, one := range r.byName {
		if one.storage == storage {
			return name
		}
	}
	return ""
}

// nameOf returns a table's current name, or its first if it does not exist.
func (r *relations) nameOf(table string) string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return cmp.Or(r.nameWith(table), table)
}

// drop also drops the table's view.
func (r *relations) drop(table string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.byName, r.nameWith(table))
	delete(r.views, table)
}

func (r *relations) rename(from, to string, leavesView bool) {
	r.mu.Lock()
	defer r.mu.Unlock()

	r.byName[to] = r.byName[from]
	delete(r.byName, from)
	r.views[from] = leavesView
}

func (r *relations) dropView(name string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.views, name)
}

// replace gives a table's first name and its storage to a new relation. The former one has the old
// copy's name by now, and is the only old copy from here on.
func (r *relations) replace(table string) {
	r.mu.Lock()
	defer r.mu.Unlock()

	delete(r.byName, r.nameWith(oldCopyStorage))
	old := oldCopyName(table)
	r.byName[old] = relation{r.byName[old].id, oldCopyStorage}

	r.lastID++
	r.byName[table] = relation{fmt.Sprint(r.lastID), table}
}

func (r *relations) snapshot() map[string]relation {
	r.mu.Lock()
	defer r.mu.Unlock()
	return maps.Clone(r.byName)
}

func (r *relations) isView(name string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.views[name]
}

// namesByID returns the names in a snapshot.
func namesByID(byName map[string]relation) map[string]string {
	names := map[string]string{}
	for name, one := range byName {
		names[one.id] = name
	}
	return names
}
