package backfill

import (
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
)

// pageSQL returns the statement that reads one page. Its columns are page.Where, the wanted columns,
// and those of the cursor.
//
// Unless page.Indexed is set, the statement does not filter by page.Where. With a filter, one page
// could scan the whole table if few rows match and no index finds them.
func (p *pagePlan) pageSQL(rows rowSet, page source.Page) (sql string, args [][]byte, err error) {
	where := "true"
	if page.Where != "" {
		where = "(" + page.Where + "\n)" // the newline ends a comment in the condition
	}

	var filters []string
	if rows.filter != "" {
		filters = append(filters, "("+rows.filter+")")
	}
	if page.Indexed {
		filters = append(filters, where)
		where = "true"
	}

	if page.After != "" {
		var after string
		if after, args, err = p.afterCursorSQL(rows, page.After); err != nil {
			return "", nil, err
		}
		filters = append(filters, after)
	}

	from := rows.from
	if len(filters) > 0 {
		from += " WHERE " + strings.Join(filters, " AND ")
	}

	columns := slices.Concat(p.wanted, p.key)
	if page.Indexed {
		// If the planner sees the LIMIT, it may scan in key order until enough rows match, possibly
		// through the whole table. OFFSET 0 hides the LIMIT, so that the planner optimizes for
		// finding all matching rows.
		from = "(SELECT " + strings.Join(slicesx.SortedSet(columns), ", ") + " FROM " + from + " OFFSET 0) AS found"
	}

	if rows.mayTie {
		return p.pageWithTiesSQL(where, from, page.Limit), args, nil
	}
	return fmt.Sprintf("SELECT %s, %s FROM %s ORDER BY %s LIMIT %d",
		where, strings.Join(columns, ", "), from, strings.Join(p.key, ", "), page.Limit), args, nil
}

// pageWithTiesSQL is for rows whose keys may be equal. If a page ended between two of them, and the
// next began after their key, the second would never be read. So the cursor also has a tiebreaker.
//
// No index has that order. The inner query therefore reads by the key alone, up to the end of a tie,
// and the outer one sorts only those rows. Of the rows that are equal in the tiebreaker too, those
// that meet the condition come first, so a row that is passed over would only repeat a message.
func (p *pagePlan) pageWithTiesSQL(where, from string, limit int) string {
	columns := slices.Concat([]string{where + " IS TRUE"}, p.wanted, p.key, []string{p.tiebreakerSQL()})

	var cursor []string // by position, because the names may repeat
	for i := 1 + len(p.wanted); i < len(columns); i++ {
		cursor = append(cursor, strconv.Itoa(i+1))
	}

	inner := fmt.Sprintf("SELECT %s FROM %s ORDER BY %s FETCH FIRST %d ROWS WITH TIES",
		strings.Join(columns, ", "), from, strings.Join(p.key, ", "), limit)
	return fmt.Sprintf("SELECT * FROM (%s) AS page ORDER BY %s, 1 DESC LIMIT %d", inner, strings.Join(cursor, ", "), limit)
}

// tiebreakerSQL hashes all that a row's message is made of. Unlike tableoid and ctid, that needs no
// further privilege, and stays the same when the row moves.
func (p *pagePlan) tiebreakerSQL() string {
	return "hashtextextended(ROW(" + strings.Join(p.wanted, ", ") + `)::text COLLATE "C", 0)`
}

// afterCursorSQL returns the condition for the rows after a result of encodeCursor. A table can get
// its first child, or lose its last, between two pages, so the tiebreaker is optional.
func (p *pagePlan) afterCursorSQL(rows rowSet, cursor string) (sql string, args [][]byte, _ error) {
	var last []string
	if err := json.Unmarshal([]byte(cursor), &last); err != nil || len(last) < len(p.key) || len(last) > len(p.key)+1 {
		return "", nil, fmt.Errorf("resuming after the key %s of %s: the table now has a different key", cursor, p.table.Name)
	}

	marks := make([]string, len(p.key))
	for i := range marks {
		marks[i] = fmt.Sprintf("$%d::%s", i+1, p.casts[i])
		args = append(args, []byte(last[i]))
	}
	key, lastKey := strings.Join(p.key, ", "), strings.Join(marks, ", ")

	if !rows.mayTie || len(last) == len(p.key) {
		return fmt.Sprintf("(%s) > (%s)", key, lastKey), args, nil
	}

	args = append(args, []byte(last[len(p.key)]))
	return fmt.Sprintf("(%[1]s) >= (%[2]s) AND ((%[1]s) > (%[2]s) OR %[3]s > $%[4]d::bigint)", key, lastKey, p.tiebreakerSQL(), len(args)), args, nil
}

// encodeCursor encodes the key of the last row, and any tiebreaker, for source.Page.After.
func (p *pagePlan) encodeCursor(last [][]byte) (string, error) {
	key, err := json.Marshal(slicesx.Map(last, func(text []byte) string { return string(text) }))
	if err != nil {
		return "", fmt.Errorf("recording the last key of %s: %w", p.table.Name, err)
	}
	return string(key), nil
}
