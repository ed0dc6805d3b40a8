package ddl

import (
	"strings"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
)

// Edit describes how a statement changes rows, as far as its text shows.
type Edit struct {
	Tables  []string // the tables whose rows it changes
	Empties bool     // it deletes all rows of its only table
	Calls   string   // the first function that is not built in, and so may do anything
	Unclear bool     // the statement was not understood, and may change any table
}

// tableRef is a table reference in a statement.
type tableRef struct{ table, alias string }

func (p *parser) parseDML() *Edit {
	e := &Edit{Calls: p.firstStoredRoutine()}

	for p.acceptPunct("(") {
	}
	if p.accept("WITH") { // skip common table expressions, which are not tables
		for len(p.rest) > 0 && !p.peekKeyword("SELECT", "INSERT", "REPLACE", "UPDATE", "DELETE") {
			p.skipTokenOrParenGroup()
		}
	}

	switch {
	case p.accept("INSERT"), p.accept("REPLACE"):
		p.skipKeywords("LOW_PRIORITY", "DELAYED", "HIGH_PRIORITY", "IGNORE", "INTO")
		e.addParsedTable(p.parseTableName())

	case p.accept("UPDATE"):
		p.skipKeywords("LOW_PRIORITY", "IGNORE")
		p.parseUpdateTargets(e)

	case p.accept("DELETE"):
		all := p.peekKeyword("FROM") // DELETE HISTORY and DELETE IGNORE may leave rows
		p.skipKeywords("LOW_PRIORITY", "QUICK", "IGNORE", "HISTORY")
		p.parseDeleteTargets(e)
		e.Empties = e.Empties && all

	case p.accept("LOAD"):
		for len(p.rest) > 0 && !p.accept("INTO", "TABLE") {
			p.skipTokenOrParenGroup()
		}
		e.addParsedTable(p.parseTableName())

	case p.accept("SELECT"), p.accept("DO"), p.accept("VALUES"):
	default:
		e.Unclear = true
	}

	return e
}

func (e *Edit) addParsedTable(table string, parsed bool) {
	if !parsed {
		e.Unclear = true
		return
	}
	e.Tables = append(e.Tables, table)
}

// parseUpdateTargets adds the tables whose columns an UPDATE sets. An unqualified column may belong
// to any of the statement's tables.
func (p *parser) parseUpdateTargets(e *Edit) {
	used := p.parseTableRefs()
	if len(used) == 0 || !p.accept("SET") {
		e.Unclear = true
		return
	}

	for {
		names := p.parseDottedName()
		owners := used
		if len(names) > 1 && len(used) > 1 {
			if owner, ok := resolveTableRef(used, names[:len(names)-1]); ok {
				owners = []tableRef{owner}
			}
		}

		for _, owner := range owners {
			e.Tables = slicesx.AppendNew(e.Tables, owner.table)
		}

		for len(p.rest) > 0 && !p.peekPunct(",") && !p.peekKeyword("WHERE", "ORDER", "RETURNING") {
			p.skipTokenOrParenGroup()
		}
		if !p.acceptPunct(",") {
			return
		}
	}
}

// parseDeleteTargets adds the tables that a DELETE changes: the table after FROM, or those listed
// by name or alias before FROM or USING.
func (p *parser) parseDeleteTargets(e *Edit) {
	before := !p.accept("FROM")

	var names [][]string
	for {
		name := p.parseDottedName()
		p.acceptPunct("*")
		if len(name) == 0 {
			e.Unclear = true
			return
		}

		names = append(names, name)
		if !p.acceptPunct(",") {
			break
		}
	}
	e.Empties = !before && len(names) == 1 && len(p.rest) == 0

	var used []tableRef
	if before && p.accept("FROM") || !before && p.accept("USING") {
		used = p.parseTableRefs()
	}

	for _, name := range names {
		owner, ok := resolveTableRef(used, name)
		if !ok {
			owner.table = source.FullName(p.schema, name[0])
			if len(name) > 1 {
				owner.table = source.FullName(name[0], name[1])
			}
		}
		e.Tables = append(e.Tables, owner.table)
	}
}

func (p *parser) parseDottedName() (parts []string) {
	for part, ok := p.parseIdentifier(); ok; part, ok = p.parseIdentifier() {
		parts = append(parts, part)
		if !p.acceptPunct(".") {
			break
		}
	}

	return parts
}

// resolveTableRef finds the table reference for an alias or a table name, which may be qualified.
func resolveTableRef(used []tableRef, name []string) (tableRef, bool) {
	for _, u := range used {
		_, table := source.SplitName(u.table)
		switch {
		case len(name) == 1 && strings.EqualFold(name[0], u.alias),
			len(name) == 1 && u.alias == "" && strings.EqualFold(name[0], table),
			len(name) == 2 && strings.EqualFold(source.FullName(name[0], name[1]), u.table):
			return u, true
		}
	}

	return tableRef{}, false
}

// parseTableRefs parses a list of joined tables. It skips subqueries, whose tables are not changed.
func (p *parser) parseTableRefs() []tableRef {
	var used []tableRef
	for {
		p.accept("LATERAL")

		switch {
		case p.peekPunct("("):
			if inner := (&parser{rest: p.rest[1:]}); inner.peekKeyword("SELECT", "WITH", "VALUES", "TABLE") {
				p.skipTokenOrParenGroup()
				break
			}
			p.acceptPunct("(")
			continue

		case p.acceptPunct("{"): // ODBC syntax: { OJ ... }
			p.accept("OJ")
			continue

		default:
			table, ok := p.parseTableName()
			if !ok {
				return used
			}
			if p.peekPunct("(") { // JSON_TABLE(...)
				p.skipTokenOrParenGroup()
				break
			}
			used = append(used, tableRef{table, p.parseAlias()})
		}

		if !p.skipToNextTable() {
			return used
		}
	}
}

// parseAlias parses a table alias, and returns "" if there is none.
func (p *parser) parseAlias() string {
	if p.accept("PARTITION") {
		p.skipTokenOrParenGroup()
	}

	if !p.accept("AS") && (len(p.rest) == 0 || p.rest[0].kind == wordToken && isReserved(p.rest[0].text)) {
		return ""
	}

	name, _ := p.parseIdentifier()
	return name
}

// skipToNextTable skips join conditions and hints, and reports whether another table follows.
func (p *parser) skipToNextTable() bool {
	for len(p.rest) > 0 && !p.peekKeyword("SET", "WHERE", "ORDER", "LIMIT") {
		if p.acceptPunct(",") || p.accept("JOIN") || p.accept("STRAIGHT_JOIN") {
			return true
		}
		p.skipTokenOrParenGroup()
	}

	return false
}

// firstStoredRoutine returns the first called function or procedure that is not built in, or "" if
// there is none.
func (p *parser) firstStoredRoutine() string {
	// Cache the built-in names: a statement may call the same function for thousands of rows.
	harmless := map[string]bool{}

	for i := 1; i < len(p.rest); i++ {
		name := p.rest[i-1]
		opens := p.rest[i]
		if opens != (token{"(", punctToken}) || name.kind != wordToken && name.kind != quotedToken {
			continue
		}

		first := i - 1
		for first >= 2 && p.rest[first-1] == (token{".", punctToken}) {
			first -= 2
		}

		if first == i-1 && name.kind == wordToken {
			if harmless[name.text] || isBuiltin(name.text, p.mariaDB) || isReserved(name.text) {
				harmless[name.text] = true
				continue
			}
		}

		if first > 0 && p.rest[first-1].kind == wordToken && precedesObjectName(p.rest[first-1].text) {
			continue
		}

		return name.text
	}

	return ""
}
