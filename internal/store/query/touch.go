package query

import (
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/kafkasync/kafkasync/internal/route"
	"github.com/kafkasync/kafkasync/source"
)

// Need is a table of a query with the touches that its rule lacks.
type Need struct {
	Table   string
	Touches []route.Touch
}

// Problem says what happens without the touches.
func (n Need) Problem() string { return "changes of " + n.Table + " do not reach its documents" }

// Paste returns the lines for the file, indented as if a rule began at the margin, and where they belong.
func (n Need) Paste(rules *route.Router) (where, lines string) {
	for _, t := range n.Touches {
		lines += "\n    " + Line(t)
	}
	rule, mentioned := rules.Rule(n.Table)
	_, _, literal := route.ParseMatch(rule.Match)
	match := "- match: " + scalar(n.Table)
	unpublished := match + "\n  publish: false\n  touches:" + lines
	switch {
	case !mentioned:
		return "add to the tables of the pipeline", unpublished
	case rule.Skip && literal:
		return "replace the rule that skips it with", unpublished
	case rule.Skip:
		return "add above the rule for " + rule.Match, unpublished
	case !literal:
		return "add above the rule for " + rule.Match + ", with the other keys of that rule", match + "\n  touches:" + lines
	case len(rule.Touches) > 0:
		return "add to the touches of its rule", lines[1:]
	}
	return "add to its rule", "  touches:" + lines
}

// Needs returns the touches that bring the changes of the other tables of a query to its documents, as far as the rules lack them.
func Needs(r *source.Reading, rules *route.Router) []Need { return newExam(r, rules).needs() }

func (e *exam) needs() []Need {
	var all []Need
	for use, u := range e.Uses {
		if e.root[use] || e.obstacle(use) != "" || len(e.covering(use)) > 0 {
			continue
		}
		at := slices.IndexFunc(all, func(n Need) bool { return n.Table == u.Table })
		if at < 0 {
			at, all = len(all), append(all, Need{Table: u.Table})
		}
		need, t := &all[at], e.touch(use)
		same := slices.IndexFunc(need.Touches, func(o route.Touch) bool { return o.Where == t.Where && slices.Equal(o.Columns, t.Columns) })
		switch {
		case same < 0:
			need.Touches = append(need.Touches, t)
		case t.Changed == nil || need.Touches[same].Changed == nil:
			need.Touches[same].Changed = nil
		default:
			need.Touches[same].Changed = union(need.Touches[same].Changed, t.Changed)
		}
	}
	slices.SortFunc(all, func(a, b Need) int { return strings.Compare(a.Table, b.Table) })
	return all
}

// word matches a name, or a $column, in the condition of a touch.
var word = regexp.MustCompile(`\$?[\pL_][\pL\pN_]*`)

// obstacle returns why no touch can be made for a use; "" if one can.
func (e *exam) obstacle(use int) string {
	table, s := e.Uses[use].Table, e.steps[use]
	switch rule, _ := e.rules.Rule(e.own); {
	case e.table(use).Unlogged != "":
		return "it is " + e.table(use).Unlogged + ", whose changes are not in the log"
	case table == e.own:
		return "the query reads other rows of it than that of the document, and a table cannot touch itself"
	case rule.Tombstones:
		return "the rule of " + e.own + " has tombstones, so its rows cannot be touched"
	case slices.Contains(e.rules.Touched(e.own), table):
		return e.own + " touches it, and touches must not lead back to where they began"
	case s == nil:
		return "no condition of the form column = column joins it with " + e.own
	case !e.direct(use) && slices.ContainsFunc(s.own, func(name string) bool { return word.FindString("$"+name) != "$"+name }):
		return "the name of the column that joins it cannot stand behind a $"
	}
	return ""
}

// direct reports whether the rows of a use hold the key of the document.
func (e *exam) direct(use int) bool {
	s := e.steps[use]
	return e.root[s.to] && slices.Equal(s.near, e.Uses[0].Columns)
}

// touch returns the touch for a use that has no obstacle. Tables between it and the document become subselects: they may have
// publish: false, and then cannot be touched themselves.
func (e *exam) touch(use int) route.Touch {
	t, s := route.Touch{Table: e.own}, e.steps[use]
	var equal []string
	for i := range s.own {
		t.Columns = append(t.Columns, route.Column{Name: s.near[i], Source: s.own[i]})
		equal = append(equal, e.name(s.near[i])+" = $"+s.own[i])
	}
	if e.direct(use) {
		return t
	}
	t.Columns, t.Where = nil, strings.Join(equal, " AND ")
	if u := e.Uses[use]; !u.Whole { // else a counter in a category would send all of its products at each step
		if t.Changed = without(u.Columns, s.own); len(t.Changed) == 0 {
			t.Changed = slices.Clone(s.own)
		}
		slices.Sort(t.Changed)
	}
	for through := s.to; !e.root[through]; through = s.to {
		s = e.steps[through]
		near := e.names(s.near)
		if len(s.near) > 1 {
			near = "(" + near + ")"
		}
		t.Where = near + " IN (SELECT " + e.names(s.own) + " FROM " + e.tableName(e.Uses[through].Table) + " WHERE " + t.Where + ")"
	}
	return t
}

