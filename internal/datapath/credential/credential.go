// Package credential recognizes the tables and columns that hold passwords, tokens and sessions.
// Only names and types can tell, so its callers believe a user who asks for such a column.
package credential

import (
	"regexp"
	"strings"

	"github.com/kafkasync/kafkasync/source"
)

// words matches a credential at the end of a name in snake case.
const words = `[a-z]*(token|secret|password|credential)|(api|access|auth|activation|session)_?key|auth(orization)?_?code`

var (
	column = regexp.MustCompile(`(^|_)(` + words + `|sess(ion)?_?id)$`)
	table  = regexp.MustCompile(`(^|_)(` + words + `|(user|http|web)?session|password_reset|persistent_login)s?` +
		`(_(data|store|storage|cache|v?[0-9]+))?$`)
	secret = regexp.MustCompile(`^pass$|(^|_)(` + words + `|passwd|pwd|passphrase|user_pass|(private|secret)_?key|(backup|recovery)_?code)s?` +
		`(_?(hash|digest|salt|encrypted|ciphertext))?$`)
	flag = regexp.MustCompile(`^(is|has|needs|requires?|must)_`)

	wordStart = regexp.MustCompile(`([a-z0-9])([A-Z])`)
)

// IsColumn reports whether a column's name says that its values let anyone log in.
func IsColumn(name string) bool { return column.MatchString(inSnakeCase(name)) }

// IsTable reports whether a table's name says that its key lets anyone log in, as the key of a
// session does in many frameworks.
func IsTable(fullName string) bool {
	_, name := source.SplitName(fullName)
	return table.MatchString(inSnakeCase(name))
}

// IsSecret reports whether a column's name says that its values are credentials, or help to find
// them, as the hash of a password does. A reference to a session, such as session_id, is no secret.
func IsSecret(name string) bool { return secret.MatchString(inSnakeCase(name)) }

// IsFlag reports whether a column's name says that it is a yes or a no, such as has_password. It
// stands in for FitsType where the type is not known.
func IsFlag(name string) bool { return flag.MatchString(inSnakeCase(name)) }

// IsSecretColumn reports whether a column of a document is named like a secret, and can hold one. A
// key does not count, because no document can do without it.
func IsSecretColumn(c source.ResultColumn) bool {
	return !c.Key && !c.Tenant && FitsType(c.Type) && IsSecret(c.Name)
}

// FitsType reports whether a type can hold a credential. A number cannot: a session with such a key
// has its cookie in another column.
func FitsType(t source.BaseType) bool {
	return t == source.TypeText || t == source.TypeBinary || t == source.TypeUnknown
}

func inSnakeCase(name string) string {
	return strings.ToLower(wordStart.ReplaceAllString(name, "${1}_$2"))
}
