package trace_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/source/mysql"
)

// generator generates deterministic queries over the tables of a testSchema. Every FROM item has
// the same columns as a table, so items can be nested freely.
type generator struct {
	*rand.Rand

	kind    string
	aliases int
}

func (g *generator) pick(options ...string) string { return options[g.IntN(len(options))] }

func (g *generator) chance(percent int) bool { return g.IntN(100) < percent }

func (g *generator) alias() string {
	g.aliases++
	return fmt.Sprintf("q%d", g.aliases)
}

func (g *generator) column(aliases ...string) string {
	return g.pick(aliases...) + "." + g.pick("id", "x", "x", "y", "z")
}

// link returns a condition between an item and others.
func (g *generator) link(own string, others []string, depth int) string {
	if len(others) == 0 {
		return g.filter(own)
	}

	a, b := g.column(own), g.column(others...)
	switch n := g.IntN(100); {
	case n < 6:
		return fmt.Sprintf("%s = coalesce(%s, %s)", a, b, g.column(others...))
	case n < 12:
		return a + map[bool]string{true: " IS NOT DISTINCT FROM ", false: " <=> "}[g.kind == pg] + b
	case n < 17:
		return fmt.Sprintf("(%s = %s OR %s = %s)", a, b, g.column(own), g.column(others...))
	case n < 20:
		return fmt.Sprintf("%s BETWEEN %s AND %[2]s + 1", a, b)
	case n < 25:
		return fmt.Sprintf("%s.v = %s.v", own, g.pick(others...))
	case n < 31 && depth > 0:
		return fmt.Sprintf("%s %s", a, g.subquery(g.pick("IN (SELECT %s", "= (SELECT max(%s)"), others, depth))
	}
	return a + " = " + b
}

func (g *generator) filter(aliases ...string) string {
	return g.column(aliases...) + g.pick(" IN (1, 3, 4, 5)", " < 5", " IS NULL", " IS NOT NULL", " <> 3")
}

// condition returns a further term for items that are joined already.
func (g *generator) condition(own, outer []string, depth int) string {
	all := slices.Concat(own, outer)
	switch n := g.IntN(100); {
	case n < 20 && depth > 0:
		return g.subquery(g.pick("EXISTS (SELECT %s", "NOT EXISTS (SELECT %s"), all, depth)
	case n < 35 && depth > 0:
		if g.chance(50) {
			all = nil
		}
		return g.column(own...) + " " + g.subquery(g.pick("IN (SELECT %s", "NOT IN (SELECT %s"), all, depth)
	case n < 55:
		return g.link(g.pick(own...), all, 0)
	}
	return g.filter(own...)
}

// subquery completes a subquery from its head, in which %s stands for the output.
func (g *generator) subquery(head string, outer []string, depth int) string {
	from, own := g.from("", outer, depth-1)
	return fmt.Sprintf(head, g.column(own...)) + from + ")"
}

// from returns FROM and WHERE, and the aliases that they define. first is the first item; "" for
// any.
func (g *generator) from(first string, outer []string, depth int) (sql string, own []string) {
	own = []string{g.alias()}
	if first == "" {
		first = g.item(nil, depth)
	}
	sql = " FROM " + first + " " + own[0]

	lateral := true
	for range g.IntN(2 + depth) {
		join := g.pick("JOIN", "JOIN", "JOIN", "LEFT JOIN", "LEFT JOIN", "LEFT JOIN", "LEFT JOIN", "RIGHT JOIN")
		alias := g.alias()
		var visible []string
		lateral = lateral && join != "RIGHT JOIN"
		if lateral {
			visible = own
		}
		item := g.item(visible, depth) + " " + alias
		on := g.link(alias, own, depth)

		if g.chance(8) {
			other := g.alias()
			item = fmt.Sprintf("(%s %s %s %s ON %s)",
				item, g.pick("JOIN", "LEFT JOIN"), g.item(nil, 0), other, g.link(other, []string{alias}, 0))
			own = append(own, other)
		}
		own = append(own, alias)
		if g.chance(30) {
			on += " AND " + g.condition(own, nil, depth)
		}
		if g.kind == pg && g.chance(2) && !strings.Contains(item, "LATERAL") {
			join, on = "FULL JOIN", g.column(alias)+" = "+g.column(own[0])
		}
		sql += fmt.Sprintf(" %s %s ON %s", join, item, on)
	}

	var where []string
	if len(outer) > 0 {
		where = append(where, g.link(own[0], outer, depth))
	}
	if g.chance(35) {
		where = append(where, g.condition(own, outer, depth))
	}
	if len(where) > 0 {
		sql += " WHERE " + strings.Join(where, " AND ")
	}

	return sql, own
}

