package mysql

import (
	"errors"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/querytext"
)

// textReader finds the uses of tables, their columns and their joins in the text that the server prints of a query. There, each column has
// the alias of its table, each result has a name after AS, and each name has quotes.
type textReader struct {
	*source.Reading

	sql      querytext.Dialect
	schema   string // of the tables whose names have none
	relation func(table string) (*readRelation, error)
	aliases  map[string][]int // the uses by their alias; none for a subquery
	err      error
}

// results has the columns of tables that a table or a subquery returns as they are, by their name in lower case. A UNION has several for a name.
type results map[string][]source.UsedColumn

// textScope holds the names that one SELECT or WITH defines.
type textScope struct {
	outer  *textScope
	tables map[string][]results         // by alias; a merged view or subquery may bring the same alias again
	with   map[string][]querytext.Token // nil while that query is being read
}

func newTextReader(table string, key []string, schema string, relation func(string) (*readRelation, error)) *textReader {
	r := &source.Reading{Uses: []source.Use{{Table: table, Columns: slices.Clone(key)}}, Scanned: map[string]int64{}, Quote: "`"}
	return &textReader{Reading: r, sql: querytext.MySQL(), schema: schema, relation: relation, aliases: map[string][]int{}}
}

func (t *textReader) read(text string) error {
	returned := t.query(t.sql.Split(text), nil, true)
	for _, name := range t.Uses[0].Columns {
		for _, c := range returned[strings.ToLower(name)] {
			t.Join(source.UsedColumn{Name: name}, c)
		}
	}
	return t.err
}

// compare adds what the text lacks of the query's plan.
func (t *textReader) compare(plan []plannedTable) {
	for _, step := range plan {
		uses, named := t.aliases[step.alias]
		if !named && step.alias != "" && !strings.HasPrefix(step.alias, "<") {
			t.opaque("the subquery with " + step.alias)
		}
		for _, use := range uses { // the server has read the one row already, and prints its values in place of its columns
			t.Uses[use].Whole = t.Uses[use].Whole || step.access == "const" || step.access == "system"
		}
	}
}

func (t *textReader) opaque(part string) {
	if !slices.Contains(t.Opaque, part) {
		t.Opaque = append(t.Opaque, part)
	}
}

func isQuery(tokens []querytext.Token) bool {
	return len(tokens) > 0 && (tokens[0].Is("select", "with") || len(querytext.Cut(tokens, "union", "except", "intersect")) > 1 ||
		len(tokens) == 1 && isQuery(tokens[0].Inner))
}

// query reads a query with its WITH and its UNIONs. ownRows says that it is run for each document, or each row of the query around it.
func (t *textReader) query(tokens []querytext.Token, outer *textScope, ownRows bool) results {
	scope := &textScope{outer: outer, with: map[string][]querytext.Token{}}
	if len(tokens) > 0 && tokens[0].Is("with") {
		tokens = scope.define(tokens[1:])
	}
	all := results{}
	var names []string // of the first SELECT, which hold for all
	for _, part := range querytext.Cut(tokens, "union", "except", "intersect") {
		at := slices.IndexFunc(part, func(t querytext.Token) bool { return t.Is("select", "(") })
		if at < 0 {
			continue
		}
		if part[at].Is("(") {
			for name, columns := range t.query(part[at].Inner, scope, ownRows) {
				all[name] = append(all[name], columns...)
			}
			continue
		}
		own, columns := t.selection(part[at+1:], scope)
		if names == nil {
			names = own
		}
		for i := range min(len(names), len(columns)) {
			if ownRows || !ranks(part) {
				all[names[i]] = append(all[names[i]], columns[i]...)
			}
		}
	}
	return all
}

// ranks reports whether a SELECT has a LIMIT or a window over all rows. Then a row changes documents that it is not joined with: it pushes
// another one out of the ten best.
func ranks(tokens []querytext.Token) bool {
	for i, t := range tokens {
		if t.Is("limit") || t.Is("over") && (i+1 == len(tokens) || len(querytext.Cut(tokens[i+1].Inner, "partition")) == 1) {
			return true
		}
	}
	return false
}

