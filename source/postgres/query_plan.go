package postgres

import (
	"regexp"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/querytext"
)

// documentRow is the alias of the row for which the document is made, in the plan that shows the joins.
const documentRow = "kafkasync_row"

// planNode is a node of EXPLAIN (VERBOSE, FORMAT JSON). Its expressions name each column by the alias of the node that scans it, and
// no two nodes have the same alias.
type planNode struct {
	Type     string `json:"Node Type"`
	Role     string `json:"Parent Relationship"`
	Schema   string
	Relation string `json:"Relation Name"`
	Alias    string
	Index    string `json:"Index Name"`
	Plans    []*planNode

	Output        []string
	GroupKey      []string `json:"Group Key"`
	Function      string   `json:"Function Call"`
	TableFunction string   `json:"Table Function Call"`
	Window        string

	Filter        string
	JoinFilter    string `json:"Join Filter"`
	OneTimeFilter string `json:"One-Time Filter"`
	IndexCond     string `json:"Index Cond"`
	RecheckCond   string `json:"Recheck Cond"`
	HashCond      string `json:"Hash Cond"`
	MergeCond     string `json:"Merge Cond"`
}

// each calls do for the node and for all below it.
func (n *planNode) each(parent *planNode, do func(n, parent *planNode)) {
	do(n, parent)
	for _, child := range n.Plans {
		child.each(n, do)
	}
}

func (n *planNode) conditions() []string {
	return []string{n.Filter, n.JoinFilter, n.OneTimeFilter, n.IndexCond, n.RecheckCond, n.HashCond, n.MergeCond}
}

// planReader finds the uses of tables in a plan, their columns and their joins.
type planReader struct {
	*source.Reading

	sql        querytext.Dialect
	uses       map[string]int       // by alias
	subqueries map[string]*planNode // by alias
	stems      map[string][]int     // the uses of partitioned tables, by their alias without its number
	called     []string             // the names of functions
}

// readPlan adds what a plan tells to a reading that has its first use. It returns the names of the functions that are called.
func readPlan(r *source.Reading, plan *planNode, known plannedRelations) (called []string) {
	p := &planReader{Reading: r, sql: querytext.Postgres(), uses: map[string]int{documentRow: 0}, subqueries: map[string]*planNode{}, stems: map[string][]int{}}
	p.findUses(plan, known)
	plan.each(nil, func(n, _ *planNode) { p.readColumns(n) })
	equal, _ := p.joins(plan)
	apart := p.apart(plan)
	for _, pair := range equal {
		if apart[pair[0].Use] == apart[pair[1].Use] {
			r.Join(pair[0], pair[1])
		}
	}
	return p.called
}

// aliasNumber matches what makes an alias unique.
var aliasNumber = regexp.MustCompile(`(_[0-9]+)+$`)

// findUses makes a use of each scan. The scans of partitions, v_1 and v_2, are one use, which the nodes above them call v.
func (p *planReader) findUses(plan *planNode, known plannedRelations) {
	type siblings struct {
		parent      *planNode
		table, stem string
	}
	partitions := map[siblings]int{}
	plan.each(nil, func(n, parent *planNode) {
		if n.Type == "Subquery Scan" {
			p.subqueries[n.Alias] = n
		}
		relation := known.of(n)
		if relation == nil {
			return
		}
		use := len(p.Uses)
		if n.Role == "Member" && known[relation.root()] != relation {
			all := siblings{parent, relation.root(), aliasNumber.ReplaceAllString(n.Alias, "")}
			if first, ok := partitions[all]; ok {
				p.uses[n.Alias] = first
				return
			}
			partitions[all], p.stems[all.stem] = use, append(p.stems[all.stem], use)
		}
		p.uses[n.Alias], p.Uses = use, append(p.Uses, source.Use{Table: relation.root()})
	})
}

