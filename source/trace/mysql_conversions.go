package trace

import (
	"slices"
)

// onlyCompares reports whether each use of a column in e is a whole operand of a comparison. A
// ZEROFILL column is a number there; elsewhere, as in CONCAT, it may be padded text.
func onlyCompares(e expr, column columnRef) bool {
	endsOperand := func(i int) bool {
		return i < 0 || i == len(e) || e[i].Is("=", "<=>", "<>", "!=", "<", "<=", ">", ">=", "between", "in", "is", "and", "or")
	}

	for i := range e {
		switch n := &e[i]; {
		case n.ref == column && (len(e) == 1 || !endsOperand(i-1) || !endsOperand(i+1)),
			n.sub != nil && slices.Contains(n.sub.query.outerColumnRefs(), column),
			!onlyCompares(n.inner, column):
			return false
		}
	}

	return true
}

// isTextEquatedWithUint64 reports whether e[i] is a text column, and is equated with a BIGINT
// UNSIGNED column. MariaDB converts such text to a signed integer when it searches the number's
// index, and so misses the values from 2^63 on. It converts the result of a function correctly.
func isTextEquatedWithUint64(e expr, i int) bool {
	if c := e[i : i+1].columnInfo(); c == nil || !c.Textual || c.Enum || c.Type == "" {
		return false
	}
	if i > 0 && e[i].IsParenGroup() && !e[i-1].Is("=", "<=>", "and", "or") {
		return false // the argument of a function
	}

	return slices.ContainsFunc([]int{-1, 1}, func(side int) bool {
		at := i + 2*side
		if at < 0 || at >= len(e) || !e[i+side].Is("=", "<=>") {
			return false
		}
		if side < 0 && at > 0 && !e[at-1].Is("and", "or") {
			return false // the number is only a part of its operand, which may be text
		}
		other := e[at : at+1].columnInfo()
		return other != nil && other.Bits == 64
	})
}
