// Package query compares what the query of a store reads with the rules of its pipeline. It finds the changes that would not reach a
// document, the touches that bring them there, and what the database needs for that. The database says what the query reads
// (source.Reading); this package knows no driver.
//
// path.go finds how each table is joined with the row of the document, touch.go makes touches of that, and this file the findings.
package query

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/route"
	"github.com/kafkasync/kafkasync/source"
)

// large is the number of rows from which a table must not be read as a whole for one document.
const large = 10_000

// Examine asks the database about a query, and returns the Findings.
func Examine(ctx context.Context, db source.Examiner, rules *route.Router, q source.Query) ([]kafkasync.Finding, error) {
	r, err := db.Examine(ctx, q)
	if err != nil {
		return nil, fmt.Errorf("asking the database what the query reads: %w", err)
	}
	return Findings(r, rules, q), nil
}

// Findings returns the problems of a query, and the checks that it has passed. With a warning, documents may be old or the database has more
// work than needed. With an error the store must not load documents, because that would harm the database.
func Findings(r *source.Reading, rules *route.Router, q source.Query) []kafkasync.Finding {
	e := newExam(r, rules)
	e.checkScans(strings.Contains(q.SQL, "/*ids*/"))
	e.checkTouches()
	e.checkColumns()
	e.checkOldRows()
	e.checkIndexes()
	e.checkUnseen()
	passed := func(id, what string) {
		if !slices.ContainsFunc(e.found, func(f kafkasync.Finding) bool { return f.ID == id }) {
			e.add(kafkasync.Finding{ID: id, Severity: kafkasync.SeverityOK, What: what})
		}
	}
	passed("S05", "the changes of "+strings.Join(slices.Sorted(maps.Keys(r.Tables)), ", ")+" reach its documents")
	passed("S09", "no large table is read as a whole for one document")
	return e.found
}

// exam collects the findings about one query.
type exam struct {
	*paths

	own   string // the table of the store
	rules *route.Router
	found []kafkasync.Finding
}

func newExam(r *source.Reading, rules *route.Router) *exam {
	return &exam{paths: newPaths(r), own: r.Uses[0].Table, rules: rules}
}

// add adds a finding, unless another use of the same table has led to it already.
func (e *exam) add(f kafkasync.Finding) {
	if !slices.Contains(e.found, f) {
		e.found = append(e.found, f)
	}
}

func (e *exam) warn(id, what, why, fix string) {
	e.add(kafkasync.Finding{ID: id, Severity: kafkasync.SeverityWarning, What: what, Why: why, Fix: fix})
}

// stale reports changes that no touch brings to the documents. The refresh of the store's table does, late. instead is a better way, if there is one.
func (e *exam) stale(id, what, why, instead string) {
	if e.rules.Refresh(e.own) > 0 {
		e.add(kafkasync.Finding{ID: id, Severity: kafkasync.SeverityOK, What: what + " before the next refresh of " + e.own, Why: why})
		return
	}
	fix := "write refresh: 1d into the rule of " + e.own + ", which loads all documents again within that time"
	if instead != "" {
		fix += "; or " + instead
	}
	e.warn(id, what, why, fix)
}

// checkTouches reports the tables whose changes do not reach the documents.
func (e *exam) checkTouches() {
	for _, need := range e.needs() {
		where, lines := need.Paste(e.rules)
		e.warn("S05", need.Problem(), "they keep the old values until their own row changes", where+":\n"+lines)
	}
	for use, u := range e.Uses {
		if why := e.obstacle(use); !e.root[use] && why != "" && len(e.covering(use)) == 0 {
			instead := ""
			if strings.HasPrefix(why, "no condition") {
				instead = "give it a rule with touches and a condition of your own; if it seldom changes, " +
					strings.TrimPrefix(Line(route.Touch{Table: e.own, Where: "TRUE"}), "- ") + " sends all rows each time"
			}
			e.stale("S05", "changes of "+u.Table+" do not reach all of its documents", why, instead)
		}
		for _, parent := range e.table(use).Cascades {
			// A change of the row to which this one belongs loads the document anyway.
			if s := e.steps[use]; s == nil || e.Uses[s.to].Table != parent {
				e.stale("S05", fmt.Sprintf("what a foreign key changes in %s with a row of %s does not reach its documents", u.Table, parent),
					"the server does not log these changes", "let the application change these rows itself")
			}
		}
	}
}

// checkColumns reports the columns that the query reads and whose changes the rules leave out.
func (e *exam) checkColumns() {
	const why = "an update that changes nothing else does not reach the documents"
	for use, u := range e.Uses {
		ignored := e.rules.Ignored(u.Table, e.table(use).PrimaryKey)
		if !u.Whole {
			ignored = without(ignored, without(ignored, u.Columns))
		}
		if len(ignored) > 0 {
			e.warn("S06", fmt.Sprintf("its query reads %s of %s, which the rule of that table ignores", strings.Join(ignored, ", "), u.Table), why,
				"take "+strings.Join(ignored, ", ")+" out of ignore")
		}
		touches := e.covering(use)
		if len(touches) == 0 || slices.ContainsFunc(touches, func(t route.Touch) bool { return len(t.Changed) == 0 }) {
			continue
		}
		if u.Whole {
			e.warn("S06", "its query may read any column of "+u.Table+", and changed: lists only some", why, "take changed: out of the touches of "+u.Table)
			continue
		}
		lacking := u.Columns
		for _, t := range touches {
			lacking = without(lacking, union(t.Changed, sources(t)))
		}
		mended := touches[0]
		mended.Changed = union(mended.Changed, lacking)
		if len(lacking) > 0 {
			e.warn("S06", fmt.Sprintf("its query reads %s of %s, which changed: does not list", strings.Join(lacking, ", "), u.Table), why,
				"write in the touches of "+u.Table+":\n    "+Line(mended))
		}
	}
}

