package trace

import (
	"cmp"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/source/sqltree"
)

// readsZone reports whether a keyword, type or function may use the session's time zone, even with
// arguments that are no points in time.
func (d Dialect) readsZone(name string) bool {
	if d.MySQL {
		return slices.Contains([]string{"current_date", "current_time", "curdate", "curtime", "unix_timestamp", "from_unixtime", "@"}, name)
	}
	return strings.HasSuffix(name, "_tz") || slices.Contains([]string{
		"current_date", "current_time", "localtime", "localtimestamp", "current_setting",
		"zone", "timestamptz", "timetz", "tstzrange", "tstzmultirange",
	}, name)
}

// valueOfWord returns the value of a word without arguments.
func (z *zoneAudit) valueOfWord(name string) timeValue {
	switch {
	case name == "null":
		return timeValue{kind: nullValue}
	case name == "current_timestamp", z.MySQL && (name == "localtime" || name == "localtimestamp"):
		return z.presentTime(strings.ToUpper(name))
	case name == "@":
		return z.distrust("a variable")
	case z.readsZone(name):
		return z.distrust(strings.ToUpper(name))
	}
	return timeValue{}
}

func (z *zoneAudit) presentTime(origin string) timeValue {
	if z.MySQL {
		return timeValue{sessionTime, origin}
	}
	return timeValue{instant, origin}
}

// valueOfCall returns the value of a function call, or of a keyword with parentheses.
func (z *zoneAudit) valueOfCall(name string, group *node) timeValue {
	if v, known := z.valueOfSpecialSyntax(name, group); known {
		return v
	}

	args := z.arguments(group)
	switch name {
	case "now", "current_timestamp", "transaction_timestamp", "statement_timestamp", "sysdate":
		return z.presentTime(name + "()")
	case "count", "exists", "isnull", "isfinite":
		return timeValue{}
	case "min", "max", "coalesce", "ifnull", "nullif", "greatest", "least", "any", "all", "some", "array", "array_agg",
		"any_value", "first_value", "last_value", "lag", "lead":
		return z.unify(args...)
	}

	if z.MySQL {
		if v, known := z.valueOfMySQLFunction(name, args); known {
			return v
		}
	} else if v, known := z.valueOfPostgresFunction(name, args, group.inner); known {
		return v
	}

	z.requirePlain(args...)
	if z.readsZone(name) || z.makesInstant(name) {
		return z.distrust(name + "()")
	}
	return timeValue{}
}

// arguments returns the values of a call's arguments, without an aggregate's sort keys.
func (z *zoneAudit) arguments(group *node) (args []timeValue) {
	if group.sub != nil {
		return []timeValue{z.valueOf(expr{*group})}
	}

	parts := group.inner.split("order")
	z.auditClause(joinExprs(parts[1:], ","))

	for _, arg := range parts[0].split(",") {
		if len(arg) > 0 {
			args = append(args, z.valueOf(arg))
		}
	}
	return args
}

// valueOfSpecialSyntax knows the calls that have more than values between their parentheses.
func (z *zoneAudit) valueOfSpecialSyntax(name string, group *node) (_ timeValue, known bool) {
	inner := group.inner
	switch parts := inner.split(","); {
	case name == "cast" && len(inner.split("as")) == 2:
		parts = inner.split("as")
		return z.cast(z.valueOf(parts[0]), parts[1]), true
	case name == "extract" && inner.startsWith("epoch", "from"):
		z.auditClause(inner[2:])
		return timeValue{}, true
	case name == "convert_tz" && len(parts) == 3 && isSessionZone(parts[1]):
		z.auditClause(parts[0])
		return z.requirePlain(z.valueOf(parts[2])), true
	case name == "json_table" && z.MySQL:
		inner.forEachNode(func(n *node) { z.auditUnboundToken(&n.Token, false) })
	}
	return timeValue{}, false
}

