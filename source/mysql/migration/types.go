package migration

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source/definition"
	"github.com/kafkasync/kafkasync/source/mysql/ddl"
)

// Whether a new column type changes any value depends on both types and on sql_mode. A strict
// server fails the statement at a value that does not fit, so its success proves that all did.
// Otherwise, the server silently clips, truncates or replaces such values.

// convert returns what a change of a column's type does to its values. It knows the changes that
// keep them, and takes any other for a conversion. strict means that the statement would have
// failed at a value that is out of range, too long or NULL.
func convert(from, to ddl.ColumnType, strict bool) definition.Conversion {
	// Even a strict server puts the current time in place of a NULL timestamp.
	replacesNulls := !strict || to.Name == "timestamp"
	fillsNulls := !from.NotNull && to.NotNull && replacesNulls
	numbersZeros := !from.AutoIncrement && to.AutoIncrement
	padsToOtherWidth := to.Zerofill && !isSameType(from, to)
	padsDifferently := from.Zerofill != to.Zerofill || padsToOtherWidth
	losesSign := !from.Unsigned && to.Unsigned && !strict

	switch {
	case fillsNulls, numbersZeros, padsDifferently, losesSign, !keepsCharacters(from, to):
		return definition.ChangesValues
	case integerBits(from) > 0:
		return convertInteger(from, to, strict)
	case isString(from):
		return keepsTextIf(keepsString(from, to, strict))
	case isSameType(from, to):
		return definition.KeepsText
	case from.Name != to.Name:
		return definition.ChangesValues
	case from.Name == "decimal":
		return convertDecimal(from, to, strict)
	case hasFraction(from):
		return compareFractions(argument(from, 0, 0), argument(to, 0, 0))
	}
	return definition.ChangesValues
}

func hasFraction(t ddl.ColumnType) bool {
	return t.Name == "datetime" || t.Name == "timestamp" || t.Name == "time"
}

func keepsTextIf(keeps bool) definition.Conversion {
	if keeps {
		return definition.KeepsText
	}
	return definition.ChangesValues
}

func isSameType(a, b ddl.ColumnType) bool {
	return a.Name == b.Name && slices.Equal(a.Arguments, b.Arguments)
}

// argument returns a number in a type's parentheses, or the default if there is none.
func argument(t ddl.ColumnType, index, fallback int) int {
	if index < len(t.Arguments) {
		if n, err := strconv.Atoi(t.Arguments[index]); err == nil {
			return n
		}
	}
	return fallback
}

// integerBits returns 0 for a type that is no integer.
func integerBits(t ddl.ColumnType) int {
	return map[string]int{"tinyint": 8, "smallint": 16, "mediumint": 24, "int": 32, "bigint": 64}[t.Name]
}

func convertInteger(from, to ddl.ColumnType, strict bool) definition.Conversion {
	had, has := integerBits(from), integerBits(to)
	spendsBitOnSign := has == had && from.Unsigned && !to.Unsigned
	narrows := has < had || spendsBitOnSign

	switch {
	case has == 0, narrows && !strict:
		return definition.ChangesValues
	case (had == 64) != (has == 64): // in either direction, the quotes of a bigint come or go
		return definition.BecomesBigint
	}
	return definition.KeepsText
}

func convertDecimal(from, to ddl.ColumnType, strict bool) definition.Conversion {
	const defaultPrecision = 10
	scale := func(t ddl.ColumnType) int { return argument(t, 1, 0) }
	wholeDigits := func(t ddl.ColumnType) int { return argument(t, 0, defaultPrecision) - scale(t) }

	if wholeDigits(to) < wholeDigits(from) && !strict {
		return definition.ChangesValues
	}
	return compareFractions(scale(from), scale(to))
}

// compareFractions judges a change in the digits after the point. Every sql_mode rounds silently.
func compareFractions(from, to int) definition.Conversion {
	if to > from {
		return definition.ChangesText
	}
	return keepsTextIf(to == from)
}

