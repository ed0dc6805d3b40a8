package ddl

import (
	"slices"
	"strings"
)

// definition reads statements that define tables, views and the like. It returns false for any other statement.
func (r *tokens) definition() (Statement, bool) {
	switch {
	case r.accept("TRUNCATE"):
		r.accept("TABLE")
		if name, ok := r.table(); ok {
			return Statement{Verb: Truncate, Tables: []string{name}}, true
		}
	case r.accept("CREATE"):
		return r.create(), true
	case r.accept("RENAME", "TABLE"), r.accept("RENAME", "TABLES"):
		r.accept("IF", "EXISTS")
		return r.renames(), true
	case r.accept("ALTER"):
		return r.alter(), true
	case r.accept("DROP"):
		return r.drop(), true
	case r.accept("REPAIR"):
		return r.repair(), true
	case r.accept("RENAME"), r.accept("IMPORT"):
	default:
		return Statement{}, false
	}
	return Statement{Verb: Alter}, true
}

func (r *tokens) create() Statement {
	replaces := r.accept("OR", "REPLACE")
	if r.accept("UNIQUE") {
		return r.index()
	}
	temporary := r.accept("TEMPORARY")
	if !r.accept("TABLE") {
		return Statement{}
	}
	exists := r.accept("IF", "NOT", "EXISTS")
	name, ok := r.table()
	switch {
	case !ok:
		return Statement{Verb: Alter}
	case temporary:
		return Statement{Edit: r.filled()}
	}
	s := Statement{Verb: Create, Proven: !exists, Tables: []string{name}, Edit: r.filled()}
	if s.Edit != nil {
		s.Edit.Tables = []string{name}
	}
	if replaces {
		s.Dropped = []string{name}
	}
	return s
}

// index reads for which table CREATE UNIQUE INDEX or DROP INDEX is.
func (r *tokens) index() Statement {
	for len(r.rest) > 0 && !r.accept("ON") {
		r.skip()
	}
	table, _ := r.table()
	return Statement{Verb: Alter, Reindexed: table}
}

// filled returns how CREATE TABLE ... SELECT changes rows, nil if there is no SELECT. If the server logs rows, it logs
// the statement without its SELECT.
func (r *tokens) filled() *Edit {
	for outer := true; len(r.rest) > 0; {
		switch {
		case r.peek("SELECT"), outer && r.peek("TABLE"), outer && r.accept("VALUES", "ROW"):
			return &Edit{Calls: r.calls()}
		case r.peekSign("("): // SELECT may be in brackets
			outer = false
			r.rest = r.rest[1:]
		default:
			r.skip()
		}
	}
	return nil
}

func (r *tokens) drop() Statement {
	s := Statement{Verb: Alter}
	switch {
	case r.accept("TEMPORARY"):
		return Statement{}
	case r.accept("INDEX"):
		s = r.index()
		s.Harmless = true
	case r.accept("DATABASE"), r.accept("SCHEMA"):
		r.accept("IF", "EXISTS")
		s.Schema, _ = r.name()
	case r.accept("TABLE"), r.accept("TABLES"):
		r.accept("IF", "EXISTS")
		s.Dropped = r.tables()
	}
	return s
}

// renames reads the names of RENAME TABLE. It leaves out names that exist only within the statement, as when two tables
// swap their names.
func (r *tokens) renames() Statement {
	s := Statement{Verb: Rename}
	for {
		from, ok := r.table()
		if !ok {
			return s
		}
		if r.accept("WAIT") {
			r.name() // the seconds
		}
		r.accept("NOWAIT")
		if !r.accept("TO") {
			return s
		}
		to, ok := r.table()
		if !ok {
			return s
		}
		if at := slices.Index(s.Tables, from); at >= 0 {
			s.Tables[at] = to
		} else {
			s.Old, s.Tables = append(s.Old, from), append(s.Tables, to)
		}
		if !r.acceptSign(",") {
			return s
		}
	}
}

