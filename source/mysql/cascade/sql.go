package cascade

import (
	"context"
	"fmt"
	"strings"

	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source/mysql/catalog"
	"github.com/kafkasync/kafkasync/source/mysql/rows"
	"github.com/kafkasync/kafkasync/source/mysql/server"
)

// A lookup searches for values that were decoded from the binlog, and its rows are compared with
// other rows from the binlog. So a value must become an SQL literal without loss, and a selected
// row must be decoded to the same bytes as its row event. A foreign key on a type that does not
// allow this, such as FLOAT, is not followed.

// maxValuesPerStatement keeps a condition short enough for the optimizer to use an index.
const maxValuesPerStatement = 500

func isText(c *catalog.Column) bool { return c.DataType == "char" || c.DataType == "varchar" }

// comparesCharacters reports whether a collation takes only the same characters for equal.
func comparesCharacters(c *catalog.Column) bool { return strings.HasSuffix(c.Collation, "_bin") }

// classOf returns a name that two columns share if their equal values are decoded alike. It returns
// "" if a decoded value cannot be turned into an exact literal.
func classOf(c *catalog.Column) string {
	switch c.DataType {
	case "tinyint", "smallint", "mediumint", "int", "bigint", "year", "date", "varbinary", "uuid", "inet4", "inet6":
		return c.DataType
	case "char", "varchar":
		return c.Collation
	case "decimal", "binary", "datetime", "timestamp", "time":
		return c.Type
	case "enum":
		if !strings.Contains(c.Type, "?") { // how the catalog shows the characters that it lacks
			return c.Type
		}
	}
	return ""
}

// literal returns a decoded value as SQL, for a column that has a class.
func literal(c *catalog.Column, value []byte) string {
	switch c.DataType {
	case "tinyint", "smallint", "mediumint", "int", "bigint", "year", "decimal":
		return string(value)
	case "char", "varchar":
		return text{c.Charset, c.Collation, string(value)}.literal()
	case "binary", "varbinary":
		return fmt.Sprintf("X'%x'", value)
	case "datetime", "timestamp": // the session is in UTC
		return server.QuoteText(strings.Replace(strings.TrimSuffix(string(value), "Z"), "T", " ", 1))
	}
	return server.QuoteText(string(value))
}

func (t text) literal() string {
	return fmt.Sprintf("CONVERT(_utf8mb4 X'%x' USING %s) COLLATE %s", t.value, server.QuoteName(t.charset), server.QuoteName(t.collation))
}

// weightsSQL returns the query for weigher.weigh. A collation that pads also ignores the trailing
// characters that it takes for spaces.
func weightsSQL(texts []text) string {
	weights := slicesx.Map(texts, func(t text) string {
		space := text{t.charset, t.collation, " "}
		return fmt.Sprintf("HEX(TRIM(TRAILING WEIGHT_STRING(%s) FROM WEIGHT_STRING(%s))) w", space.literal(), t.literal())
	})
	return "SELECT " + strings.Join(weights, ", ")
}

// selectSQL returns the query for the rows in which some columns have one of some values.
func (t *table) selectSQL(slots []int, values []row, limit int) string {
	names := slicesx.Map(t.columns, func(c catalog.Column) string { return server.QuoteName(c.Name) })

	var condition string
	if len(slots) == 1 {
		list := slicesx.Map(values, func(value row) string { return literal(&t.columns[slots[0]], value[0].Bytes) })
		condition = names[slots[0]] + " IN (" + strings.Join(list, ", ") + ")"
	} else {
		alternatives := slicesx.Map(values, func(value row) string {
			parts := make([]string, len(slots))
			for i, slot := range slots {
				parts[i] = names[slot] + " = " + literal(&t.columns[slot], value[i].Bytes)
			}
			return strings.Join(parts, " AND ")
		})
		condition = strings.Join(alternatives, " OR ")
	}

	return fmt.Sprintf("SELECT %s FROM %s WHERE %s LIMIT %d", strings.Join(names, ", "), quote(t.name), condition, limit)
}

// selectRows runs a query of selectSQL, and returns the values that the binlog would have. After an
// error that is no refusal, the session must be closed: some of the result may be on its way.
func (t *table) selectRows(ctx context.Context, c *server.Session, sql string, b *budget) (found []row, err error) {
	stmt, err := c.Prepare(ctx, sql)
	if err != nil {
		return nil, fmt.Errorf("reading %s: %w", t.name, err)
	}

	decoder := rows.NewSelectRowDecoder(slicesx.Map(t.columns, func(c catalog.Column) string { return c.Name }), nil)
	for i, raw := range stmt.RawColumnFields[:min(len(t.columns), len(stmt.RawColumnFields))] {
		var field mysql.Field
		if err = field.Parse(raw); err == nil {
			err = decoder.AddColumn(&field, t.columns[i].DataType)
		}
		if err != nil {
			return nil, fmt.Errorf("reading the column %q of %s: %w", t.columns[i].Name, t.name, err)
		}
	}

	var buffer rows.Buffer
	err = c.ExecutePrepared(ctx, stmt, new(server.PacketBuffer), func(wire []byte) error {
		values, _, err := decoder.DecodeRow(&buffer, wire, len(t.columns))
		if err != nil {
			return err
		}

		found = append(found, row(values).clone())
		return b.charge(values)
	})
	if isRefusal(err) {
		_ = stmt.Close() // the session's next statement notices a broken connection
	}
	if err != nil {
		return nil, fmt.Errorf("reading %s: %w", t.name, err)
	}

	return found, nil
}
