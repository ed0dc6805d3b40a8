package trace

import (
	"regexp"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source/sqltree"
)

var (
	spanLiteral = regexp.MustCompile(`(?i)^'(( *\d+ *(hour|minute|min|second|sec)s?)+|\d+:\d\d(:\d\d)?)'$`)
	timeLiteral = regexp.MustCompile(`(?i)^'(-?infinity|\d{4}-\d\d-\d\d[ T]\d\d:\d\d[\d:.]* ?(z|utc|[-+]\d\d(:?\d\d)?))'$`)
)

// exprPart is a value in an expression, or else a keyword or an operator.
type exprPart struct {
	timeValue

	word string
}

type exprParts []exprPart

func (parts exprParts) values() []timeValue {
	return slicesx.Map(parts, func(t exprPart) timeValue { return t.timeValue })
}

// splitAt splits at some words, and omits the empty pieces.
func (parts exprParts) splitAt(words ...string) (pieces []exprParts) {
	for len(parts) > 0 {
		end := slices.IndexFunc(parts, func(t exprPart) bool { return slices.Contains(words, t.word) })
		if end < 0 {
			return append(pieces, parts)
		}
		if end > 0 {
			pieces = append(pieces, parts[:end])
		}
		parts = parts[end+1:]
	}
	return pieces
}

// separators are the words between expressions whose values never meet.
func separators() []string {
	return []string{
		",", "and", "or", "xor", "distinct", "distinct on", "group by", "order by", "having", "window", "with rollup",
		"partition", "order", "by", "asc", "desc", "nulls", "rows", "where", "separator",
	}
}

// comparisons are the words between values that the server converts to one type.
func comparisons() []string {
	return []string{"=", "<>", "!=", "<", "<=", ">", ">=", "<=>", "@>", "<@", "&&", "is", "not", "in", "between", "symmetric"}
}

// auditClause audits expressions whose values are no result, such as conditions and sort keys.
func (z *zoneAudit) auditClause(e expr) { z.valuesOf(e) }

func (z *zoneAudit) valueOf(e expr) timeValue {
	if values := z.valuesOf(e); len(values) > 0 {
		return z.unify(values...)
	}
	return timeValue{}
}

// valuesOf returns the values of a list of expressions.
func (z *zoneAudit) valuesOf(e expr) (values []timeValue) {
	for _, part := range z.partsOf(e).splitAt(separators()...) {
		sides := slicesx.Map(part.splitAt(comparisons()...), z.valueOfArithmetic)
		v := z.unify(sides...)

		switch {
		case len(sides) < 2:
		case v.kind == container && !slices.Contains(sides, timeValue{kind: nullValue}):
			v = z.distrust(v.origin)
		default:
			v = timeValue{}
		}
		values = append(values, v)
	}
	return values
}

// valueOfArithmetic returns the value of parts that have no comparison.
func (z *zoneAudit) valueOfArithmetic(parts exprParts) timeValue {
	if len(parts) == 1 {
		return parts[0].timeValue
	}

	first, operator := parts[0], parts[1].word
	operands := parts.splitAt("+", "-")
	isShift := slicesx.All(operands[min(1, len(operands)):], func(o exprParts) bool { return len(o) == 1 && o[0].kind == fixedSpan })

	switch {
	case first.kind == localTime && (operator == "+" || operator == "-"):
		z.requirePlain(parts.values()...)
		return first.timeValue
	case first.kind == container && slicesx.All(parts.splitAt("||", "-"), func(o exprParts) bool { return len(o) == 1 }):
		return z.unify(parts.values()...)
	case first.kind != instant || z.MySQL:
	case isShift && len(operands[0]) == 1:
		return first.timeValue
	case len(parts) == 3 && operator == "-" && parts[2].kind == instant:
		return timeValue{}
	}
	return z.requirePlain(parts.values()...)
}

// partsOf replaces the operands of an expression with their values.
func (z *zoneAudit) partsOf(e expr) (parts exprParts) {
	betweens := 0
	for len(e) > 0 {
		var t exprPart
		t, e = z.nextPart(e)

		switch {
		case t.word == "between":
			betweens++
		case t.word == "and" && betweens > 0:
			betweens--
			t.word = "between"
		}
		parts = append(parts, t)
	}
	return parts
}