// alter reads from ALTER TABLE which names it changes, which rows it removes without logging them, and whether the
// table gets another primary key.
func (r *tokens) alter() Statement {
	r.accept("ONLINE")
	ignores := r.accept("IGNORE")
	if !r.accept("TABLE") {
		return Statement{Verb: Alter}
	}
	r.accept("IF", "EXISTS")
	name, ok := r.table()
	if !ok {
		return Statement{Verb: Alter}
	}
	s := Statement{Verb: Alter, Altered: name, Redefined: r.redefined(name), Reindexed: r.reindexed(name), Harmless: !ignores && r.harmless()}
	if ignores { // the rows that the new definition does not allow are lost
		s.Discard = []string{name}
	}
	var named []string
	for len(r.rest) > 0 {
		switch {
		case r.accept("DROP", "PARTITION"), r.accept("TRUNCATE", "PARTITION"), r.accept("DISCARD", "TABLESPACE"), r.accept("IMPORT", "TABLESPACE"),
			r.accept("DISCARD", "PARTITION"), r.accept("IMPORT", "PARTITION"):
			s.Discard = []string{name}
		case r.accept("CONVERT", "TABLE"):
			s.Discard = []string{name}
			if other, ok := r.table(); ok {
				s.Dropped = []string{other}
			}
		case r.accept("EXCHANGE", "PARTITION"), r.accept("CONVERT", "PARTITION"):
			s.Discard = []string{name}
			r.name()
			if r.accept("WITH", "TABLE") || r.accept("TO", "TABLE") {
				if other, ok := r.table(); ok {
					s.Discard = append(s.Discard, other)
				}
			}
		case r.accept("ADD") && r.isColumn():
			named = append(named, r.column())
		case r.accept("CHANGE"), r.accept("RENAME", "COLUMN"):
			old := r.column()
			r.accept("TO")
			if now := r.column(); !strings.EqualFold(now, old) {
				named = append(named, now)
			}
		case r.accept("RENAME", "INDEX"), r.accept("RENAME", "KEY"), r.accept("DROP", "PRIMARY", "KEY"):
		case r.accept("DROP") && r.isColumn():
			s.Reduced, s.Lost = name, append(s.Lost, r.column())
		case r.accept("PRIMARY", "KEY"): // of ADD, or of a column
			s.Rekeyed = name
		case r.accept("RENAME"):
			if !r.accept("TO") && !r.accept("AS") {
				r.acceptSign("=")
			}
			if to, ok := r.table(); ok {
				s.Verb, s.Old, s.Tables = Rename, []string{name}, []string{to}
			}
		default:
			r.skip()
		}
	}
	if s.Rekeyed != "" {
		s.Named = named
	}
	return s
}

// redefined returns the table of an ALTER TABLE if the rest of that changes how its rows are read: the columns, their order,
// types and charsets, or the primary key. Otherwise it returns "".
func (r *tokens) redefined(table string) string {
	for ahead := (&tokens{rest: r.rest}); len(ahead.rest) > 0; {
		switch {
		case ahead.accept("DROP", "PRIMARY"):
		case ahead.accept("MODIFY"), ahead.accept("CHANGE"), ahead.accept("RENAME", "COLUMN"), ahead.accept("CONVERT", "TO"),
			(ahead.accept("ADD") || ahead.accept("DROP")) && ahead.isColumn(), ahead.accept("PRIMARY", "KEY"):
			return table
		default:
			ahead.skip()
		}
	}
	return ""
}

// reindexed returns the table of an ALTER TABLE if the rest of that may change which unique indexes it has, or whether their
// columns may be NULL. Otherwise it returns "".
func (r *tokens) reindexed(table string) string {
	for ahead := (&tokens{rest: r.rest}); len(ahead.rest) > 0; {
		switch {
		case ahead.accept("DROP", "PRIMARY"), ahead.accept("DROP", "INDEX"), ahead.accept("DROP", "KEY"), ahead.accept("DROP", "CONSTRAINT"),
			ahead.accept("MODIFY"), ahead.accept("CHANGE"), ahead.accept("UNIQUE"):
			return table
		default:
			ahead.skip()
		}
	}
	return ""
}

// column reads the name of a column.
func (r *tokens) column() string {
	r.accept("COLUMN")
	_ = r.accept("IF", "EXISTS") || r.accept("IF", "NOT", "EXISTS")
	name, _ := r.name()
	return name
}

// isColumn reports whether ADD or DROP is about a column, not about a key, a partition or the like.
func (r *tokens) isColumn() bool {
	others := []string{"PRIMARY", "CONSTRAINT", "INDEX", "KEY", "UNIQUE", "FULLTEXT", "SPATIAL", "FOREIGN", "CHECK", "PARTITION", "PERIOD", "SYSTEM"}
	return !slices.ContainsFunc(others, r.peek)
}
