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

func (p *parser) fromList(tokens []Token) (list []*From) {
	for _, entry := range Split(tokens) {
		sub := &parser{Syntax: p.Syntax, rest: entry}
		list = append(list, sub.joins())
		sub.end()
		p.fail(sub.err)
	}
	if len(list) == 0 || len(list) > maxJoins {
		p.unsupported()
	}
	return list
}

func (p *parser) joins() *From {
	left := p.factor()
	for n := 0; p.beginsJoin(0) && n < maxJoins; n++ {
		j := &Join{Left: left, Natural: p.take("natural")}
		j.Kind = map[string]JoinKind{"left": Left, "right": Right, "full": Full}[p.peek(0).Word]
		for p.peek(0).Is("left", "right", "full", "outer", "inner", "cross") {
			p.next()
		}
		if !p.take("join") && !p.take("straight_join") {
			p.unsupported()
		}
		j.Right = p.factor()
		switch {
		case p.take("on"):
			j.On = p.condition()
		case p.take("using"):
			j.Using = p.names()
		case j.Kind == Inner || j.Natural:
		case p.beginsJoin(0):
			p.fail(errors.New("unsupported nested join without parentheses"))
		default:
			p.unsupported()
		}
		left = &From{Join: j}
	}
	return left
}

// beginsJoin reports whether a join begins at token n, as opposed to a call of the function LEFT or
// RIGHT.
func (p *parser) beginsJoin(n int) bool {
	t := p.peek(n)
	return t.Is("join", "natural") || p.MySQL && t.Is("straight_join") ||
		(t.Is("left", "right", "inner", "cross") || !p.MySQL && t.Is("full")) && p.peek(n+1).Is("join", "outer")
}

// condition consumes the tokens after ON.
func (p *parser) condition() []Token {
	n := 0
	for n < len(p.rest) && !p.beginsJoin(n) && !p.rest[n].Is("on", "using") {
		n++
	}
	tokens := p.rest[:n]
	p.rest = p.rest[n:]
	return tokens
}

func (p *parser) factor() *From {
	f := &From{Lateral: p.take("lateral"), Only: !p.MySQL && p.take("only")}
	switch t := p.peek(0); {
	case t.Parens() && IsQuery(t.Inner):
		f.Query = p.subquery()
	case t.Parens() && !f.Only:
		for i, entry := range p.fromList(p.parens()) { // MySQL allows commas here
			if i > 0 {
				entry = &From{Join: &Join{Left: f, Right: entry}}
			}
			f = entry
		}
	case t.Kind == Name && p.peek(1).Parens():
		call := p.rest
		p.rest = p.rest[2:]
		p.take("with", "ordinality")
		f.Call = call[:len(call)-len(p.rest)]
	case t.Kind == Name:
		f.Table = p.next().Path
	default:
		p.unsupported()
	}
	p.alias(f)
	for p.MySQL && p.peek(0).Is("use", "force", "ignore") && p.peek(1).Is("index", "key") {
		p.rest = p.rest[2:]
		_ = p.take("for", "join") || p.take("for", "order", "by") || p.take("for", "group", "by")
		p.parens()
	}
	return f
}

func (p *parser) alias(f *From) {
	t := p.peek(0)
	if !p.take("as") && (len(t.Path) != 1 || p.beginsJoin(0) || t.Is("on", "using", "tablesample", "for") ||
		p.MySQL && t.Is("use", "force", "ignore", "partition")) {
		return
	}
	if f.Alias = p.identifier(); p.peek(0).Parens() {
		f.ColumnList = p.rest[:1]
		f.Columns = p.names()
	}
}
