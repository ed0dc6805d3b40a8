package trace

import (
	"cmp"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/source"
)

// conversionAdvice recognizes a join that converts a text column of a table, so that no index on
// the column can serve it. It advises a second condition, which converts the other side. The first
// must stay, because loads and lookups follow a join in opposite directions. The other parameters
// are those of missingIndexes.
func (a *analysis) conversionAdvice(it *fromItem, conditions []expr, resolve func(expr) (columnRef, bool), isEarlier func(*fromItem) bool) (advice source.Advice, ok bool) {
	constants, links := equalityColumns(it, conditions, resolve, isEarlier)
	for _, term := range conditions {
		term.forEachSideOfEquality(func(side, other expr) {
			own, _ := resolve(side.withoutCast())
			from, isColumn := resolve(other)
			if ok || own.item != it || !isColumn || from.item == it || from.item.relation == nil || from.item.alias == "" || !isEarlier(from.item) {
				return
			}
			c := own.columnInfo()
			if !c.isConvertedFor(from.columnInfo()) || slices.Contains(links, c.Name) {
				return
			}
			value := a.columnSQL(from) + "::text"
			if a.MySQL {
				value = "CONVERT(" + a.columnSQL(from) + " USING " + c.Charset + ") COLLATE " + c.Collation
			}
			advice, ok = source.Advice{
				Kind: source.AdviceCondition,
				What: "a join converts " + it.relation.Name + "." + c.Name + " in each row, so it cannot use an index on that column",
				Fix:  "keep the join's condition, and add AND " + a.columnSQL(own) + " = " + value,
			}, true
			if from.columnInfo().Bits > 0 {
				advice.Fix += "; text such as '007' then no longer matches 7"
			}
			if !hasIndexForJoin(it.relation, slices.Concat(constants, links), []string{c.Name}) {
				advice.Fix += "; then run " + a.btreeIndexSQL(it.relation, []string{c.Name})
			}
		})
	}
	return advice, ok
}

func (a *analysis) columnSQL(r columnRef) string {
	return a.Quote(r.item.alias) + "." + a.Quote(r.columnInfo().Name)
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
	if e = e.stripParens(); len(e) > 2 && e[len(e)-2].Is("collate") {
		return e[:len(e)-2]
	}
	return e
}
