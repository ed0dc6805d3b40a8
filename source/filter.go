package source

import (
	"bytes"
	"slices"
	"strings"
)

// Filter is a query's comparison of a column with constants, such as meta_key = '_price'.
type Filter struct {
	Column string   `json:"column"`
	Values []string `json:"values,omitempty"` // printable ASCII, without trailing spaces
	Null   bool     `json:"null,omitempty"`   // NULL passes
}

// Rejects reports whether a value certainly fails the filter. A collation may ignore case, trailing
// spaces, accents and control characters, so text that could differ only in these passes.
func (f *Filter) Rejects(v Value) bool {
	switch v.Kind {
	case Null:
		return !f.Null
	case Int, BigInt, Bool, Text:
		text := bytes.TrimRight(v.Bytes, " ")
		return !bytes.ContainsFunc(text, func(c rune) bool { return c < ' ' || c > '~' }) &&
			!slices.ContainsFunc(f.Values, func(s string) bool { return len(s) == len(text) && strings.EqualFold(s, string(text)) })
	default:
		return false
	}
}
