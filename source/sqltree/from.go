package sqltree

import "errors"

// JoinKind is the kind of a join.
type JoinKind uint8

// The kinds of joins. A comma and CROSS JOIN are inner joins.
const (
	Inner JoinKind = iota
	Left
	Right
	Full
)

// From is an entry of a FROM clause. At most one of Table, Query, Call and Join is set.
type From struct {
	Table   []string // the parts of the name of a table, a view or a CTE
	At      int      // the offset of that name in the statement
	Only    bool
	Query   *Query
	Call    []Token // a table function, with its arguments and any WITH ORDINALITY
	Join    *Join
	Lateral bool

	Alias      string
	Columns    []string // the column names in the list after the alias
	ColumnList []Token  // the same list as written, possibly with types
}

// Join is a join of two entries of a FROM clause.
type Join struct {
	Kind        JoinKind
	Left, Right *From
	On          []Token
	Using       []string
	Natural     bool
}

// maxJoins limits a chain of joins, because each join adds a level to the tree.
const maxJoins = 200

func (p *parser) parseFromList(tokens []Token) (list []*From) {
	for _, entry := range SplitAtCommas(tokens) {
		sub := &parser{Syntax: p.Syntax, rest: entry}
		list = append(list, sub.parseJoins())
		sub.expectEnd()
		p.fail(sub.err)
	}
	if len(list) == 0 || len(list) > maxJoins {
		p.failOnUnexpectedToken()
	}
	return list
}

func (p *parser) parseJoins() *From {
	left := p.parseTableFactor()
	for n := 0; p.joinBeginsAt(0) && n < maxJoins; n++ {
		j := &Join{Left: left, Natural: p.accept("natural")}
		j.Kind = map[string]JoinKind{"left": Left, "right": Right, "full": Full}[p.peek(0).Word]

		for p.peek(0).Is("left", "right", "full", "outer", "inner", "cross") {
			p.next()
		}

		if !p.accept("join") && !p.accept("straight_join") {
			p.failOnUnexpectedToken()
		}

		j.Right = p.parseTableFactor()
		switch {
		case p.accept("on"):
			j.On = p.takeUntil(func(n int) bool { return p.joinBeginsAt(n) || p.rest[n].Is("on", "using") })
		case p.accept("using"):
			j.Using = p.parseColumnList()
		case j.Kind == Inner || j.Natural:
		case p.joinBeginsAt(0):
			p.fail(errors.New("unsupported nested join without parentheses"))
		default:
			p.failOnUnexpectedToken()
		}
		left = &From{Join: j}
	}

	return left
}

// joinBeginsAt reports whether a join begins at token n, as opposed to a call of the function LEFT
// or RIGHT.
func (p *parser) joinBeginsAt(n int) bool {
	t := p.peek(n)
	return t.Is("join", "natural") || p.MySQL && t.Is("straight_join") ||
		(t.Is("left", "right", "inner", "cross") || !p.MySQL && t.Is("full")) && p.peek(n+1).Is("join", "outer")
}

func (p *parser) parseTableFactor() *From {
	f := &From{Lateral: p.accept("lateral"), Only: !p.MySQL && p.accept("only")}
	switch t := p.peek(0); {
	case t.IsParenGroup() && IsQuery(t.Inner):
		f.Query = p.parseSubquery()
	case t.IsParenGroup() && !f.Only:
		for i, entry := range p.parseFromList(p.parseParens()) { // MySQL allows commas here
			if i > 0 {
				entry = &From{Join: &Join{Left: f, Right: entry}}
			}
			f = entry
		}
	case t.Kind == Name && p.peek(1).IsParenGroup():
		call := p.rest
		p.rest = p.rest[2:]
		p.accept("with", "ordinality")
		f.Call = call[:len(call)-len(p.rest)]
	case t.Kind == Name:
		f.At = t.At
		f.Table = p.next().Path
	default:
		p.failOnUnexpectedToken()
	}

	p.parseAlias(f)
	for p.MySQL && p.peek(0).Is("use", "force", "ignore") && p.peek(1).Is("index", "key") {
		p.rest = p.rest[2:]
		_ = p.accept("for", "join") || p.accept("for", "order", "by") || p.accept("for", "group", "by")
		p.parseParens()
	}

	return f
}

func (p *parser) parseAlias(f *From) {
	t := p.peek(0)
	if !p.accept("as") && (len(t.Path) != 1 || p.joinBeginsAt(0) || t.Is("on", "using", "tablesample", "for") ||
		p.MySQL && t.Is("use", "force", "ignore", "partition")) {
		return
	}
	f.Alias = p.parseIdentifier()
	if p.peek(0).IsParenGroup() {
		f.ColumnList = p.rest[:1]
		f.Columns = p.parseColumnList()
	}
}
