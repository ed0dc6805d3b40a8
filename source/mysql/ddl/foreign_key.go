package ddl

import (
	"errors"
	"fmt"
	"slices"
	"strings"
)

// ForeignKey is a foreign key as SHOW CREATE TABLE prints it.
type ForeignKey struct {
	Name          string
	Columns       []string
	Parent        string // schema.table
	ParentColumns []string
	// Actions are those that change the table's rows, such as ON DELETE CASCADE.
	Actions []string
}

// ParseForeignKeys returns the foreign keys in the output of SHOW CREATE TABLE. schema is the
// table's database. It fails rather than leave out a key that it does not understand.
func ParseForeignKeys(shown, schema string) (keys []ForeignKey, err error) {
	// Under every sql_mode, the server prints strings in single quotes.
	p := clauseParser{&parser{rest: lex(shown, Dialect{ANSI: true}), schema: schema}}
	if p.accept("CREATE", "ALGORITHM") { // a view
		return nil, nil
	}

	isTable := p.accept("CREATE", "TABLE")
	if _, isNamed := p.parseTableName(); !isTable || !isNamed || !p.acceptPunct("(") {
		return nil, errors.New("the text is not a CREATE TABLE statement")
	}

	for {
		element := p.rest
		p.skipRestOfClause()
		element = element[:len(element)-len(p.rest)]

		if slices.ContainsFunc(element, isKeyword("REFERENCES")) {
			key, ok := parseForeignKey(&parser{rest: element, schema: schema})
			if !ok {
				return nil, fmt.Errorf("the foreign key %q has an unknown form", key.Name)
			}
			keys = append(keys, key)
		}

		if !p.acceptPunct(",") {
			break
		}
	}

	if !p.acceptPunct(")") || slices.ContainsFunc(p.rest, isKeyword("REFERENCES")) {
		return nil, errors.New("the list of columns and keys does not end where it should")
	}
	return keys, nil
}

func isKeyword(word string) func(token) bool {
	return func(t token) bool { return t.kind == wordToken && strings.EqualFold(t.text, word) }
}

// parseForeignKey parses one element of a table's definition, up to its end.
func parseForeignKey(p *parser) (key ForeignKey, ok bool) {
	if p.accept("CONSTRAINT") && !p.peekKeyword("FOREIGN") {
		key.Name, _ = p.parseIdentifier()
	}
	if !p.accept("FOREIGN", "KEY") {
		return key, false
	}

	key.Columns = parseNameList(p)
	if !p.accept("REFERENCES") {
		return key, false
	}

	key.Parent, ok = p.parseTableName()
	key.ParentColumns = parseNameList(p)
	if !ok || key.Columns == nil || len(key.Columns) != len(key.ParentColumns) {
		return key, false
	}

	for len(p.rest) > 0 {
		action, changesRows := parseAction(p)
		if action == "" {
			return key, false
		}
		if changesRows {
			key.Actions = append(key.Actions, action)
		}
	}
	return key, true
}

// parseNameList parses names in parentheses. It returns nil for anything else.
func parseNameList(p *parser) (names []string) {
	for more := p.acceptPunct("("); more; more = p.acceptPunct(",") {
		name, ok := p.parseIdentifier()
		if !ok {
			return nil
		}
		names = append(names, name)
	}

	if !p.acceptPunct(")") {
		return nil
	}
	return names
}

// parseAction parses a clause such as ON DELETE CASCADE. It returns "" if none comes next.
func parseAction(p *parser) (action string, changesRows bool) {
	if !p.peekKeyword("ON") {
		return "", false
	}

	for _, event := range []string{"ON DELETE ", "ON UPDATE "} {
		for _, effect := range []string{"CASCADE", "SET NULL", "SET DEFAULT", "RESTRICT", "NO ACTION"} {
			if p.accept(strings.Fields(event + effect)...) {
				return event + effect, effect != "RESTRICT" && effect != "NO ACTION"
			}
		}
	}
	return "", false
}

// hasCascadingAction reports whether a statement gives some foreign key an action that changes
// rows.
func hasCascadingAction(ahead parser) bool {
	for len(ahead.rest) > 0 {
		action, changesRows := parseAction(&ahead)
		if changesRows {
			return true
		}
		if action == "" {
			ahead.rest = ahead.rest[1:]
		}
	}
	return false
}
