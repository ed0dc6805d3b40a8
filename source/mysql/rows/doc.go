// Package rows decodes MySQL and MariaDB rows into values of package source.
//
// A Layout decodes binlog row events, and a SelectRowDecoder decodes the rows of a SELECT. Both
// produce the same values for the same row, as listed in the table of types in
// docs/reference/messages.md. An unsupported type is an error before the first row.
//
// The package replaces the row decoder of go-mysql, which decodes and allocates every column of
// every row in an event. A Layout decodes only the selected columns, often just the key, and
// allocates nothing per row. The benchmarks compare the two.
//
// # From a rows event to values
//
//  1. NewLayout (layout.go) reads each column's type from a table map (field.go). A TableInfo adds
//     what the table map may lack, such as names and charsets (table.go, collation.go).
//  2. It chooses a decoder for each wanted column (value.go), and can tell its type (type.go).
//  3. DecodeRows parses the event (event.go), and skips the updates that change only ignored
//     columns (ignore.go).
//  4. The decoders produce the values: number.go, time.go, text.go with charset*.go, json*.go, and
//     plugin.go for MariaDB's UUID and INET types.
//  5. hidden_change.go notices an update whose change the decoded values do not show.
//
// # Reading order
//
// Read the files in the order above, and then result.go and result_cell.go, which decode the rows
// of a SELECT.
package rows