// isSessionZone reports whether a MySQL expression names the zone of a store's session.
func isSessionZone(e expr) bool {
	var text strings.Builder
	for _, n := range e {
		text.WriteString(strings.ToLower(n.Text))
	}
	return slices.Contains([]string{"@@session.time_zone", "@@time_zone", "'+00:00'", "'utc'"}, text.String())
}

func (z *zoneAudit) valueOfMySQLFunction(name string, args []timeValue) (_ timeValue, known bool) {
	switch {
	case name == "if" && len(args) == 3:
		z.requirePlain(args[0])
		return z.unify(args[1:]...), true
	case name == "unix_timestamp" && (len(args) == 0 || args[0].isZoned()):
		return timeValue{}, true
	case name == "from_unixtime" && len(args) == 1, name == "localtime", name == "localtimestamp":
		z.requirePlain(args...)
		return z.presentTime(name + "()"), true
	}
	return timeValue{}, false
}

func (z *zoneAudit) valueOfPostgresFunction(name string, args []timeValue, inner expr) (_ timeValue, known bool) {
	jsonBuilders := []string{"row", "to_json", "row_to_json", "array_to_json", "json_agg", "json_object_agg", "json_build_object", "json_build_array", "json_strip_nulls"}

	switch n := len(args); {
	case slices.Contains(jsonBuilders, strings.Replace(name, "jsonb", "json", 1)):
		return containerOf(args), true
	case name == "timezone" && n == 2:
		return z.convertToZone(args[1], args[0]), true
	case name == "age" && n == 1: // since today's midnight
		return z.distrust("age()"), true
	case name == "to_timestamp" && n == 1:
		return timeValue{instant, name + "()"}, true
	case name == "date_part" && n == 2 && strings.EqualFold(inner[0].Text, "'epoch'"):
		return timeValue{}, true

	// With a date, these functions would return a point in time.
	case name == "date_trunc" && n == 2 && args[1].kind == localTime, name == "date_trunc" && n == 3 && args[1].kind == instant:
		return args[1], true
	case name == "generate_series" && (n == 2 || n == 3 && inner[len(inner)-1].Kind == sqltree.Number):
		return z.requirePlain(args...), true
	}
	return timeValue{}, false
}

// convertToZone returns the value of AT TIME ZONE.
func (z *zoneAudit) convertToZone(v, zone timeValue) timeValue {
	z.requirePlain(zone)

	switch v.kind {
	case instant, sessionTime:
		return timeValue{kind: localTime}
	case localTime:
		return timeValue{instant, "the result of AT TIME ZONE"}
	default: // Postgres first converts a date or a string in the session's zone
		return z.distrust("an operand of AT TIME ZONE")
	}
}

// cast returns a value after its conversion to a type.
func (z *zoneAudit) cast(v timeValue, to expr) timeValue {
	if len(to) == 0 || z.MySQL {
		return z.requirePlain(v)
	}

	name := to[0].name()
	if slices.ContainsFunc(to, func(n node) bool { return n.Is("with") }) {
		name += "tz"
	}

	switch {
	case name == "timestamptz" && (v.kind == instant || v.kind == zonedLiteral || v.kind == nullValue):
		return timeValue{instant, cmp.Or(v.origin, "a timestamptz")}
	case v.kind == container && (name == "json" || name == "jsonb"), v.kind == fixedSpan && name == "interval":
		return v
	case v.isZoned():
		return z.distrust(v.origin)
	case name == "timestamp":
		return timeValue{kind: localTime}
	case !isPlainType(name) && z.makesInstant(name):
		return z.distrust("a cast to " + name)
	}
	return timeValue{}
}

// isPlainType reports whether a Postgres type is known to have no points in time. It saves a query
// for the casts of which a view's definition is full.
func isPlainType(name string) bool {
	return slices.Contains([]string{"text", "character", "int", "integer", "bigint", "numeric", "date", "interval", "json", "jsonb"}, name)
}
