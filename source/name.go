package source

import (
	"net"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/internal/lib/glob"
	"github.com/kafkasync/kafkasync/internal/lib/quote"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// FullName returns "schema.table", the name used in Table.Name, the message header "table" and the
// status. If the schema or the table contains a dot, the result would be ambiguous. In that case,
// each part that has a dot or a quote is quoted as in SQL: public."v1.orders".
func FullName(schema, table string) string {
	if !strings.Contains(schema, ".") && !strings.Contains(table, ".") {
		return schema + "." + table
	}
	return quoteIfNeeded(schema) + "." + quoteIfNeeded(table)
}

func quoteIfNeeded(name string) string {
	if !strings.ContainsAny(name, ".\"`") {
		return name
	}
	return `"` + strings.ReplaceAll(name, `"`, `""`) + `"`
}

// PatternOf returns the pattern that matches only this table, for a rule's match or for --table.
func PatternOf(table string) string {
	schema, name := SplitName(table)
	if name == "" {
		return glob.Escape(table)
	}
	return glob.Escape(quoteIfNeeded(schema) + "." + quoteIfNeeded(name))
}

// DeletesCommand lists all withheld deletes, each with the command that approves it.
const DeletesCommand = "kafkasync deletes"

// BackfillCommand returns the command that resends only this table.
func BackfillCommand(pipeline, table string) string {
	return quote.Kafkasync("backfill start", pipeline).WithFlag("--table", PatternOf(table)).String()
}

// MatchOf returns "match: ..." for a rule of only this table, as the config file needs it.
func MatchOf(table string) string { return "match: " + quote.ConfigValue(PatternOf(table)) }

// SplitName splits a FullName into schema and table. If the quotes are missing, as after a shell
// has removed them, the first dot ends the schema.
func SplitName(name string) (schema, table string) {
	if strings.Count(name, ".") > 1 { // a quote in a name without a dot is part of it
		if schema, table, ok := ParseName(name); ok {
			return schema, table
		}
	}
	schema, table, _ = strings.Cut(name, ".")
	return schema, table
}

// ParseName parses schema.table as users write it. Either part may be in double quotes or
// backticks. ok is false for anything else.
func ParseName(text string) (schema, table string, ok bool) {
	schema, rest, ok := parseNamePart(text)
	if !ok || !strings.HasPrefix(rest, ".") {
		return "", "", false
	}
	table, rest, ok = parseNamePart(rest[1:])
	return schema, table, ok && rest == ""
}

// parseNamePart returns the name at the beginning of text, and the rest of text.
func parseNamePart(text string) (name, rest string, ok bool) {
	if text == "" || text[0] != '"' && text[0] != '`' {
		end := strings.IndexByte(text, '.')
		if end < 0 {
			end = len(text)
		}
		return text[:end], text[end:], end > 0
	}

	mark := text[:1]
	var b strings.Builder

	// a doubled quote stands for one quote in the name
	for rest = text; strings.HasPrefix(rest, mark); {
		part, after, closed := strings.Cut(rest[1:], mark)
		if !closed {
			return "", "", false
		}
		if len(rest) < len(text) {
			b.WriteString(mark)
		}
		b.WriteString(part)
		rest = after
	}

	return b.String(), rest, b.Len() > 0
}

// Tenants selects the schemas of an application that has one for each tenant. It is stored as JSON.
// The tenants' tables of one name are called FullName(Match, name), such as tenant_*.products. A
// nil *Tenants has no tenant.
type Tenants struct {
	Match  string   `json:"match"` // a pattern of schemas
	Except []string `json:"except,omitempty"`
	Field  string   `json:"field"` // of a document; it holds the tenant's name
}

// Has reports whether a schema is a tenant's.
func (t *Tenants) Has(schema string) bool {
	if t == nil || schema == "" || schema == t.Match || !glob.Match(t.Match, schema) {
		return false
	}
	return !slices.ContainsFunc(t.Except, func(pattern string) bool { return glob.Match(pattern, schema) })
}

// Generalize returns the name of a tenant's table among all tenants, and the tenant. For any other
// table, it returns the table and "".
func (t *Tenants) Generalize(table string) (name, tenant string) {
	if t == nil {
		return table, ""
	}

	schema, name := SplitName(table)
	if !t.Has(schema) {
		return table, ""
	}
	return FullName(t.Match, name), schema
}

// Owns reports whether a name stands for a table of all tenants.
func (t *Tenants) Owns(name string) bool {
	schema, _ := SplitName(name)
	return t != nil && schema == t.Match
}

// Equal reports whether two values have the same settings.
func (t *Tenants) Equal(other *Tenants) bool {
	if t == nil || other == nil {
		return t == other
	}
	return t.Match == other.Match && t.Field == other.Field && slices.Equal(t.Except, other.Except)
}

// IsAmongTables reports whether a table is among the names, of which one such as tenant_*.products
// stands for that table in every schema that matches. It knows nothing of Tenants.Except.
func IsAmongTables(table string, names []string) bool {
	schema, name := SplitName(table)
	return slices.ContainsFunc(names, func(general string) bool {
		match, same := SplitName(general)
		return same == name && glob.Match(match, schema)
	})
}

// TenantScope limits a pass to some tenants. It is stored as JSON. Its zero value is the scope of
// all documents.
type TenantScope struct {
	Only []string `json:"tenants,omitempty"` // sorted; nil: all
	// Emptied are the tenants whose rows the database has certainly removed, by a drop or a
	// truncate. None of their old documents may stay. The list is sorted.
	Emptied []string `json:"emptied,omitempty"`
}

// ScopeOf returns the scope of one tenant, or of all documents for "".
func ScopeOf(tenant string, emptied bool) (s TenantScope) {
	if tenant != "" {
		s.Only = []string{tenant}
	}
	if emptied {
		s.Emptied = s.Only
	}
	return s
}

// Union returns the scope that includes both. It changes neither.
func (s TenantScope) Union(other TenantScope) TenantScope {
	union := TenantScope{Emptied: sortedUnion(s.Emptied, other.Emptied)}
	if s.Only != nil && other.Only != nil {
		union.Only = sortedUnion(s.Only, other.Only)
	}
	return union
}

// Includes reports whether a tenant is in the scope.
func (s TenantScope) Includes(tenant string) bool {
	_, found := slices.BinarySearch(s.Only, tenant)
	return found || s.Only == nil
}

// Empties reports whether a tenant is among Emptied.
func (s TenantScope) Empties(tenant string) bool {
	_, found := slices.BinarySearch(s.Emptied, tenant)
	return found
}

// sortedUnion allocates nothing if a includes b, as for each further row of a bulk change.
func sortedUnion(a, b []string) []string {
	isNew := func(name string) bool {
		_, found := slices.BinarySearch(a, name)
		return !found
	}
	if !slices.ContainsFunc(b, isNew) {
		return a
	}
	return slicesx.SortedSet(a, b)
}

// CanonicalHost returns one form for the equivalent spellings of a host. It resolves no name except
// localhost.
func CanonicalHost(host string) string {
	ip := net.ParseIP(host)
	switch {
	case strings.EqualFold(host, "localhost"), ip.Equal(net.IPv6loopback):
		return "127.0.0.1"
	case ip != nil:
		return ip.String()
	}
	return strings.ToLower(host)
}
