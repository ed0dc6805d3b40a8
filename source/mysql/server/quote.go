package server

import (
	"fmt"
	"strings"
	"unicode/utf8"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// QuoteName quotes an identifier.
func QuoteName(name string) string { return "`" + strings.ReplaceAll(name, "`", "``") + "`" }

// QuoteTable quotes the qualified name of a table.
func QuoteTable(schema, table string) string { return QuoteName(schema) + "." + QuoteName(table) }

// QuoteNames quotes each identifier.
func QuoteNames(names []string) []string {
	return slicesx.Map(names, QuoteName)
}

// QuoteText quotes a string literal so that it means the same under every sql_mode.
func QuoteText(text string) string {
	if strings.ContainsAny(text, `'"\`) || !utf8.ValidString(text) {
		return fmt.Sprintf("CONVERT(0x%x USING utf8mb4)", text)
	}
	// Prefer a plain literal, which lets an information_schema query open only the named table
	// instead of all tables.
	return "'" + text + "'"
}

// quoteForDisplay quotes a string for SQL that is shown to an operator.
func quoteForDisplay(text string) string { return "'" + strings.ReplaceAll(text, "'", "''") + "'" }