// covering returns the touches of the rules that bring the changes of a use to the document. A person may have written them in other
// words, so a touch counts if it names the columns of the joins. Where the query shows no join, every touch that leads there counts.
func (e *exam) covering(use int) []route.Touch {
	table := e.Uses[use].Table
	if !e.rules.Captures(table) || e.table(use).Unlogged != "" {
		return nil
	}
	rule, _ := e.rules.Rule(table)
	return slices.DeleteFunc(slices.Clone(rule.Touches), func(t route.Touch) bool {
		if t.Table != e.own && !slices.Contains(e.rules.Touched(t.Table), e.own) {
			return true
		}
		if e.steps[use] != nil {
			return !e.covers(t, use)
		}
		for other, u := range e.Uses { // a touch that follows the join of another use is not meant for this one
			if u.Table == table && e.steps[other] != nil && len(sources(t)) > 0 && e.covers(t, other) {
				return true
			}
		}
		return false
	})
}

// covers reports whether a touch follows the steps from a use to the document: itself, or up to a table whose own touches go on.
func (e *exam) covers(t route.Touch, use int) bool {
	if len(sources(t)) == 0 { // all rows
		return t.Table == e.own
	}
	s, words := e.steps[use], word.FindAllString(t.Where, -1)
	for _, c := range t.Columns {
		words = append(words, c.Name)
	}
	if len(without(s.own, sources(t))) > 0 {
		return false
	}
	for len(without(s.near, words)) == 0 {
		if e.root[s.to] {
			return t.Table == e.own
		}
		if t.Table == e.Uses[s.to].Table {
			return len(e.covering(s.to)) > 0
		}
		s = e.steps[s.to]
	}
	return false
}

// sources returns the columns of the changed row by which a touch names rows.
func sources(t route.Touch) []string {
	var names []string
	for _, c := range t.Columns {
		names = append(names, c.Source)
	}
	for _, w := range word.FindAllString(t.Where, -1) {
		if name, ok := strings.CutPrefix(w, "$"); ok {
			names = append(names, name)
		}
	}
	return names
}

var (
	// lowerCase matches the names that mean the same without quotes, unless they are reserved words.
	lowerCase = regexp.MustCompile(`^[a-z_][a-z0-9_]*$`)
	// unreserved matches the usual names that no database reserves.
	unreserved = regexp.MustCompile(`^(id|public|[a-z0-9_]+_id)$`)
)

// name returns a name as SQL.
func (e *exam) name(name string) string {
	if lowerCase.MatchString(name) && unreserved.MatchString(name) {
		return name
	}
	return e.Quote + strings.ReplaceAll(name, e.Quote, e.Quote+e.Quote) + e.Quote
}

func (e *exam) names(names []string) string {
	quoted := make([]string, len(names))
	for i, name := range names {
		quoted[i] = e.name(name)
	}
	return strings.Join(quoted, ", ")
}

// tableName returns the name of a table as SQL. Behind the dot, a reserved word needs no quotes.
func (e *exam) tableName(full string) string {
	schema, table := source.SplitName(full)
	if !lowerCase.MatchString(table) {
		table = e.name(table)
	}
	return e.name(schema) + "." + table
}

// Line returns a touch as an entry of touches: in the file.
func Line(t route.Touch) string {
	var parts []string
	for _, c := range t.Columns {
		parts = append(parts, scalar(c.Name)+": "+scalar(c.Source))
	}
	if t.Where != "" {
		parts = append(parts, "where: "+scalar(t.Where))
	}
	if len(t.Changed) > 0 {
		parts = append(parts, "changed: "+list(t.Changed))
	}
	return "- " + scalar(t.Table) + ": {" + strings.Join(parts, ", ") + "}"
}

func list(names []string) string {
	quoted := make([]string, len(names))
	for i, name := range names {
		quoted[i] = scalar(name)
	}
	return "[" + strings.Join(quoted, ", ") + "]"
}

var (
	// plainYAML matches the names that YAML reads as themselves, but for those of yamlWord.
	plainYAML = regexp.MustCompile(`^[A-Za-z_][A-Za-z0-9_.]*$`)
	yamlWord  = regexp.MustCompile(`(?i)^(true|false|yes|no|on|off|null|y|n)$`)
)

// scalar returns a text as YAML.
func scalar(text string) string {
	switch {
	case plainYAML.MatchString(text) && !yamlWord.MatchString(text):
		return text
	case strings.Contains(text, `"`):
		return "'" + strings.ReplaceAll(text, "'", "''") + "'"
	}
	return strconv.Quote(text)
}
