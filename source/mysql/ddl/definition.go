package ddl

import (
	"slices"
	"strings"
)

// parseDDL parses a DDL statement. It returns false for any other statement.
func (p *parser) parseDDL() (Statement, bool) {
	switch {
	case p.accept("TRUNCATE"):
		p.accept("TABLE")
		if name, ok := p.parseTableName(); ok {
			return Statement{Verb: Truncate, Tables: []string{name}}, true
		}
	case p.accept("CREATE"):
		return p.parseCreate(), true
	case p.accept("RENAME", "TABLE"), p.accept("RENAME", "TABLES"):
		p.accept("IF", "EXISTS")
		return p.parseRename(), true
	case p.accept("ALTER"):
		return p.parseAlter(), true
	case p.accept("DROP"):
		return p.parseDrop(), true
	case p.accept("REPAIR"):
		return p.parseRepair(), true
	case p.accept("RENAME"), p.accept("IMPORT"):
	default:
		return Statement{}, false
	}

	return Statement{Verb: Alter}, true
}

func (p *parser) parseCreate() Statement {
	replaces := p.accept("OR", "REPLACE")
	if p.accept("UNIQUE") {
		s := p.parseIndexDDL()
		s.Constrained = s.Reindexed
		return s
	}

	skipDefiner(p)
	if p.accept("TRIGGER") {
		return Statement{Trigger: parseTrigger(p)}
	}

	temporary := p.accept("TEMPORARY")
	if !p.accept("TABLE") {
		return Statement{}
	}

	exists := p.accept("IF", "NOT", "EXISTS")
	name, ok := p.parseTableName()
	switch {
	case !ok:
		return Statement{Verb: Alter}
	case temporary:
		return Statement{Edit: p.parseCreateSelect()}
	}

	s := Statement{Verb: Create, Proven: !exists, Tables: []string{name}}
	if p.accept("LIKE") {
		s.Like, _ = p.parseTableName()
	}
	if s.Edit = p.parseCreateSelect(); s.Edit != nil {
		s.Edit.Tables = []string{name}
	}
	if replaces {
		s.Dropped = []string{name}
	}

	return s
}

// parseIndexDDL parses the table name of CREATE UNIQUE INDEX or DROP INDEX.
func (p *parser) parseIndexDDL() Statement {
	for len(p.rest) > 0 && !p.accept("ON") {
		p.skipTokenOrParenGroup()
	}
	table, _ := p.parseTableName()
	return Statement{Verb: Alter, Reindexed: table}
}

// parseCreateSelect describes the row changes of CREATE TABLE ... SELECT, or returns nil if there
// is no SELECT. In row format, the server logs the statement without its SELECT.
func (p *parser) parseCreateSelect() *Edit {
	for outer := true; len(p.rest) > 0; {
		switch {
		case p.peekKeyword("SELECT"), outer && p.peekKeyword("TABLE"), outer && p.accept("VALUES", "ROW"):
			return &Edit{Calls: p.firstStoredRoutine()}
		case p.peekPunct("("): // the SELECT may be in parentheses
			outer = false
			p.rest = p.rest[1:]
		default:
			p.skipTokenOrParenGroup()
		}
	}

	return nil
}

func (p *parser) parseDrop() Statement {
	s := Statement{Verb: Alter}
	switch {
	case p.accept("TEMPORARY"):
		return Statement{}
	case p.accept("TRIGGER"):
		return Statement{Trigger: parseTrigger(p)}
	case p.accept("INDEX"):
		s = p.parseIndexDDL()
		s.Harmless = true
	case p.accept("DATABASE"), p.accept("SCHEMA"):
		p.accept("IF", "EXISTS")
		s.Schema, _ = p.parseIdentifier()
	case p.accept("TABLE"), p.accept("TABLES"):
		p.accept("IF", "EXISTS")
		s.Dropped = p.parseTableList()
	}

	return s
}

// parseRename parses RENAME TABLE. It omits intermediate names that exist only within the
// statement, as when two tables swap names.
func (p *parser) parseRename() Statement {
	s := Statement{Verb: Rename}
	for {
		from, ok := p.parseTableName()
		if !ok {
			return s
		}

		if p.accept("WAIT") {
			p.parseIdentifier() // the timeout
		}
		p.accept("NOWAIT")
		if !p.accept("TO") {
			return s
		}

		to, ok := p.parseTableName()
		if !ok {
			return s
		}

		if at := slices.Index(s.Tables, from); at >= 0 {
			s.Tables[at] = to
		} else {
			s.Old = append(s.Old, from)
			s.Tables = append(s.Tables, to)
		}

		if !p.acceptPunct(",") {
			return s
		}
	}
}

