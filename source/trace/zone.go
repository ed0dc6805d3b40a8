package trace

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source/sqltree"
)

// zoneAudit finds out whether the session's time zone can change a query's result.
//
// The zone matters only where a point in time meets a calendar or a clock. So the audit follows the
// points in time through the query, and knows a few uses that keep them apart: selecting, sorting,
// comparing with each other, and converting to a named zone. It doubts every other use.
type zoneAudit struct {
	*binder

	mayReturnInstant func(name string) (bool, error) // see Catalog
	answers          map[string]bool                 // of mayReturnInstant

	outputs    map[*query][]timeValue
	recursions map[*fromItem][]timeValue // the outputs of a recursive CTE's first branch
	computing  []*Column                 // the generated columns that are being audited
	doubt      string                    // see source.Trace.TimeZoneUse
}

// timeKind is what the audit knows about a value.
type timeKind uint8

const (
	plainValue   timeKind = iota // the same in every zone; nothing else is known
	nullValue                    // NULL, which fits every other kind
	localTime                    // a Postgres timestamp, which has no zone
	fixedSpan                    // an interval without days, whose length varies with the zone
	zonedLiteral                 // a string that names a point in time with its offset

	instant     // a point in time, or an array, range or composite that has one
	sessionTime // a point in time that MySQL returns as a DATETIME, such as NOW()
	container   // a row or Postgres JSON, which prints its points in time with their offsets
)

// timeValue is a value in an expression.
type timeValue struct {
	kind   timeKind
	origin string // the column or function from which a point in time comes
}

func (v timeValue) isZoned() bool { return v.kind >= instant }

// findTimeZoneUse returns source.Trace.TimeZoneUse. It must be the last step of an analysis,
// because it may bind further expressions.
func (a *analysis) findTimeZoneUse(mayReturnInstant func(name string) (bool, error)) string {
	if len(a.opaque) > 0 {
		return a.opaque[0]
	}
	for _, it := range a.items {
		if it.relation != nil && it.relation.HiddenView {
			return "the query reads " + it.relation.Name + ", " + it.relation.Unlogged
		}
	}

	z := &zoneAudit{
		binder: a.binder, mayReturnInstant: mayReturnInstant, answers: map[string]bool{},
		outputs: map[*query][]timeValue{}, recursions: map[*fromItem][]timeValue{},
	}
	for _, output := range z.auditQuery(a.top) {
		if output.kind == sessionTime {
			z.distrust(output.origin)
		}
	}

	for _, name := range slices.Sorted(maps.Keys(a.functions)) {
		z.auditFunction(name, a.functions[name])
	}
	return z.doubt
}

// distrust records that the use of something may depend on the zone, and returns the use's result.
func (z *zoneAudit) distrust(what string) timeValue {
	z.doubt = cmp.Or(z.doubt, "the query uses "+what+" without naming a time zone")
	return timeValue{}
}

// requirePlain distrusts the points in time among some values, and returns a plain value.
func (z *zoneAudit) requirePlain(values ...timeValue) timeValue {
	if at := slices.IndexFunc(values, timeValue.isZoned); at >= 0 {
		z.distrust(values[at].origin)
	}
	return timeValue{}
}

// unify returns the type to which the server converts values that it compares or chooses from.
func (z *zoneAudit) unify(values ...timeValue) timeValue {
	values = slicesx.WithoutFunc(values, func(v timeValue) bool { return v.kind == nullValue })
	if len(values) == 0 {
		return timeValue{kind: nullValue}
	}

	areAll := func(kinds ...timeKind) bool {
		return slicesx.All(values, func(v timeValue) bool { return slices.Contains(kinds, v.kind) })
	}
	widest := slices.MaxFunc(values, func(a, b timeValue) int { return cmp.Compare(a.kind, b.kind) })

	if areAll(widest.kind) || areAll(instant, sessionTime, zonedLiteral) || areAll(container, plainValue) {
		return widest
	}
	return z.requirePlain(values...)
}

