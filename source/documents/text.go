package documents

import (
	"errors"
	"regexp"
	"strings"
	"unicode/utf8"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/faultkind"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/sqltree"
)

// InvalidQueryFault returns the Fault for an invalid query. errOffset is the offset of the error in
// q.SQL, or negative if unknown.
func InvalidQueryFault(q source.Query, errOffset int, err error) error {
	queryErr := &source.QueryError{Err: err}
	if errOffset >= 0 && q.SQL != "" {
		before := q.SQL[:min(errOffset, len(q.SQL))]
		queryErr.Line = strings.Count(before, "\n") + 1
		queryErr.Column = utf8.RuneCountInString(before[strings.LastIndexByte(before, '\n')+1:]) + 1
	}

	return &kafkasync.Fault{
		Class: kafkasync.Wait, Kind: faultkind.InvalidQuery, What: "the query for " + q.Table + " cannot be used", Err: queryErr,
		Fix: "correct the store's query, and run 'kafkasync reload'; " +
			"or, if the query is right, fix the schema or the privileges in the database",
	}
}

// QueryTemplate is a query without its trailing semicolon, split at the IN lists marked /*ids*/,
// into which the loader inserts the keys to load.
type QueryTemplate struct {
	SQL    string   // with the placeholder ids that the user wrote
	pieces []string // the SQL around the /*ids*/ lists
}

// SubstituteIDs returns the query with ids as the content of each /*ids*/ list.
func (t QueryTemplate) SubstituteIDs(ids string) string { return strings.Join(t.pieces, ids) }

// openParen is an opening parenthesis that is not closed yet.
type openParen struct {
	inside int  // the offset after it
	list   bool // it follows IN
	marked bool // it holds the comment /*ids*/
}

// ParseQueryTemplate finds the IN lists of a query that contain the comment /*ids*/. It reports a
// misplaced /*ids*/, and leaves all other errors to the database.
func ParseQueryTemplate(q source.Query, syntax sqltree.Syntax) (QueryTemplate, error) {
	sql := blankOutSelectOptions(q.SQL, syntax)
	var t QueryTemplate
	var open []openParen

	// last is the latest token other than a comment, and end is the offset at which the query ends.
	// cut is the offset at which the latest /*ids*/ list ends: the SQL from there on is not in
	// t.pieces yet.
	last, end, cut := "", 0, 0
	for at := 0; at < len(sql); {
		token, comment := syntax.NextToken(sql[at:])
		switch n := len(open); {
		case comment && strings.ReplaceAll(token, " ", "") == "/*ids*/":
			if n == 0 || !open[n-1].list || open[n-1].inside < cut {
				return t, InvalidQueryFault(q, at, errors.New("/*ids*/ must be inside an IN list, next to a placeholder id, as in p.id IN (42 /*ids*/)"))
			}
			open[n-1].marked = true
		case token == "(":
			open = append(open, openParen{inside: at + 1, list: strings.EqualFold(last, "IN")})
		case token == ")" && n > 0:
			if b := open[n-1]; b.marked && b.inside >= cut {
				t.pieces = append(t.pieces, sql[cut:b.inside])
				cut = at
			}
			open = open[:n-1]
		}

		at += len(token)
		if !comment && strings.TrimSpace(token) != "" && token != ";" {
			last = token
			end = at
		}
	}

	t.SQL = sql[:end]
	t.pieces = append(t.pieces, sql[cut:end])
	return t, nil
}

// blankOutSelectOptions blanks out the SELECT options that MySQL or MariaDB reject in a derived
// table. These options do not affect the result. They are replaced with spaces, so that the offsets
// in error messages stay correct.
func blankOutSelectOptions(sql string, syntax sqltree.Syntax) string {
	result := []byte(sql)
	options := false
	for at := 0; at < len(sql) && syntax.MySQL; {
		token, comment := syntax.NextToken(sql[at:])
		rest := sql[at+len(token):]
		switch strings.ToLower(token) {
		case "select":
			options = true
		case "sql_cache", "sql_no_cache", "sql_calc_found_rows", "sql_buffer_result", "high_priority":
			// Blank out the word only if it is used as a SELECT option. Some of these words are
			// also valid column names, as in "SELECT sql_cache, b".
			options = options && !afterColumn.MatchString(rest)
			if options {
				copy(result[at:], strings.Repeat(" ", len(token)))
			}
		case "all", "distinct", "distinctrow", "straight_join", "sql_small_result", "sql_big_result":
		default:
			options = options && (comment || strings.TrimSpace(token) == "")
		}
		at += len(token)
	}

	return string(result)
}

var afterColumn = regexp.MustCompile(`^(?i)\s*(?:[.,]|as\b|from\b)`)
