package server

import (
	"github.com/kafkasync/kafkasync/internal/lib/quote"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// QuoteName quotes an identifier.
func QuoteName(name string) string { return quote.MySQLName(name) }

// QuoteTable quotes the qualified name of a table.
func QuoteTable(schema, table string) string { return QuoteName(schema) + "." + QuoteName(table) }

// QuoteNames quotes each identifier.
func QuoteNames(names []string) []string {
	return slicesx.Map(names, QuoteName)
}

// QuoteText quotes a string literal so that it means the same under every sql_mode.
func QuoteText(text string) string { return quote.MySQLText(text) }