// auditQuery returns the outputs of a query.
func (z *zoneAudit) auditQuery(q *query) []timeValue {
	if outputs, known := z.outputs[q]; known {
		return outputs
	}

	var outputs []timeValue
	if q.block != nil {
		outputs = z.auditBlock(q.block)
	}

	for i, operand := range q.operands {
		if i == 0 {
			outputs = slices.Clone(z.auditQuery(operand))
			z.recursions[q.recursion] = outputs
			continue
		}
		for column, v := range z.auditQuery(operand) {
			outputs[column] = z.unify(outputs[column], v)
		}
	}

	z.auditClause(q.tail)
	z.outputs[q] = outputs
	return outputs
}

func (z *zoneAudit) auditBlock(b *selectBlock) []timeValue {
	for _, it := range b.items {
		if it.query != nil {
			z.auditQuery(it.query)
		}

		z.requirePlain(z.valueOf(it.call))
		it.columns.forEachNode(func(n *node) { z.auditUnboundToken(&n.Token, false) })
		z.auditClause(joinExprs(it.on, ","))
	}

	z.auditClause(joinExprs(b.where, ","))
	z.auditClause(b.head)
	z.auditClause(b.tail)
	return slicesx.Map(b.outputs, z.valueOf)
}

func (z *zoneAudit) valueOfColumn(r columnRef) timeValue {
	var outputs []timeValue
	switch it := r.item; {
	case it.relation != nil:
		return z.valueOfTableColumn(it, &it.relation.Columns[r.column])
	case it.query != nil:
		outputs = z.auditQuery(it.query)
	default:
		outputs = z.recursions[it]
	}

	if r.column >= len(outputs) { // of a table function
		return timeValue{}
	}
	return outputs[r.column]
}

func (z *zoneAudit) valueOfTableColumn(it *fromItem, c *Column) timeValue {
	switch {
	case c.Instant:
		return timeValue{instant, "the column " + c.Name}
	case c.Family == "timestamp without time zone":
		return timeValue{kind: localTime}
	case c.Computed == "" || slices.Contains(z.computing, c):
		return timeValue{}
	}

	// MySQL computes a virtual column in the session that reads it.
	tokens, err := sqltree.Lex(c.Computed, z.Syntax)
	if err != nil {
		return z.distrust("the column " + c.Name)
	}

	z.computing = append(z.computing, c)
	defer func() { z.computing = z.computing[:len(z.computing)-1] }()

	columns := &scope{namespace: namespace{fields: relationFields(it, it.relation)}}
	return z.requirePlain(z.valueOf(z.resolveNamesInTokens(columns, tokens, nil)))
}

// auditFunction audits a function that reads only its arguments. None of them is a point in time,
// so the function must not make one.
func (z *zoneAudit) auditFunction(name string, f Function) {
	for _, body := range f.Bodies {
		tokens, _ := sqltree.Lex(body, z.Syntax) // such a function is opaque

		before := z.doubt
		z.auditUnboundTokens(tokens)
		if z.doubt != before {
			z.doubt = "the query calls " + name + "(), which works with points in time"
		}
	}
}

func (z *zoneAudit) auditUnboundTokens(tokens []sqltree.Token) {
	for i := range tokens {
		z.auditUnboundToken(&tokens[i], tokenAt(tokens, i+1).IsParenGroup())
		z.auditUnboundTokens(tokens[i].Inner)
	}
}

// auditUnboundToken distrusts a token that may make a point in time.
func (z *zoneAudit) auditUnboundToken(t *sqltree.Token, isCalled bool) {
	if len(t.Path) == 0 { // not a name
		return
	}

	name := strings.ToLower(lastPart(t.Path))
	if z.readsZone(name) || z.MySQL && name == "timestamp" || isCalled && z.makesInstant(name) {
		z.distrust(name)
	}
}

// makesInstant reports whether a function or a cast may make a point in time from other values.
func (z *zoneAudit) makesInstant(name string) bool {
	may, known := z.answers[name]
	if !known && z.err == nil && z.doubt == "" {
		may, z.err = z.mayReturnInstant(name)
		z.answers[name] = may
	}
	return may
}