// item returns a table, a view or a derived table. One with LATERAL names the visible aliases.
func (g *generator) item(visible []string, depth int) string {
	switch {
	case depth <= 0 || g.chance(60):
		return g.pick("a", "a", "b", "b", "c", "c", "d", "d", "k", "r", "joined", "grouped")
	case len(visible) > 0 && g.kind != mysql.MariaDB && g.chance(30):
		return "LATERAL (" + g.derived(visible, depth-1) + g.pick("", " ORDER BY 1, 2, 3, 4, 5 LIMIT 2") + ")"
	case g.chance(15):
		return "(" + g.derived(nil, 0) + g.pick(" UNION ", " UNION ALL ", " EXCEPT ") + g.derived(nil, 0) + ")"
	}
	return "(" + g.derived(nil, depth-1) + ")"
}

func (g *generator) derived(outer []string, depth int) string {
	from, own := g.from("", outer, depth)
	id, x, y, z, v := g.column(own...), g.column(own...), g.column(own...), g.column(own...), g.pick(own...)+".v"
	head, tail := "", ""

	switch n := g.IntN(100); {
	case n < 15:
		id, z, v, tail = "max("+id+")", "count(*)", "min("+v+")", " GROUP BY "+x+", "+y
	case n < 20:
		id, x, y, z, tail = "min("+id+")", "max("+x+")", "count("+y+")", "count(*)", " GROUP BY "+v
	case n < 30:
		head = "DISTINCT "
	case n < 45:
		z = fmt.Sprintf("rank() OVER (PARTITION BY %s ORDER BY %s)", x, z)
	case n < 55 && g.kind == pg && len(outer) == 0:
		return fmt.Sprintf("(SELECT DISTINCT ON (%[2]s) %[1]s AS id, %[2]s AS x, %s AS y, %s AS z, "+
			"%s AS v%s ORDER BY 2, 1, 3, 4, 5)",
			id, x, y, z, v, from)
	case n < 65:
		y = fmt.Sprintf("coalesce(%s, %s)", y, z)
	case n < 75 && depth > 0:
		z = g.subquery("(SELECT max(%s)", own, depth)
	}
	return fmt.Sprintf("SELECT %s%s AS id, %s AS x, %s AS y, %s AS z, %s AS v%s%s", head, id, x, y, z, v, from, tail)
}

// query returns a query for the table r. It may have several rows for a key.
func (g *generator) query() string {
	g.aliases = 0
	depth := 1 + g.IntN(4)/3
	from, own := g.from("r", nil, depth)
	outputs := []string{own[0] + ".id"}

	for _, alias := range own[1:] {
		outputs = append(outputs, g.column(alias))
	}
	for range g.IntN(2) + max(0, 2-len(own)) {
		output := g.subquery(g.pick("(SELECT sum(%s)", "(SELECT count(%s)"), own, depth)
		if g.chance(20) {
			output = g.column(own...) + " " + g.subquery("IN (SELECT %s", nil, depth)
		}
		outputs = append(outputs, output)
	}

	for i := 1; i < len(outputs); i++ {
		outputs[i] += fmt.Sprintf(" AS f%d", i)
	}
	return "SELECT " + strings.Join(outputs, ", ") + from
}

const idRange = 8

// value returns a value for a column, with 15% NULLs.
func (g *generator) value(column int) string {
	switch {
	case g.chance(15):
		return "-"
	case testColumns[column] == "v":
		return g.pick("1", "2", "3", "4") + g.pick("", ".0")
	}
	return fmt.Sprint(1 + g.IntN(idRange))
}

// mutate inserts, updates or deletes a row of a table, or changes its key.
func (g *generator) mutate(s state, table string) {
	id := func() [2]string { return [2]string{table, fmt.Sprint(1 + g.IntN(idRange+1))} }
	place := id()
	r, exists := s[place]

	switch n := g.IntN(100); {
	case !exists:
		r = row{"", g.value(1), g.value(2), g.value(3), g.value(4)}
	case n < 20:
		delete(s, place)
		return
	case n < 30:
		delete(s, place)
		place = id()
	default:
		column := 1 + g.IntN(4)
		r[column] = g.value(column)
	}

	r[0] = place[1]
	s[place] = r
}
