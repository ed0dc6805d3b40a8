package ddl

import "slices"

// parseDDL parses a DDL statement. It returns false for any other statement.
func (p *parser) parseDDL() (Statement, bool) {
	switch {
	case p.accept("TRUNCATE"):
		p.accept("TABLE")
		if name, ok := p.parseTableName(); ok {
			return Statement{Verb: Truncate, Tables: []string{name}}, true
		}
		return unclearStatement(), true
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

// unclearStatement stands for a statement that changes a table whose name was not understood.
func unclearStatement() Statement { return Statement{Verb: Alter, Edit: &Edit{Unclear: true}} }

func (p *parser) parseCreate() Statement {
	replaces := p.accept("OR", "REPLACE")
	if p.accept("UNIQUE") {
		s := p.parseIndexDDL()
		s.Constrained = s.Change.Table
		s.Change.UniqueKeys = [][]string{clauseParser{p}.parseKeyColumns()}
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
	s.SpiritFor = tableOfSpiritCheckpoint(*p, name)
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
	return Statement{Verb: Alter, Change: &TableChange{Table: table}}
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
		s.Change.DropsIndex = true
	case p.accept("VIEW"), p.accept("SEQUENCE"):
		p.accept("IF", "EXISTS")
		s.DroppedViews = p.parseTableList()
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

		skipLockTimeout(p)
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