// parseAlter parses ALTER TABLE. The result says which names the statement changes, whether it
// removes rows without logging them, and whether it replaces the primary key.
func (p *parser) parseAlter() Statement {
	p.accept("ONLINE")
	ignores := p.accept("IGNORE")
	if !p.accept("TABLE") {
		return Statement{Verb: Alter}
	}

	p.accept("IF", "EXISTS")
	name, ok := p.parseTableName()
	if !ok {
		return Statement{Verb: Alter}
	}

	s := Statement{
		Verb:        Alter,
		Altered:     name,
		Redefined:   tableNameIfColumnsChange(*p, name),
		Reindexed:   tableNameIfIndexesChange(*p, name),
		Constrained: tableNameIfConstrained(*p, name),
	}
	if ignores { // rows that violate the new definition are dropped
		s.Discard = []string{name}
	} else if added, keeps := alterKeepsRowsAndColumns(*p); keeps {
		s.Added = added
		s.Harmless = len(added) == 0
	}

	var named []string
	for len(p.rest) > 0 {
		switch {
		case p.accept("DROP", "PARTITION"), p.accept("TRUNCATE", "PARTITION"), p.accept("DISCARD", "TABLESPACE"), p.accept("IMPORT", "TABLESPACE"),
			p.accept("DISCARD", "PARTITION"), p.accept("IMPORT", "PARTITION"):
			s.Discard = []string{name}

		case p.accept("CONVERT", "TABLE"):
			s.Discard = []string{name}
			if other, ok := p.parseTableName(); ok {
				s.Dropped = []string{other}
			}

		case p.accept("EXCHANGE", "PARTITION"), p.accept("CONVERT", "PARTITION"):
			s.Discard = []string{name}
			p.parseIdentifier()
			if p.accept("WITH", "TABLE") || p.accept("TO", "TABLE") {
				if other, ok := p.parseTableName(); ok {
					s.Discard = append(s.Discard, other)
				}
			}

		case p.accept("ADD") && p.nextTokenStartsAColumn():
			named = append(named, p.parseColumnName())

		case p.accept("CHANGE"), p.accept("RENAME", "COLUMN"):
			old := p.parseColumnName()
			p.accept("TO")
			if now := p.parseColumnName(); !strings.EqualFold(now, old) {
				named = append(named, now)
			}

		case p.accept("RENAME", "INDEX"), p.accept("RENAME", "KEY"), p.accept("DROP", "PRIMARY", "KEY"):
		case p.accept("DROP") && p.nextTokenStartsAColumn():
			s.Reduced = name
			s.Lost = append(s.Lost, p.parseColumnName())

		case p.accept("PRIMARY", "KEY"): // in ADD PRIMARY KEY or a column definition
			s.Rekeyed = name

		case p.accept("RENAME"):
			if !p.accept("TO") && !p.accept("AS") {
				p.acceptPunct("=")
			}
			if to, ok := p.parseTableName(); ok {
				s.Verb = Rename
				s.Old, s.Tables = []string{name}, []string{to}
			}

		default:
			p.skipTokenOrParenGroup()
		}
	}

	if s.Rekeyed != "" {
		s.Named = named
	}
	return s
}

// tableNameIfColumnsChange returns its argument if the rest of an ALTER TABLE changes how rows are
// decoded, and "" otherwise. Decoding depends on the columns, their order, types and charsets, and
// the primary key.
func tableNameIfColumnsChange(ahead parser, table string) string {
	for len(ahead.rest) > 0 {
		switch {
		case ahead.accept("DROP", "PRIMARY"):
		case ahead.accept("MODIFY"), ahead.accept("CHANGE"), ahead.accept("RENAME", "COLUMN"), ahead.accept("CONVERT", "TO"),
			(ahead.accept("ADD") || ahead.accept("DROP")) && ahead.nextTokenStartsAColumn(), ahead.accept("PRIMARY", "KEY"):
			return table
		default:
			ahead.skipTokenOrParenGroup()
		}
	}

	return ""
}

// tableNameIfIndexesChange returns its argument if the rest of an ALTER TABLE may change the unique
// indexes or the nullability of their columns, and "" otherwise.
func tableNameIfIndexesChange(ahead parser, table string) string {
	for len(ahead.rest) > 0 {
		switch {
		case ahead.accept("DROP", "PRIMARY"), ahead.accept("DROP", "INDEX"), ahead.accept("DROP", "KEY"), ahead.accept("DROP", "CONSTRAINT"),
			ahead.accept("MODIFY"), ahead.accept("CHANGE"), ahead.accept("UNIQUE"):
			return table
		default:
			ahead.skipTokenOrParenGroup()
		}
	}

	return ""
}

func (p *parser) parseColumnName() string {
	p.accept("COLUMN")
	_ = p.accept("IF", "EXISTS") || p.accept("IF", "NOT", "EXISTS")
	name, _ := p.parseIdentifier()
	return name
}

// nextTokenStartsAColumn reports whether ADD or DROP applies to a column, rather than a key, a
// partition or the like.
func (p *parser) nextTokenStartsAColumn() bool {
	return !p.peekKeyword("PRIMARY", "CONSTRAINT", "INDEX", "KEY", "UNIQUE", "FULLTEXT", "SPATIAL", "FOREIGN", "CHECK", "PARTITION", "PERIOD", "SYSTEM")
}
