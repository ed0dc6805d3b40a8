package ddl

import "slices"

// AffectedTables returns the tables whose contents a statement may change without writing row
// events to the binlog, so that a query may return different results. A table may be listed more
// than once. The result does not cover TRUNCATE (see Verb) or DML that was logged as a statement
// (see Edit).
func (s *Statement) AffectedTables() []string {
	// A CREATE TABLE counts only if it certainly created the table (Proven), because MySQL logs
	// CREATE TABLE IF NOT EXISTS even if the table already existed.
	if s.Harmless || s.Verb == Truncate || s.Verb == Create && !s.Proven {
		return nil
	}

	return s.NamedTables()
}

// NamedTables returns the tables that DDL is about. A table may be listed more than once.
func (s *Statement) NamedTables() []string {
	named := slices.Concat(s.Tables, s.Old, s.Discard, s.Dropped, s.Repaired, []string{s.Altered})
	if s.Change != nil && s.Change.Table != s.Altered {
		named = append(named, s.Change.Table)
	}

	return slices.DeleteFunc(named, func(table string) bool { return table == "" })
}

// alterKeepsRowsAndColumns reports whether all clauses of an ALTER TABLE are known to keep the
// table's rows and existing columns. If so, it also returns the new columns. It consumes no tokens.
func alterKeepsRowsAndColumns(ahead parser) (added []string, keeps bool) {
	skipLockTimeout(&ahead)

	for len(ahead.rest) > 0 {
		switch {
		case ahead.accept("ANALYZE", "PARTITION"), ahead.accept("OPTIMIZE", "PARTITION"), ahead.accept("CHECK", "PARTITION"):
			return added, true // only a list of partitions can follow
		case ahead.accept("ADD", "PARTITION"):
			if ahead.peekKeyword("PARTITIONS") { // rows move between hash partitions
				return nil, false
			}
		case ahead.accept("ADD", "INDEX"), ahead.accept("ADD", "KEY"), ahead.accept("ADD", "FULLTEXT"), ahead.accept("ADD", "SPATIAL"),
			ahead.accept("DROP", "INDEX"), ahead.accept("DROP", "KEY"), ahead.accept("RENAME", "INDEX"), ahead.accept("RENAME", "KEY"),
			ahead.accept("ALTER", "INDEX"), ahead.accept("DISABLE", "KEYS"), ahead.accept("ENABLE", "KEYS"),
			ahead.accept("ALGORITHM"), ahead.accept("LOCK"):
		case ahead.accept("ADD") && ahead.nextTokenStartsAColumn():
			columns, plain := parseNewColumns(&ahead)
			if !plain {
				return nil, false
			}
			added = append(added, columns...)
		default:
			return nil, false
		}

		for len(ahead.rest) > 0 && !ahead.acceptPunct(",") {
			if ahead.peekKeyword("PARTITION", "PARTITIONING") { // such a clause needs no comma
				return nil, false
			}
			ahead.skipTokenOrParenGroup()
		}
	}

	return added, true
}

// parseNewColumns parses what follows ADD: one column, or a list in parentheses. plain is false if
// the clause may do more than add these columns.
func parseNewColumns(p *parser) (names []string, plain bool) {
	p.accept("COLUMN")
	p.accept("IF", "NOT", "EXISTS")
	isList := p.acceptPunct("(")

	for p.nextTokenStartsAColumn() {
		name, ok := p.parseIdentifier()
		if !ok || p.peekPunct(".") || !skipPlainColumnDefinition(p) {
			break
		}

		names = append(names, name)
		if !isList || p.acceptPunct(")") {
			return names, true
		}
		p.acceptPunct(",")
	}

	return nil, false
}

// skipPlainColumnDefinition skips a column's type and attributes. It returns false if they may
// change the table's keys, versioning or partitions.
func skipPlainColumnDefinition(p *parser) bool {
	for len(p.rest) > 0 && !p.peekPunct(",") && !p.peekPunct(")") {
		if p.peekKeyword("KEY", "UNIQUE", "SERIAL", "AUTO_INCREMENT", "REFERENCES", "ROW", "VERSIONING", "PARTITION", "PARTITIONING") {
			return false
		}
		p.skipTokenOrParenGroup()
	}

	return true
}

// parseRepair parses REPAIR TABLE, which drops the rows that it cannot recover.
func (p *parser) parseRepair() Statement {
	p.skipKeywords("NO_WRITE_TO_BINLOG", "LOCAL")
	if !p.accept("TABLE") && !p.accept("TABLES") {
		return Statement{}
	}
	return Statement{Repaired: p.parseTableList()}
}

// parseTableList parses a comma-separated list of table names.
func (p *parser) parseTableList() (names []string) {
	for name, ok := p.parseTableName(); ok; name, ok = p.parseTableName() {
		names = append(names, name)
		if !p.acceptPunct(",") {
			break
		}
	}

	return names
}