// define takes the queries after WITH, and returns what follows them.
func (s *textScope) define(tokens []querytext.Token) []querytext.Token {
	name := ""
	for i, t := range tokens {
		switch {
		case t.Is("select"):
			return tokens[i:]
		case t.Is("(") && i > 0 && tokens[i-1].Is("as"):
			s.with[name] = t.Inner
		case t.Is("(") && isQuery(t.Inner):
			return tokens[i:]
		case len(t.Path) == 1 && !t.Is("as", "recursive"):
			name = t.Path[0]
		}
	}
	return nil
}

// selection reads what follows a SELECT. It returns the name of each result, and the columns of tables that it is.
func (t *textReader) selection(tokens []querytext.Token, outer *textScope) (names []string, columns [][]source.UsedColumn) {
	scope := &textScope{outer: outer, tables: map[string][]results{}}
	clauses := map[string][]querytext.Token{}
	clause := "select"
	for _, token := range tokens {
		if token.Is("from", "where", "group", "having", "window", "order", "limit") {
			clause = strings.ToLower(token.Text)
			continue
		}
		clauses[clause] = append(clauses[clause], token)
	}
	conditions := append(t.from(clauses["from"], scope), clauses["where"])
	for _, condition := range conditions {
		t.expressions(condition, scope)
		for _, pair := range querytext.Equalities(condition) {
			for _, a := range scope.column(pair[0]) {
				for _, b := range scope.column(pair[1]) {
					t.Join(a, b)
				}
			}
		}
	}
	for _, clause := range []string{"select", "group", "having", "window", "order"} {
		t.expressions(clauses[clause], scope)
	}
	for _, result := range querytext.Cut(clauses["select"], ",") {
		name, is := "", []source.UsedColumn(nil)
		result = slices.DeleteFunc(result, func(t querytext.Token) bool { return t.Is("distinct", "straight_join") })
		if n := len(result); n > 2 && result[n-2].Is("as") && len(result[n-1].Path) == 1 {
			name = strings.ToLower(result[n-1].Path[0])
			if operand, ok := querytext.Operand(result[:n-2]); ok && len(operand.Path) > 0 {
				is = scope.column(operand)
			}
		}
		names, columns = append(names, name), append(columns, is)
	}
	return names, columns
}

// from adds the tables after a FROM to a scope. It returns the conditions of their joins, and the arguments of JSON_TABLE.
func (t *textReader) from(tokens []querytext.Token, scope *textScope) (conditions [][]querytext.Token) {
	for _, part := range querytext.Cut(tokens, "join", "straight_join", ",") {
		sides := querytext.Cut(part, "on")
		for _, on := range sides[1:] {
			conditions = append(conditions, on[:min(1, len(on))]) // "left" of the next join follows it
		}
		table := sides[0]
		lateral := len(table) > 0 && table[0].Is("lateral")
		if lateral {
			table = table[1:]
		}
		if len(table) == 0 || table[0].Is("dual") {
			continue
		}
		first, alias := table[0], ""
		if at := slices.IndexFunc(table[1:], func(t querytext.Token) bool { return t.Text == "" }); at >= 0 {
			alias = table[1+at].Path[0]
		} else if len(first.Path) > 0 {
			alias = first.Path[len(first.Path)-1]
		}
		if _, named := t.aliases[alias]; !named {
			t.aliases[alias] = nil
		}
		switch {
		case first.Is("json_table") && len(table) > 1:
			conditions = append(conditions, table[:2])
		case len(first.Path) > 0:
			scope.tables[alias] = append(scope.tables[alias], t.named(first.Path, alias, scope))
		case isQuery(first.Inner):
			scope.tables[alias] = append(scope.tables[alias], t.query(first.Inner, scope, lateral))
		default:
			conditions = append(conditions, t.from(first.Inner, scope)...)
		}
	}
	return conditions
}

