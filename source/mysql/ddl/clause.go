package ddl

import "strings"

// clauseParser parses the parts of a clause that defines a column, an index or an option.
type clauseParser struct{ *parser }

// atEndOfClause reports whether the next token is not part of the current clause or list item.
func (p clauseParser) atEndOfClause() bool {
	ahead := *p.parser
	return len(p.rest) == 0 || p.peekPunct(",") || p.peekPunct(")") || ahead.accept("PARTITION", "BY") || ahead.accept("REMOVE", "PARTITIONING")
}

func (p clauseParser) skipRestOfClause() {
	for !p.atEndOfClause() {
		p.skipTokenOrParenGroup()
	}
}

// parseValue returns the text of the next token, of whatever kind.
func (p clauseParser) parseValue() string {
	if len(p.rest) == 0 {
		return ""
	}

	text := p.rest[0].text
	p.rest = p.rest[1:]
	return text
}

// parseColumnName parses a column's name, which MariaDB allows to be qualified.
func (p clauseParser) parseColumnName() (string, bool) {
	p.acceptPunct(".")
	parts := p.parseDottedName()
	if len(parts) == 0 {
		return "", false
	}

	name := parts[len(parts)-1]
	return name, name != ""
}

func (p clauseParser) parseCharsetName() string {
	name := strings.ToLower(p.parseValue())
	if name == "utf8" {
		return "utf8mb3"
	}
	return name
}

// parseKeyColumns parses the next list in parentheses as the columns of an index. An expression
// has the name "".
func (p clauseParser) parseKeyColumns() (names []string) {
	for len(p.rest) > 0 && !p.acceptPunct("(") {
		p.skipTokenOrParenGroup()
	}

	for {
		name, _ := p.parseIdentifier()
		names = append(names, name)

		p.skipRestOfClause()
		if !p.acceptPunct(",") {
			p.acceptPunct(")")
			return names
		}
	}
}