// checkOldRows reports what the missing touches will need of the log. Once a rule has them, the checks of the source do that.
func (e *exam) checkOldRows() {
	for _, need := range e.needs() {
		table := e.Tables[need.Table]
		if table.OldFix == "" {
			continue
		}
		for _, t := range need.Touches {
			if lacking := without(sources(t), table.Old); len(lacking) > 0 {
				e.warn("S07", fmt.Sprintf("the log does not hold the former %s of a row of %s that is deleted or moves", strings.Join(lacking, ", "), need.Table),
					"with its touches, each such change would send all rows of "+e.own, table.OldFix)
			} else if len(t.Changed) > 0 {
				e.warn("S07", "the log does not say which columns an update of "+need.Table+" has changed",
					"changed: would have no effect: each update of a row would load all documents that hold it", table.OldFix)
			}
		}
	}
}

// checkIndexes reports the joins that no index serves: from the document to the rows that it holds, and back for a touch.
func (e *exam) checkIndexes() {
	for use, s := range e.steps {
		if s == nil {
			continue
		}
		table, near := e.Uses[use].Table, e.Uses[s.to].Table
		if !indexed(e.table(use), s.own) && !e.scanned(table) {
			e.warn("S08", fmt.Sprintf("no index finds the rows of %s by %s", table, strings.Join(s.own, ", ")),
				fmt.Sprintf("the table is read as a whole for each document; with more than %d rows, the store waits for the index", large), e.createIndex(table, s.own))
		}
		if e.obstacle(use) == "" && !indexed(e.table(s.to), s.near) {
			e.warn("S08", fmt.Sprintf("no index finds the rows of %s by %s", near, strings.Join(s.near, ", ")),
				"the table is read as a whole for each change of "+table, e.createIndex(near, s.near))
		}
	}
}

func (e *exam) scanned(table string) bool { return e.Scanned[table] > large }

// checkScans reports the large tables that are read as a whole for one document.
func (e *exam) checkScans(hasIDs bool) {
	for _, table := range slices.Sorted(maps.Keys(e.Tables)) {
		if e.scanned(table) {
			e.add(kafkasync.Finding{
				ID: "S09", Severity: kafkasync.SeverityError, Fix: e.scanFix(table, hasIDs),
				What: fmt.Sprintf("its query reads all of the about %d rows of %s for one document", e.Scanned[table], table),
				Why:  "the store waits until this is fixed, because each change would cost the database that much",
			})
		}
	}
}

// scanFix returns what keeps the query from reading a table as a whole.
func (e *exam) scanFix(table string, hasIDs bool) string {
	var key []string // the columns of the table that hold the key of the document
	for use, u := range e.Uses {
		switch s := e.steps[use]; {
		case u.Table != table:
		case s != nil && !indexed(e.table(use), s.own):
			return e.createIndex(table, s.own)
		case e.root[use] && !indexed(e.table(use), e.Uses[0].Columns):
			return e.createIndex(table, e.Uses[0].Columns)
		case s != nil && e.direct(use):
			key = s.own
		case e.root[use]:
			key = e.Uses[0].Columns
		}
	}
	fix, columns := "", e.names(key)
	if key == nil {
		fix = "find its rows through columns with an index, by joins of the form column = column; or, if it has columns with the key of " + e.own + ", "
		columns = strings.Repeat("COLUMN, ", len(e.Uses[0].Columns)-1) + "COLUMN"
	}
	place := columns + " IN (42 /*ids*/)"
	if n := len(e.Uses[0].Columns); n > 1 {
		place = "(" + columns + ") IN ((" + strings.Repeat("42, ", n-1) + "42) /*ids*/)"
	}
	fix += "write WHERE " + place + " into the part of the query that reads " + table + ", with the key of any row for 42: kafkasync puts the keys that it loads there"
	if hasIDs {
		fix += "; if it has that already, let the database ANALYZE the table"
	}
	return fix
}

// createIndex returns the statement for an index, which does not hold up the application.
func (e *exam) createIndex(table string, columns []string) string {
	if e.Quote == "`" {
		return "ALTER TABLE " + e.tableName(table) + " ADD INDEX (" + e.names(columns) + ");"
	}
	if e.Tables[table].Partitioned { // Postgres cannot do that concurrently
		return "CREATE INDEX ON " + e.tableName(table) + " (" + e.names(columns) + "); -- writes to the table wait meanwhile"
	}
	return "CREATE INDEX CONCURRENTLY ON " + e.tableName(table) + " (" + e.names(columns) + ");"
}

// checkUnseen reports what changes a document without a change of a known table.
func (e *exam) checkUnseen() {
	if len(e.Changing) > 0 {
		e.stale("S10", "its query uses "+strings.Join(e.Changing, ", ")+", whose changes do not reach its documents",
			"a document is only loaded when a row changes", "store the date itself in the document, and compare it when you search")
	}
	for _, part := range e.Opaque {
		e.stale("S10", "changes of what "+part+" reads may not reach its documents",
			"the database does not tell which tables that are", "write it as a join, a subselect or an EXISTS with column = column")
	}
}
