package sqltree

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
)

// Query is a SELECT, or a set operation over other queries.
type Query struct {
	With      []CTE
	Recursive bool
	Select    *Select  // nil for a set operation
	Operands  []*Query // a query in parentheses has a single operand
	Operators []string // between the operands: "union", "union all", "except" and so on
	OrderBy   [][]Token
	Limit     []Token // LIMIT, OFFSET and FETCH, with their keywords
}

// CTE is a query of a WITH clause.
type CTE struct {
	Name    string
	Columns []string
	Query   *Query
}

// Select is one query block.
type Select struct {
	Distinct   bool
	DistinctOn [][]Token
	Outputs    []Output
	From       []*From
	Where      []Token
	GroupBy    [][]Token
	WithRollup bool
	Having     []Token
	Windows    []Token // the WINDOW clause without its keyword
}

// Output is an entry of a select list.
type Output struct {
	Expr  []Token
	Alias string
	// Guessed is set if Alias is not preceded by AS. Expressions are not parsed, so such a word
	// might really be the operand of an unknown keyword.
	Guessed bool
}

// parser parses the tokens at one level of parentheses. The first error discards the remaining
// tokens, so that all loops terminate.
type parser struct {
	Syntax

	rest []Token
	err  error
}

// Parse parses the tokens of a query.
func Parse(tokens []Token, syntax Syntax) (*Query, error) {
	p := &parser{Syntax: syntax, rest: tokens}
	q := p.parseQuery()
	for p.accept(";") {
	}
	p.expectEnd()
	return q, p.err
}

// IsQuery reports whether the tokens of a group are a query, as opposed to an expression or a join.
func IsQuery(tokens []Token) bool {
	switch {
	case len(tokens) == 0:
		return false
	case tokens[0].IsParenGroup():
		return (len(tokens) == 1 || tokens[1].Is("union", "intersect", "except", "order", "limit", "offset", "fetch")) && IsQuery(tokens[0].Inner)
	}
	return tokens[0].Is("select", "with", "values", "table")
}

func (p *parser) peek(n int) *Token {
	if n < len(p.rest) {
		return &p.rest[n]
	}
	return &Token{}
}

func (p *parser) next() *Token {
	t := p.peek(0)
	p.rest = p.rest[min(1, len(p.rest)):]
	return t
}

// accept consumes a sequence of keywords if the next tokens match all of them.
func (p *parser) accept(words ...string) bool {
	for i, word := range words {
		if !p.peek(i).Is(word) {
			return false
		}
	}
	p.rest = p.rest[len(words):]
	return true
}

func (p *parser) fail(err error) {
	if p.err == nil && err != nil {
		p.err = err
		p.rest = nil
	}
}

func (p *parser) failOnUnexpectedToken() {
	if len(p.rest) == 0 {
		p.fail(errors.New("unexpected end of a clause"))
		return
	}
	p.fail(fmt.Errorf("unsupported syntax at %.40q", p.rest[0].Text))
}

func (p *parser) expectEnd() {
	if len(p.rest) > 0 {
		p.failOnUnexpectedToken()
	}
}

// parseParens consumes a group in parentheses, and returns its tokens.
func (p *parser) parseParens() []Token {
	if !p.peek(0).IsParenGroup() {
		p.failOnUnexpectedToken()
	}
	return p.next().Inner
}

func (p *parser) parseSubquery() *Query {
	q, err := Parse(p.parseParens(), p.Syntax)
	p.fail(err)
	return q
}

func (p *parser) parseIdentifier() string {
	if len(p.peek(0).Path) != 1 {
		p.failOnUnexpectedToken()
		return ""
	}
	return p.next().Path[0]
}

// parseColumnList consumes a column list in parentheses and returns the names, ignoring any types.
func (p *parser) parseColumnList() (names []string) {
	for _, entry := range SplitAtCommas(p.parseParens()) {
		if len(entry) == 0 || len(entry[0].Path) != 1 {
			p.fail(errors.New("unsupported column list"))
			return nil
		}
		names = append(names, entry[0].Path[0])
	}
	return names
}

func (p *parser) parseQuery() *Query {
	q := &Query{}
	if p.accept("with") {
		q.Recursive = p.accept("recursive")
		for more := true; more; more = p.accept(",") {
			q.With = append(q.With, p.parseCTE())
		}
	}

	parenthesized := p.peek(0).IsParenGroup()
	q.Operands = []*Query{p.parseSetOperand()}
	for p.peek(0).Is("union", "intersect", "except") {
		operator := p.next().Word
		if p.accept("all") {
			operator += " all"
		}
		p.accept("distinct")
		q.Operators = append(q.Operators, operator)
		q.Operands = append(q.Operands, p.parseSetOperand())
	}

	if first := q.Operands[0]; len(q.Operands) == 1 && !parenthesized && first.Select != nil {
		q.Select = first.Select
		q.Operands = nil
	}
	if p.accept("order", "by") {
		q.OrderBy = SplitAtCommas(p.takeClauseTokens())
	}

	for p.peek(0).Is("limit", "offset", "fetch") {
		q.Limit = append(q.Limit, *p.next())
		q.Limit = append(q.Limit, p.takeClauseTokens()...)
	}

	return q
}

