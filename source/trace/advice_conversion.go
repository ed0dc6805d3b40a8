package trace

import (
	"cmp"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/source"
)

// conversionAdvice recognizes a join that converts a text column of a table, so that no index on
// the column can serve it. It advises a second condition, which converts the other side. The first
// must stay, because loads and lookups follow a join in opposite directions.
func (d Dialect) conversionAdvice(j tableJoin) (advice source.Advice, ok bool) {
	it := j.table
	constants, links := j.equalityColumns()

	for _, term := range j.conditions {
		term.forEachSideOfEquality(func(side, other expr) {
			own, _ := j.resolve(side.withoutCast())
			from, isColumn := j.resolve(other)
			if ok || own.item != it || !isColumn {
				return
			}
			if from.item == it || from.item.relation == nil || from.item.alias == "" || !j.isEarlier(from.item) {
				return
			}

			c := own.columnInfo()
			if !c.isConvertedFor(from.columnInfo()) || slices.Contains(links, c.Name) {
				return
			}

			value := d.columnSQL(from) + "::text"
			if d.MySQL {
				value = "CONVERT(" + d.columnSQL(from) + " USING " + c.Charset + ") COLLATE " + c.Collation
			}

			ok = true
			advice = source.Advice{
				Kind: source.AdviceCondition,
				What: "a join converts " + it.relation.Name + "." + c.Name + " in each row, so it cannot use an index on that column",
				Fix:  "keep the join's condition, and add AND " + d.columnSQL(own) + " = " + value,
			}

			if from.columnInfo().Bits > 0 {
				advice.Fix += "; text such as '007' then no longer matches 7"
			}
			if !hasIndexForJoin(it.relation, slices.Concat(constants, links), []string{c.Name}) {
				advice.Fix += "; then run " + d.btreeIndexSQL(it.relation, []string{c.Name})
			}
		})
	}

	return advice, ok
}

func (d Dialect) columnSQL(r columnRef) string {
	return d.Quote(r.item.alias) + "." + d.Quote(r.columnInfo().Name)
}

// isConvertedFor reports whether c is text that must be converted to be compared with other, which
// may be nil.
func (c *Column) isConvertedFor(other *Column) bool {
	other = cmp.Or(other, &Column{})
	return strings.HasPrefix(c.Family, FamilyText) && !c.Enum && (other.Bits > 0 || other.Charset == "utf8mb4" && c.Charset != other.Charset)
}

// withoutCast returns x for x::type and CAST(x AS type), and any other expression unchanged.
func (e expr) withoutCast() expr {
	switch e = e.stripParens(); {
	case len(e) == 3 && e[1].Is("::"):
		return e[:1]
	case len(e) == 2 && e[0].Is("cast"):
		return e[1].inner.split("as")[0]
	}
	return e
}

// withoutCollate removes a COLLATE clause from the end of a condition.
func (e expr) withoutCollate() expr {
	e = e.stripParens()
	if len(e) > 2 && e[len(e)-2].Is("collate") {
		return e[:len(e)-2]
	}
	return e
}
