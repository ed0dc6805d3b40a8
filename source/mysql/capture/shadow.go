package capture

import (
	"maps"
	"regexp"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/source"
)

// Shadows knows the working copies, logs and backups of online schema changes. No consumer stores
// their rows. A name is evidence enough for that, but not for the contents of a copy that replaces
// a table: see package shadow.
type Shadows struct {
	stored *storedList
	marked map[string]bool
	// names matches the default names of pt-online-schema-change, gh-ost, Spirit and LHM. The group
	// is the name of the migrated table.
	names []*regexp.Regexp
}

func newShadows(stored *storedList) *Shadows {
	return &Shadows{
		stored: stored,
		marked: map[string]bool{},
		names: []*regexp.Regexp{
			regexp.MustCompile(`^_+(.+)_(?:new|old|old_\d{8}_\d{6}|chkpnt)$`),
			regexp.MustCompile(`^_+(.+?)_(?:gho|ghc|ghk|(?:\d{14}_)?del)$`),
			regexp.MustCompile(`^lhm(?:n_|a_[\d_]*)(.+)$`),
		},
	}
}

// Mark notes that tables are shadow tables, whatever their names.
func (s *Shadows) Mark(tables []string) {
	if len(s.marked) >= MaxCached {
		clear(s.marked)
	}

	for _, table := range tables {
		s.marked[table] = true
	}
}

// Has reports whether a table is a shadow table.
func (s *Shadows) Has(table string) bool {
	schema, name := source.SplitName(table)

	return s.marked[table] || slices.ContainsFunc(s.names, func(pattern *regexp.Regexp) bool {
		found := pattern.FindStringSubmatch(name)
		if found == nil {
			return false
		}

		_, known := s.stored.storedEntryForTable(source.FullName(schema, found[1]))
		return known
	})
}

func (s *Shadows) forget(gone RemovedTables) {
	maps.DeleteFunc(s.marked, func(table string, _ bool) bool { return gone.Has(table) })
}

// swapTimeout is how long the second step of a swap is awaited. The first step may be the DROP
// TABLE of a huge table, whose file the server removes after it has logged the statement.
const swapTimeout = time.Minute

// Vacancies holds the tables whose copy is about to take their name, each with a deadline.
//
// They are not marked as dropped yet, so that they keep their gaps and their running backfills.
// Meanwhile the checkpoint stays before the first step of the swap: the next stream would read that
// step again, and take it for an ordinary drop.
type Vacancies map[string]time.Time

// Open begins to wait for a table's copy.
func (v Vacancies) Open(table string) { v[table] = time.Now().Add(swapTimeout) }

// Fill is called when some table takes a name. It reports whether the name was waiting for a copy.
func (v Vacancies) Fill(table string) bool {
	_, open := v[table]
	delete(v, table)
	return open
}

// overdue returns the tables whose copy has not come.
func (v Vacancies) overdue(streamEnded bool) (gone RemovedTables) {
	for table, deadline := range v {
		if streamEnded || !time.Now().Before(deadline) {
			gone.Tables = append(gone.Tables, table)
		}
	}

	return gone
}