func isText(t ddl.ColumnType) bool {
	return t.Name == "char" || t.Name == "varchar" || strings.HasSuffix(t.Name, "text") || t.HasLabels()
}

// isString leaves out BINARY, whose padding is part of the value.
func isString(t ddl.ColumnType) bool {
	return isText(t) || t.Name == "varbinary" || strings.HasSuffix(t.Name, "blob")
}

// keepsCharacters reports whether the new character set has all characters of the old one.
func keepsCharacters(from, to ddl.ColumnType) bool {
	switch {
	case from.Charset == to.Charset, from.Charset == "": // a new column may have the table's default
		return true
	case to.Charset == "utf8mb4":
		return slices.Contains([]string{"ascii", "latin1", "utf8mb3"}, from.Charset)
	}
	return to.Charset == "utf8mb3" && slices.Contains([]string{"ascii", "latin1"}, from.Charset)
}

func keepsString(from, to ddl.ColumnType, strict bool) bool {
	switch {
	case !isString(to), isText(from) != isText(to):
		return false
	case to.HasLabels():
		return from.Name == to.Name && keepsLabels(from, to)
	case to.Name == "char" && from.Name != "char": // strips trailing spaces
		return false
	case from.HasLabels():
		return strict
	case from.Name == "char" && strict: // has no trailing spaces to lose
		return true
	case strict && isCopiedAsItIs(from, to):
		return true
	}

	// Otherwise even a strict server cuts off trailing spaces that do not fit.
	if limit, inCharacters := capacity(to); inCharacters {
		longest, _ := capacity(from)
		return longest <= limit
	}
	return keepsLength(from, to)
}

// isCopiedAsItIs reports whether two types are VARCHARs that store a value in the same bytes. Its
// length takes a second byte in a column of more than 255 bytes.
func isCopiedAsItIs(from, to ddl.ColumnType) bool {
	width, isKnown := maxCharacterBytes(to.Charset)
	isLong := func(t ddl.ColumnType) bool { return argument(t, 0, 0)*width > 255 }

	return isKnown && from.Name == "varchar" && to.Name == "varchar" && from.Collation == to.Collation && isLong(from) == isLong(to)
}

// maxCharacterBytes returns the most that any character set takes if it does not know this one.
func maxCharacterBytes(charset string) (width int, isKnown bool) {
	width, isKnown = map[string]int{"ascii": 1, "latin1": 1, "utf8mb3": 3, "utf8mb4": 4}[charset]
	return cmp.Or(width, 4), isKnown
}

// keepsLabels reports whether all labels remain. A SET prints them in their order.
func keepsLabels(from, to ddl.ColumnType) bool {
	if from.Name == "enum" {
		return slicesx.ContainsAll(to.Arguments, from.Arguments)
	}

	kept := slicesx.Filter(to.Arguments, func(label string) bool { return slices.Contains(from.Arguments, label) })
	return slices.Equal(kept, from.Arguments)
}

// keepsLength reports whether every value fits into a type whose limit is in bytes.
func keepsLength(from, to ddl.ColumnType) bool {
	limit, _ := capacity(to)
	longest, inCharacters := capacity(from)

	switch {
	case inCharacters:
		width, _ := maxCharacterBytes(to.Charset)
		longest *= width
	case from.Charset == "latin1" && to.Charset != "latin1":
		longest *= 3 // as the euro sign does
	}
	return longest <= limit || strings.HasPrefix(to.Name, "long") // beyond max_allowed_packet
}

// capacity returns the length of the longest value of a string type without labels.
func capacity(t ddl.ColumnType) (length int, inCharacters bool) {
	size := strings.TrimSuffix(strings.TrimSuffix(t.Name, "text"), "blob")
	if bits, isLarge := map[string]int{"tiny": 8, "": 16, "medium": 24, "long": 32}[size]; isLarge {
		return 1<<bits - 1, false
	}
	return argument(t, 0, 1), t.Name != "varbinary"
}