// named reads a table, a view or a query of a WITH. Each use of the latter two is a use of their tables.
func (t *textReader) named(path []string, alias string, scope *textScope) results {
	name := path[len(path)-1]
	for s := scope; s != nil && len(path) == 1; s = s.outer {
		if tokens, ok := s.with[name]; ok {
			return t.defined(tokens, name, s)
		}
	}
	table := source.FullName(append([]string{t.schema}, path...)[len(path)-1], name)
	relation, err := t.relation(table)
	switch {
	case relation == nil:
		t.err = errors.Join(t.err, err)
		t.opaque("the subquery " + name)
		return nil
	case relation.view != "":
		return t.query(t.sql.Split(relation.view), nil, false)
	}
	use, all := len(t.Uses), results{}
	t.Uses, t.aliases[alias] = append(t.Uses, source.Use{Table: table}), append(t.aliases[alias], use)
	for _, column := range relation.columns {
		all[strings.ToLower(column)] = []source.UsedColumn{{Use: use, Name: column}}
	}
	return all
}

// defined reads a query of a WITH. The rows of a recursive one depend on more rows than they are joined with, so it returns no columns.
func (t *textReader) defined(tokens []querytext.Token, name string, scope *textScope) results {
	scope.with[name] = nil
	defer func() { scope.with[name] = tokens }()
	returned, recursive := t.query(tokens, scope, false), false
	querytext.Walk(tokens, func(t querytext.Token, _ bool) { recursive = recursive || slices.Equal(t.Path, []string{name}) })
	if recursive && len(querytext.Cut(tokens, "union")) > 1 {
		return nil
	}
	return returned
}

// expressions notes the columns and functions of expressions, and reads their subqueries.
func (t *textReader) expressions(tokens []querytext.Token, scope *textScope) {
	for i, token := range tokens {
		called := i+1 < len(tokens) && tokens[i+1].Is("(")
		if called && token.Is("unix_timestamp") && len(tokens[i+1].Inner) == 0 {
			token.Text = "now"
		}
		switch changing := querytext.Changing(token, called); {
		case isQuery(token.Inner):
			t.query(token.Inner, scope, true)
		case token.Is("("):
			t.expressions(token.Inner, scope)
		case changing != "" && !slices.Contains(t.Changing, changing):
			t.Changing = append(t.Changing, changing)
		case called && token.Is("<index_lookup>", "<primary_index_lookup>"): // (value in ALIAS on INDEX): of an IN, with no name of its table
			if parts := querytext.Cut(tokens[i+1].Inner, "in"); len(parts) > 1 && len(parts[1]) > 0 {
				t.opaque("the subquery with " + strings.Join(parts[1][0].Path, "."))
			}
		case called && token.Text == "": // the server's own functions have no quotes
			t.opaque("the function " + strings.Join(token.Path, "."))
		default:
			for _, c := range slices.Concat(scope.candidates(token)...) {
				t.Read(c)
			}
		}
	}
}

// candidates returns the columns that a name may stand for, one entry for each table of that alias that has such a column.
func (s *textScope) candidates(t querytext.Token) (all [][]source.UsedColumn) {
	for ; s != nil && len(t.Path) > 1; s = s.outer {
		for _, table := range s.tables[t.Path[len(t.Path)-2]] {
			if columns, ok := table[strings.ToLower(t.Path[len(t.Path)-1])]; ok {
				all = append(all, columns)
			}
		}
		if len(s.tables[t.Path[len(t.Path)-2]]) > 0 {
			break
		}
	}
	return all
}

// column returns the constant or the columns that a token names; none if that is ambiguous.
func (s *textScope) column(t querytext.Token) []source.UsedColumn {
	if value, ok := t.Constant(); ok {
		return []source.UsedColumn{{Use: source.Constant, Name: value}}
	}
	if all := s.candidates(t); len(all) == 1 {
		return all[0]
	}
	return nil
}
