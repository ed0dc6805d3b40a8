package sqltree

import (
	"slices"
	"strings"
)

// NameUse is a name in a statement, with its neighbors. A missing neighbor is the zero Token.
type NameUse struct{ Before, Name, After Token }

// Unqualified returns the last part of the name.
func (u *NameUse) Unqualified() string { return u.Name.Path[len(u.Name.Path)-1] }

// nameUses returns the names among the tokens and in their groups, in the order of the text.
func nameUses(tokens []Token) (all []NameUse) {
	for i, t := range tokens {
		all = append(all, nameUses(t.Inner)...)
		if t.Kind != Name {
			continue
		}

		use := NameUse{Name: t}
		if i > 0 {
			use.Before = tokens[i-1]
		}
		if i+1 < len(tokens) {
			use.After = tokens[i+1]
		}
		all = append(all, use)
	}
	return all
}

// SearchPathReads returns the Postgres functions among the tokens that return the session's
// schemas.
func SearchPathReads(tokens []Token) (found []NameUse) {
	isSearchPath := func(t Token) bool { return strings.EqualFold(t.Text, "'search_path'") }

	for _, u := range nameUses(tokens) {
		var reads bool
		switch isCall := u.After.IsParenGroup(); u.Unqualified() {
		case "current_schema":
			reads = isCall || u.Name.Is("current_schema") && !u.Before.Is("as", ".")
		case "current_schemas":
			reads = isCall
		case "current_setting":
			reads = slices.ContainsFunc(u.After.Inner, isSearchPath)
		}

		if reads {
			found = append(found, u)
		}
	}
	return found
}

// SchemasOfFunctionsAndTypes returns the schemas with which the tokens qualify a function, a type
// or a collation.
func SchemasOfFunctionsAndTypes(tokens []Token) (schemas []string) {
	for _, u := range nameUses(tokens) {
		if path := u.Name.Path; len(path) > 1 && (u.After.IsParenGroup() || u.Before.Is("::", "as", "collate")) {
			schemas = append(schemas, path[len(path)-2])
		}
	}
	return schemas
}
