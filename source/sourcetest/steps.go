package sourcetest

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// The suite's tables. No SQL database reserves these names. The table Others is not captured.
const (
	Items  = "items"
	Lines  = "order_lines"
	Others = "others"
)

// CreateTableStatements returns the statements that create the tables, in any SQL database.
func CreateTableStatements() []string {
	return []string{
		"CREATE TABLE items (id bigint PRIMARY KEY, name text)",
		"CREATE TABLE order_lines (order_id bigint, line int, note text, PRIMARY KEY (order_id, line))",
		"CREATE TABLE others (id bigint PRIMARY KEY)",
	}
}

// Row is a row of the test table `items` or `order_lines`. If Key is nil, it stands for the whole
// table.
type Row struct {
	Table string
	Key   []int64
	Text  string // name or note; contains no character that must be escaped in SQL
}

// ItemRow returns a row of the test table items.
func ItemRow(id int64, name string) Row { return Row{Items, []int64{id}, name} }

// OrderLineRow returns a row of the test table order_lines.
func OrderLineRow(order, line int64, note string) Row { return Row{Lines, []int64{order, line}, note} }

// Kind is the kind of a Step.
type Kind int

// The kinds of a step.
const (
	Insert           Kind = iota
	Update                // changes the row's text column
	Delete                //
	Rekey                 // changes the row with the key From to have the key and text of Row
	BulkInsert            // inserts Count items, with ids from Row.Key[0] upwards
	Truncate              // needs its own transaction, because some databases commit it implicitly
	AddColumn             // adds the text column "extra" to Row.Table; needs its own transaction
	InsertUncaptured      // inserts the id Row.Key[0] into the table Others, which is not captured
)

// Step is one statement.
type Step struct {
	Kind  Kind
	Row   Row
	From  []int64
	Count int
	// OldText is the text that an update or a delete replaces. If it is set, Memory logs it.
	OldText string
}

func insertItem(id int64, name string) Step { return Step{Kind: Insert, Row: ItemRow(id, name)} }

func updateItem(id int64, name string) Step { return Step{Kind: Update, Row: ItemRow(id, name)} }

func deleteItem(id int64) Step { return Step{Kind: Delete, Row: ItemRow(id, "")} }

func insertLine(order, line int64, note string) Step {
	return Step{Kind: Insert, Row: OrderLineRow(order, line, note)}
}

// Tx is one transaction.
type Tx []Step

// SQL returns the step as a statement for any SQL database.
func (s Step) SQL() string {
	table, key := s.Row.Table, s.Row.Key

	switch s.Kind {
	case Insert:
		// Columns that a test has added to the table stay NULL.
		return fmt.Sprintf("INSERT INTO %s (%s) VALUES (%s, '%s')", table,
			strings.Join(columnsOf(table), ", "), strings.Join(keyStrings(key), ", "), s.Row.Text)
	case Update:
		return fmt.Sprintf("UPDATE %s SET %s = '%s' WHERE %s", table, textColumnName(table), s.Row.Text,
			keyEqualsSQL(table, key, " AND "))
	case Delete:
		return fmt.Sprintf("DELETE FROM %s WHERE %s", table, keyEqualsSQL(table, key, " AND "))
	case Rekey:
		return fmt.Sprintf("UPDATE %s SET %s, %s = '%s' WHERE %s", table, keyEqualsSQL(table, key, ", "),
			textColumnName(table), s.Row.Text, keyEqualsSQL(table, s.From, " AND "))
	case BulkInsert:
		return s.bulkInsertSQL()
	case Truncate:
		return "TRUNCATE TABLE " + table
	case AddColumn:
		return "ALTER TABLE " + table + " ADD COLUMN extra text"
	default:
		return fmt.Sprintf("INSERT INTO %s VALUES (%d)", Others, key[0])
	}
}

func (s Step) bulkInsertSQL() string {
	rows := make([]string, s.Count)
	for i := range rows {
		rows[i] = fmt.Sprintf("(%d,'%s')", s.Row.Key[0]+int64(i), s.Row.Text)
	}
	return "INSERT INTO items (id, name) VALUES " + strings.Join(rows, ",")
}

func keyColumnsOf(table string) []string {
	if table == Lines {
		return []string{"order_id", "line"}
	}
	return []string{"id"}
}

func textColumnName(table string) string {
	if table == Lines {
		return "note"
	}
	return "name"
}

func columnsOf(table string) []string { return append(keyColumnsOf(table), textColumnName(table)) }

func keyStrings(key []int64) []string {
	return slicesx.Map(key, func(k int64) string { return strconv.FormatInt(k, 10) })
}

func keyEqualsSQL(table string, key []int64, separator string) string {
	var all []string
	for i, column := range keyColumnsOf(table) {
		all = append(all, fmt.Sprintf("%s = %d", column, key[i]))
	}
	return strings.Join(all, separator)
}