func (p *parser) parseCTE() CTE {
	c := CTE{Name: p.parseIdentifier()}
	if p.peek(0).IsParenGroup() {
		c.Columns = p.parseColumnList()
	}
	if !p.accept("as", "materialized") && !p.accept("as", "not", "materialized") && !p.accept("as") {
		p.failOnUnexpectedToken()
	}
	c.Query = p.parseSubquery()
	return c
}

func (p *parser) parseSetOperand() *Query {
	switch {
	case p.accept("select"):
		return &Query{Select: p.parseSelect()}
	case p.accept("values"):
		return p.parseValues()
	case p.peek(0).IsParenGroup():
		return p.parseSubquery()
	}
	p.failOnUnexpectedToken()
	return &Query{}
}

// parseValues returns a VALUES list as the UNION ALL of its rows.
func (p *parser) parseValues() *Query {
	q := &Query{}
	for more := true; more; more = p.accept(",") {
		prefix := "column"
		first := 1
		if p.accept("row") {
			prefix = "column_"
			first = 0
		}

		row := &Select{}
		for i, value := range SplitAtCommas(p.parseParens()) {
			row.Outputs = append(row.Outputs, Output{Expr: value, Alias: prefix + strconv.Itoa(first+i)})
		}

		q.Operands = append(q.Operands, &Query{Select: row})
		q.Operators = append(q.Operators, "union all")
	}

	q.Operators = q.Operators[1:]
	return q
}

func (p *parser) parseSelect() *Select {
	s := &Select{}
	if p.accept("distinct", "on") {
		s.DistinctOn = SplitAtCommas(p.parseParens())
	}

	for p.peek(0).Is("all", "distinct") || p.MySQL && p.peek(0).Is("distinctrow", "high_priority", "straight_join", "sql_small_result",
		"sql_big_result", "sql_buffer_result", "sql_cache", "sql_no_cache", "sql_calc_found_rows") {
		s.Distinct = p.next().Is("distinct", "distinctrow") || s.Distinct
	}

	for _, entry := range SplitAtCommas(p.takeClauseTokens()) {
		s.Outputs = append(s.Outputs, p.parseSelectItem(entry))
	}

	if p.accept("from") {
		s.From = p.parseFromList(p.takeClauseTokens())
	}
	if p.accept("where") {
		s.Where = p.takeClauseTokens()
	}
	if p.accept("group", "by") {
		s.GroupBy = SplitAtCommas(p.takeClauseTokens())
		s.WithRollup = p.accept("with", "rollup")
	}

	if p.accept("having") {
		s.Having = p.takeClauseTokens()
	}
	if p.accept("window") {
		s.Windows = p.takeClauseTokens()
	}
	return s
}

// takeClauseTokens consumes the tokens up to the keyword of the next clause.
func (p *parser) takeClauseTokens() []Token { return p.takeUntil(p.clauseBeginsAt) }

func (p *parser) takeUntil(endsAt func(n int) bool) []Token {
	n := 0
	for n < len(p.rest) && !endsAt(n) {
		n++
	}
	tokens := p.rest[:n]
	p.rest = p.rest[n:]
	return tokens
}

func (p *parser) clauseBeginsAt(n int) bool {
	if n > 0 && p.rest[n-1].Is("as", ".") {
		return false
	}

	switch next := p.peek(n + 1); p.rest[n].Word {
	case "from":
		return n < 2 || !p.rest[n-1].Is("distinct") || !p.rest[n-2].Is("is", "not")
	case "where", "having", "limit", "union", "intersect", "except", "into", ";":
		return true
	case "group", "order":
		// FOR ORDER BY and FOR GROUP BY belong to an index hint.
		return next.Is("by") && (n == 0 || !p.rest[n-1].Is("for"))
	case "with":
		return next.Is("rollup", "cube")
	case "window":
		return p.peek(n + 2).Is("as")
	case "offset":
		return !p.MySQL || next.Kind == Number
	case "fetch":
		return next.Is("first", "next")
	case "for":
		return next.Is("update", "share", "no", "key")
	case "lock", "qualify", "procedure":
		return p.MySQL
	}

	return false
}

// parseSelectItem separates the alias from an entry of a select list.
func (p *parser) parseSelectItem(entry []Token) Output {
	n := len(entry)
	if n < 2 {
		return Output{Expr: entry}
	}

	last := &entry[n-1]
	before := &entry[n-2]
	switch {
	case before.Is("as") && len(last.Path) == 1:
		return Output{Expr: entry[:n-2], Alias: last.Path[0]}
	case before.Is("as") && last.Kind == String:
		return Output{Expr: entry[:n-2], Alias: last.Text[1 : len(last.Text)-1]}
	case len(last.Path) != 1, before.Kind == Operator,
		last.Is("end", "null", "true", "false", "unknown", "isnull", "notnull", "precision", "varying", "zone", "array", "document", "normalized"),
		before.Is("and", "or", "xor", "not", "is", "like", "ilike", "rlike", "regexp", "escape", "to", "from", "div", "mod", "collate", "over",
			"binary", "zone", "at"),
		before.IsParenGroup() && n > 2 && entry[n-3].Is("operator"),
		slices.ContainsFunc(entry, func(t Token) bool { return t.Is("interval") }) &&
			last.Is("year", "quarter", "month", "week", "day", "hour", "minute", "second", "microsecond"):
		return Output{Expr: entry}
	}

	return Output{Expr: entry[:n-1], Alias: last.Path[0], Guessed: true}
}
