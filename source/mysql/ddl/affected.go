package ddl

import "slices"

// Affected returns the tables for which a query may return other results after the statement,
// although the binlog has no rows for the difference. A table may be listed more than once.
// TRUNCATE and statements in place of rows affect no table in this sense: see Verb and Edit.
func (s *Statement) Affected() []string {
	// MySQL logs CREATE TABLE IF NOT EXISTS for an existing table too.
	if s.Harmless || s.Verb == Truncate || s.Verb == Create && !s.Proven {
		return nil
	}
	named := slices.Concat(s.Tables, s.Old, s.Discard, s.Dropped, s.Repaired, []string{s.Altered, s.Reindexed})
	return slices.DeleteFunc(named, func(table string) bool { return table == "" })
}

// harmless reports whether all clauses of an ALTER TABLE are known to keep the table's rows and
// columns. It consumes no token.
func (r *tokens) harmless() bool {
	ahead := &tokens{rest: r.rest}
	if ahead.accept("WAIT") {
		ahead.skip() // the seconds
	}
	ahead.accept("NOWAIT")
	for len(ahead.rest) > 0 {
		switch {
		case ahead.accept("ANALYZE", "PARTITION"), ahead.accept("OPTIMIZE", "PARTITION"), ahead.accept("CHECK", "PARTITION"):
			return true // only a list of partitions can follow
		case ahead.accept("ADD", "PARTITION"):
			if ahead.peek("PARTITIONS") { // rows move between hash partitions
				return false
			}
		case ahead.accept("ADD", "INDEX"), ahead.accept("ADD", "KEY"), ahead.accept("ADD", "FULLTEXT"), ahead.accept("ADD", "SPATIAL"),
			ahead.accept("DROP", "INDEX"), ahead.accept("DROP", "KEY"), ahead.accept("RENAME", "INDEX"), ahead.accept("RENAME", "KEY"),
			ahead.accept("ALTER", "INDEX"), ahead.accept("DISABLE", "KEYS"), ahead.accept("ENABLE", "KEYS"),
			ahead.accept("ALGORITHM"), ahead.accept("LOCK"):
		default:
			return false
		}
		for len(ahead.rest) > 0 && !ahead.acceptSign(",") {
			ahead.skip()
		}
	}
	return true
}

// repair reads the tables of REPAIR TABLE, which drops the rows that it cannot recover.
func (r *tokens) repair() Statement {
	r.acceptAny("NO_WRITE_TO_BINLOG", "LOCAL")
	if !r.accept("TABLE") && !r.accept("TABLES") {
		return Statement{}
	}
	return Statement{Repaired: r.tables()}
}

// tables reads a list of names.
func (r *tokens) tables() (names []string) {
	for name, ok := r.table(); ok; name, ok = r.table() {
		if names = append(names, name); !r.acceptSign(",") {
			break
		}
	}
	return names
}