// readColumns notes the columns and the functions that a node names.
func (p *planReader) readColumns(n *planNode) {
	expressions := slices.Concat(n.conditions(), n.GroupKey, []string{n.Function, n.TableFunction, n.Window})
	for _, output := range n.Output {
		// A scan may hand on all columns, because that is faster than choosing. The node above it names those that it needs.
		if n.Relation == "" || n.Role != "Outer" && n.Role != "Inner" || len(p.sql.Split(output)) > 1 || strings.HasPrefix(output, "(") {
			expressions = append(expressions, output)
		}
	}
	querytext.Walk(p.sql.Split(strings.Join(expressions, ", ")), func(t querytext.Token, called bool) {
		if name := querytext.Changing(t, called); name != "" && !slices.Contains(p.Changing, name) {
			p.Changing = append(p.Changing, name)
		}
		switch c, ok := p.column(t); {
		case called && len(t.Path) > 0:
			p.called = append(p.called, t.Path[len(t.Path)-1])
		case !ok || c.Use <= 0: // the first use has the key, and no more
		case c.Name == "*":
			p.Uses[c.Use].Whole = true
		default:
			p.Read(c)
		}
	})
}

// column returns the column or the constant that a token names.
func (p *planReader) column(t querytext.Token) (source.UsedColumn, bool) {
	if value, ok := t.Constant(); ok {
		return source.UsedColumn{Use: source.Constant, Name: value}, true
	}
	if len(t.Path) != 2 {
		return source.UsedColumn{}, false
	}
	alias, name := t.Path[0], t.Path[1]
	if use, ok := p.uses[alias]; ok {
		return source.UsedColumn{Use: use, Name: name}, true
	}
	if subquery := p.subqueries[alias]; subquery != nil {
		return p.column(p.passedOn(subquery, name))
	}
	if uses := p.stems[aliasNumber.ReplaceAllString(alias, "")]; len(uses) == 1 {
		return source.UsedColumn{Use: uses[0], Name: name}, true
	}
	return source.UsedColumn{}, false
}

// passedOn returns the column that a subquery returns under a name. The plan does not tell that, so it is the column of that name, and none
// if the subquery has renamed one.
func (p *planReader) passedOn(subquery *planNode, name string) querytext.Token {
	var names []string
	querytext.Walk(p.sql.Split(strings.Join(subquery.Output, ", ")+", "+subquery.Filter), func(t querytext.Token, _ bool) {
		if len(t.Path) == 2 && t.Path[0] == subquery.Alias && !slices.Contains(names, t.Path[1]) {
			names = append(names, t.Path[1])
		}
	})
	var found querytext.Token
	for _, child := range subquery.Plans {
		// A result that nobody uses is NULL, and what is only sorted by comes last.
		outputs := slices.DeleteFunc(slices.Clone(child.Output), func(output string) bool { return strings.HasPrefix(output, "NULL::") })
		for _, output := range outputs[:min(len(names), len(outputs))] {
			t, ok := querytext.Operand(p.sql.Split(output))
			switch {
			case !ok || len(t.Path) != 2 || child.Role != "Subquery":
			case !slices.Contains(names, t.Path[1]) || t.Path[1] == name && found.Path != nil:
				return querytext.Token{}
			case t.Path[1] == name:
				found = t
			}
		}
	}
	return found
}

// joins returns the equal columns in the conditions of a node and of those below it, and the uses that they scan.
func (p *planReader) joins(plan *planNode) (equal [][2]source.UsedColumn, uses map[int]bool) {
	uses = map[int]bool{}
	plan.each(nil, func(n, _ *planNode) {
		if use, ok := p.uses[n.Alias]; ok {
			uses[use] = true
		}
		for _, condition := range n.conditions() {
			for _, pair := range querytext.Equalities(p.sql.Split(condition)) {
				a, aOK := p.column(pair[0])
				b, bOK := p.column(pair[1])
				if aOK && bOK {
					equal = append(equal, [2]source.UsedColumn{a, b})
				}
			}
		}
	})
	return equal, uses
}

// apart returns the uses below a LIMIT or a window function that is the same for all documents, each with that node. A row there changes
// documents that it is not joined with: it pushes another one out of the ten best.
func (p *planReader) apart(plan *planNode) map[int]*planNode {
	apart := map[int]*planNode{}
	plan.each(nil, func(n, _ *planNode) {
		if n.Type != "Limit" && n.Type != "WindowAgg" {
			return
		}
		equal, below := p.joins(n)
		outside := func(c source.UsedColumn) bool { return c.Use != source.Constant && !below[c.Use] }
		if !slices.ContainsFunc(equal, func(pair [2]source.UsedColumn) bool { return outside(pair[0]) || outside(pair[1]) }) {
			for use := range below {
				apart[use] = n
			}
		}
	})
	return apart
}
