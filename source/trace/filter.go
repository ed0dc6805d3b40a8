package trace

import (
	"regexp"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
)

var (
	// plainText matches the Family of text whose collation tells all printable ASCII characters
	// apart, except by case. That of a language may not: utf8mb4_roman_ci equates I and J.
	plainText = regexp.MustCompile(`^text( latin1_swedish_ci| (ascii|latin1|utf8|utf8mb[34])_` +
		`(bin|general_ci|unicode_ci|unicode_520_ci|0900_bin|(0900|uca1400)_a[is]_c[is]))?$`)
	// plainString matches a literal of printable ASCII whose only escape is a doubled backslash.
	plainString  = regexp.MustCompile(`^'([ -&(-\[\]-~]|\\\\)*'$`)
	plainInteger = regexp.MustCompile(`^(0|[1-9][0-9]{0,14})$`)
)

// recordFilters sets Dependency.Filters to the filters that all occurrences of the table share.
func (a *analysis) recordFilters() {
	if len(a.key.relation.Children) > 0 { // the rows of these tables have documents of their own
		return
	}

	seen := map[string]bool{}
	for _, it := range a.tableReferences() {
		for _, table := range it.tables() {
			switch d := a.tables[table.Name]; {
			case a.lookups.rowAffectsOnlyItsOwnDocument(it, table):
			case seen[d.Table]:
				d.Filters = eitherFilters(d.Filters, it.filters())
			default:
				d.Filters = it.filters()
				seen[d.Table] = true
			}
		}
	}
}

// eitherFilters returns filters that a row passes if it passes all of a, or all of b.
func eitherFilters(a, b []source.Filter) (either []source.Filter) {
	for _, f := range a {
		if match := slicesx.Find(b, func(other source.Filter) bool { return other.Column == f.Column }); match != nil {
			f.Values = slicesx.SortedSet(f.Values, match.Values)
			f.Null = f.Null || match.Null
			either = append(either, f)
		}
	}
	return either
}

// filters returns the guards of a table that can be evaluated without the database.
func (it *fromItem) filters() (all []source.Filter) {
	if it.walk != nil { // its guards hold for the end of the walk, not for the changed row
		return nil
	}

	add := func(column expr, null bool, constants ...expr) {
		r, _ := column.asColumnRef()
		if r.item != it {
			return
		}

		c := &it.relation.Columns[r.column]
		// IS NULL also matches a composite value of NULLs, and MySQL's zero date if it is NOT NULL.
		if c.Generated != "" || c.Textual && !plainText.MatchString(c.Family) || null && c.NotNull {
			return
		}

		f := source.Filter{Column: c.Name, Null: null}
		for _, e := range constants {
			values := constantValues(e, c)
			if values == nil {
				return
			}
			f.Values = append(f.Values, values...)
		}
		all = append(all, f)
	}

	for _, term := range it.guards {
		switch e := term.stripParens(); {
		case len(e) == 1:
			add(e, false, expr{keywordNode("true")})
		case len(e) == 3 && e[1].Is("is") && e[2].Is("null"):
			add(e[:1], true)
		case len(e) == 3 && e[1].Is("in") && e[2].IsParenGroup() && e[2].sub == nil:
			add(e[:1], false, e[2].inner.split(",")...)
		default:
			e.forEachSideOfEquality(func(side, other expr) { add(side, false, other) })
		}
	}

	return all
}

// constantValues returns what a literal of the column's own type may stand for. It returns nil for
// any other expression, which the server may convert.
func constantValues(e expr, c *Column) []string {
	e = e.stripParens()
	if isCastToText(e) { // as in a Postgres view
		e = e[:1]
	}
	if len(e) != 1 || e[0].ref.item != nil {
		return nil
	}

	switch text := e[0].Text; {
	case c.Family == "boolean" && e[0].Is("true", "false"), c.Bits > 0 && c.Exact && plainInteger.MatchString(text):
		return []string{text}
	case c.Textual && plainString.MatchString(text):
		// Whether a backslash escapes depends on the session.
		text = strings.TrimRight(text[1:len(text)-1], " ")
		return slices.Compact([]string{text, strings.ReplaceAll(text, `\\`, `\`)})
	}

	return nil
}