// nextPart reads a word, or an operand with its casts and conversions.
func (z *zoneAudit) nextPart(e expr) (t exprPart, rest expr) {
	if e.startsWith("distinct", "from") {
		return exprPart{word: "="}, e[2:]
	}

	t, rest = z.nextPrimary(e)
	for t.word == "" {
		switch {
		case rest.startsWith("::") && len(rest) > 1:
			n := 1 + typeNameLength(rest[1:])
			t.timeValue, rest = z.cast(t.timeValue, rest[1:n]), rest[n:]
		case rest.startsWith("at", "time", "zone") && len(rest) > 3:
			var zone exprPart
			zone, rest = z.nextPrimary(rest[3:])
			if rest.startsWith("::") && len(rest) > 1 {
				rest = rest[1+typeNameLength(rest[1:]):]
			}
			t.timeValue = z.convertToZone(t.timeValue, zone.timeValue)
		case rest.startsWith("within", "group"):
			rest = rest[1:]
		case len(rest) > 1 && rest[0].Is("over", "filter", "group"):
			z.auditClause(rest[1].inner)
			rest = rest[2:]
		default:
			return t, rest
		}
	}
	return t, rest
}

func (e expr) startsWith(words ...string) bool {
	return len(e) >= len(words) && slices.EqualFunc(e[:len(words)], words, func(n node, word string) bool { return n.Is(word) })
}

// nextPrimary reads a word, a column, a literal, a subquery, a call, a CASE or parentheses.
func (z *zoneAudit) nextPrimary(e expr) (_ exprPart, rest expr) {
	n, next := &e[0], &node{}
	if len(e) > 1 {
		next = &e[1]
	}

	var v timeValue
	length := 1
	switch {
	case n.ref.item != nil:
		v = z.valueOfColumn(n.ref)
	case n.sub != nil:
		v = rowOf(z.auditQuery(n.sub.query))
	case n.opaque && next.Is("?"): // see wrapAsOpaque
		v, length = rowOf(slicesx.Map(n.inner, func(field node) timeValue { return z.valueOf(expr{field}) })), 2
	case n.Kind == sqltree.Group:
		v = z.valueOf(n.inner)
	case n.Kind == sqltree.String:
		v = z.valueOfString(&n.Token)
	case n.Is("case"):
		v, length = z.valueOfCase(e)
	case n.Is("distinct on", "as") && next.IsParenGroup(): // AS defines a window
		z.auditClause(next.inner)
		return exprPart{word: ","}, e[2:]
	case n.Is("interval", "timestamp", "timestamptz") && next.Kind == sqltree.String:
		v, length = z.cast(z.valueOfString(&next.Token), e[:1]), 2
	case n.Is(separators()...), n.Is(comparisons()...), n.Kind == sqltree.Operator && !n.Is("coalesce", "@"):
		return exprPart{word: n.Word}, e[1:]
	case next.Kind == sqltree.Group && n.Kind != sqltree.Number:
		v, length = z.valueOfCall(n.name(), next), 2
	default:
		v = z.valueOfWord(n.name())
	}
	return exprPart{timeValue: v}, e[length:]
}

// name returns a keyword, or a name without its qualifiers, in lower case.
func (n *node) name() string {
	if len(n.Path) == 0 {
		return n.Word
	}
	return strings.ToLower(lastPart(n.Path))
}

// rowOf returns the value of a row with some fields. A single field stands for itself.
func rowOf(fields []timeValue) timeValue {
	if len(fields) == 1 {
		return fields[0]
	}
	return containerOf(fields)
}

func containerOf(fields []timeValue) timeValue {
	if at := slices.IndexFunc(fields, timeValue.isZoned); at >= 0 {
		return timeValue{container, fields[at].origin}
	}
	return timeValue{}
}

func (z *zoneAudit) valueOfString(t *sqltree.Token) timeValue {
	switch {
	case z.MySQL:
	case t.IsRelativeTime():
		return z.distrust(t.Text)
	case spanLiteral.MatchString(t.Text):
		return timeValue{kind: fixedSpan}
	case timeLiteral.MatchString(t.Text):
		return timeValue{kind: zonedLiteral}
	}
	return timeValue{}
}

// valueOfCase returns the value of the CASE with which e starts, and its number of nodes.
func (z *zoneAudit) valueOfCase(e expr) (_ timeValue, length int) {
	var results []timeValue
	start, depth := 0, 0

	for i := 0; i < len(e) && (i == 0 || depth > 0); i++ {
		if depth == 1 && e[i].Is("when", "then", "else", "end") {
			if v := z.valueOf(e[start+1 : i]); e[start].Is("then", "else") {
				results = append(results, v)
			} else {
				z.requirePlain(v)
			}
			start = i
		}

		if e[i].Is("case") {
			depth++
		} else if e[i].Is("end") {
			depth--
		}
		length = i + 1
	}
	return z.unify(results...), length
}

// typeNameLength returns the number of nodes in the type with which e starts.
func typeNameLength(e expr) int {
	n := 1
	for n < len(e) && (e[n].Kind == sqltree.Group || e[n].Is("with", "without", "time", "zone", "varying", "precision")) {
		n++
	}
	return n
}
