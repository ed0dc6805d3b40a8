package sourcetest

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/source"
)

// changeText is a change in the form that the suite compares, one line of text: "items c 7 apple",
// "order_lines u 1,2->1,3 note", "items d 7", "items t".
type changeText string

// expectedChanges returns the changes that a stream must return for the transactions.
func expectedChanges(txs ...Tx) []changeText {
	var all []changeText
	for _, tx := range txs {
		for _, s := range tx {
			all = append(all, s.expectedChanges()...)
		}
	}
	return all
}

func (s Step) expectedChanges() []changeText {
	key := strings.Join(keyStrings(s.Row.Key), ",")
	switch s.Kind {
	case Insert:
		return []changeText{formatChange(s.Row.Table, kafkasync.Created, key, s.Row.Text)}
	case Update:
		return []changeText{formatChange(s.Row.Table, kafkasync.Updated, key, s.Row.Text)}
	case Delete:
		return []changeText{formatChange(s.Row.Table, kafkasync.Deleted, key, "")}
	case Rekey:
		keys := strings.Join(keyStrings(s.From), ",") + "->" + key
		return []changeText{formatChange(s.Row.Table, kafkasync.Updated, keys, s.Row.Text)}
	case Truncate:
		return []changeText{formatChange(s.Row.Table, kafkasync.Truncated, "", "")}
	case BulkInsert:
		var all []changeText
		for i := range s.Count {
			id := strconv.FormatInt(s.Row.Key[0]+int64(i), 10)
			all = append(all, formatChange(Items, kafkasync.Created, id, s.Row.Text))
		}
		return all
	default:
		return nil
	}
}

func formatChange(table string, op kafkasync.Op, key, text string) changeText {
	return changeText(strings.TrimRight(table+" "+op.String()+" "+key+" "+text, " "))
}

// toChangeText converts a change to a changeText. It returns an error if the change breaks the
// rules of source.Change.
func toChangeText(c *source.Change, prefix string) (changeText, error) {
	if c.Table == nil {
		return "", fmt.Errorf("a change without a table: %+v", c)
	}
	table, ok := strings.CutPrefix(c.Table.Name, prefix)
	switch {
	case !ok:
		return "", fmt.Errorf("got a change of table %q, want the prefix %q", c.Table.Name, prefix)
	case c.Committed.IsZero() || c.Place == "":
		return "", fmt.Errorf("%s: got committed %v at place %q, want both set", table, c.Committed, c.Place)
	case !slices.Equal(c.Table.PrimaryKey, keyColumnsOf(table)):
		return "", fmt.Errorf("%s: got the primary key %q, want %q", table, c.Table.PrimaryKey, keyColumnsOf(table))
	}

	if c.Op == kafkasync.Truncated {
		if c.New != nil || c.Old != nil {
			return "", fmt.Errorf("%s: got a truncate with rows, want none", table)
		}
		return formatChange(table, c.Op, "", ""), nil
	}
	if (c.New == nil) != (c.Op == kafkasync.Deleted) {
		return "", fmt.Errorf("%s: got the op %v with the new row %v, want a new row unless it is a delete",
			table, c.Op, c.New)
	}
	return formatRowChange(c, table)
}

func formatRowChange(c *source.Change, table string) (changeText, error) {
	key, err := keyText(c.Table, c.New)
	if err != nil {
		return "", fmt.Errorf("%s, new row: %w", table, err)
	}
	old, err := keyText(c.Table, c.Old)
	if err != nil {
		return "", fmt.Errorf("%s, old row: %w", table, err)
	}

	switch {
	case c.Op == kafkasync.Deleted:
		return formatChange(table, c.Op, old, ""), nil
	case c.Op == kafkasync.Created && c.Old != nil:
		return "", fmt.Errorf("%s: got an insert with an old row, want none", table)
	case old != "" && old != key:
		key = old + "->" + key
	}

	at := slices.Index(c.Table.Columns, textColumnName(table))
	if at < 0 || c.New[at].Kind != source.Text {
		return "", fmt.Errorf("%s: got columns %q with %v, want a text in %s",
			table, c.Table.Columns, c.New, textColumnName(table))
	}
	return formatChange(table, c.Op, key, string(c.New[at].Bytes)), nil
}

// keyText returns the key of a row; "" if row is nil.
func keyText(table *source.Table, row []source.Value) (string, error) {
	if row == nil {
		return "", nil
	}
	if len(row) != len(table.Columns) {
		return "", fmt.Errorf("got %d values, want one for each of %q", len(row), table.Columns)
	}

	var parts []string
	for _, column := range table.PrimaryKey {
		at := slices.Index(table.Columns, column)
		if at < 0 {
			return "", fmt.Errorf("got columns %q, want %s among them", table.Columns, column)
		}

		// bigint and int must have different kinds: the encoder may write bigint as a string.
		want := source.BigInt
		if column == "line" {
			want = source.Int
		}
		if row[at].Kind != want {
			return "", fmt.Errorf("%s: got kind %d, want %d", column, row[at].Kind, want)
		}

		parts = append(parts, string(row[at].Bytes))
	}
	return strings.Join(parts, ","), nil
}
