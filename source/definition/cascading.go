package definition

import (
	"maps"
	"slices"
)

// WatchesCascades reports whether the pipeline has looked for the cascades that a binlog lacks,
// ever since its tables were last sent.
func (s *Set) WatchesCascades() bool { return s.cascading != nil }

// SetWatchesCascades sets what WatchesCascades returns. False also forgets the cascading tables.
func (s *Set) SetWatchesCascades(watches bool) {
	if watches == s.WatchesCascades() {
		return
	}

	s.unsaved = true
	s.cascading = nil
	if watches {
		s.cascading = map[string]bool{}
	}
}

// IsCascading reports whether a table may have a cascading foreign key at the stream's position.
// The catalog cannot tell, because the key may have been dropped since.
func (s *Set) IsCascading(table string) bool { return s.cascading[table] }

// SetCascading sets what IsCascading returns. The Set must watch cascades.
func (s *Set) SetCascading(table string, is bool) {
	s.unsaved = s.unsaved || is != s.cascading[table]

	if is {
		s.cascading[table] = true
	} else {
		delete(s.cascading, table)
	}
}

// CascadingTables returns the tables for which IsCascading is true, sorted. The result is nil only
// if the Set does not watch cascades.
func (s *Set) CascadingTables() []string {
	if s.cascading == nil {
		return nil
	}
	return append([]string{}, slices.Sorted(maps.Keys(s.cascading))...)
}
