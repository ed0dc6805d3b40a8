// Package query turns the dependencies of a store's query into the findings of `kafkasync check`.
// It is independent of the database.
package query

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/dependency"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/lib/finding"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/quote"
	"github.com/kafkasync/kafkasync/internal/lib/step"
	"github.com/kafkasync/kafkasync/source"
)

// DiagnoseTableSyncModes lists each table of a query as synced incrementally (traced) or by
// periodic comparison (reconciled), with advice that would make the store faster. If a finding is
// an error, the store must not load documents, because that would harm the database.
func DiagnoseTableSyncModes(rules *route.Router, q source.Query, trace *source.Trace) []kafkasync.Finding {
	var found []kafkasync.Finding
	add := func(id string, severity kafkasync.Severity, what, why, fix string, sql ...string) {
		f := kafkasync.Finding{ID: id, Severity: severity, What: what, Why: why, Fix: fix, SQL: strings.Join(sql, " ")}
		if f.SQL != "" { // the rest of such advice is comments
			f.Steps = step.SQL(fix)
		}
		found = append(found, f)
	}
	const ok, warning = kafkasync.SeverityOK, kafkasync.SeverityWarning

	for i, t := range dependency.ClassifyQueryTables(rules, q.Table, trace, func(string) string { return "" }) {
		switch {
		case t.Reason == "":
			add(finding.Dependencies, ok, "a change to "+t.Name+" updates only the affected documents", "", "")
		case t.Unseen:
			add(finding.Dependencies, ok, "changes to "+t.Name+" are picked up by periodic reconciliation of all documents",
				t.Reason, "")
		default:
			// One construct, such as LIMIT, can affect all tables. It gets only one hint.
			fix := trace.Tables[i].UntracedFix
			if slices.ContainsFunc(found, func(f kafkasync.Finding) bool { return f.Fix == fix }) {
				fix = ""
			}
			add(finding.Dependencies, ok, "a change to "+t.Name+" triggers a reconciliation of all documents", t.Reason, fix)
		}

		if columns := strings.Join(t.Ignored, ", "); columns != "" {
			add(finding.QueryReadsIgnored, warning,
				"the query reads columns of "+t.Name+" ("+columns+") that the table rule lists under ignore",
				"if an update changes only these columns, the documents stay stale until the next periodic reconciliation",
				"remove "+columns+" from the rule's ignore list")
		}

		var scan kafkasync.Finding
		if d := &trace.Tables[i]; d.Scanned > source.MaxScannedRows {
			scan = scanFinding(q, d, len(trace.Key))
			found = append(found, scan)
		}

		for _, a := range t.Advice {
			switch {
			case a.Fix != "" && a.Fix == scan.Fix: // whoever follows both findings would create two indexes
			case a.Kind == source.AdviceIdentity:
				add(finding.LookupIdentity, warning, a.What,
					"each change triggers a reconciliation pass, which reads every document and is slower than looking up the affected documents",
					a.Fix, a.SQL)
			default:
				add(finding.QueryIndexes, warning, a.What,
					fmt.Sprintf("without a usable index, loads are slow, or the queries that find the affected documents are throttled; "+
						"if loading one document scans a whole table of more than %d rows, the store stops updating", source.MaxScannedRows),
					a.Fix, a.SQL)
			}
		}
	}

	reconciled := "the store is"
	if trace.VolatileIn != nil {
		reconciled = "the documents of " + human.DescribeTenants(trace.VolatileIn) + " are"
	}
	for _, why := range trace.VolatileDespiteCascades() {
		add(finding.VolatileQuery, ok,
			"the query's results can change even if no captured table changes, so "+reconciled+" reconciled periodically", why, "")
	}

	for _, a := range trace.Warnings {
		switch a.Kind {
		case source.AdviceRows:
			add(finding.RowsOutsideTable, warning, a.What,
				"a row gets a document only if "+q.Table+" has a row with the same key, "+
					"and 'kafkasync store verify' does not count the other rows as missing", a.Fix)
		case source.AdviceNamesake:
			add(finding.NamesakeTable, warning, a.What,
				"the documents have the keys of "+q.Table+", but the data of the other table, "+
					"which may belong to another tenant", a.Fix)
		default:
			add(finding.IDsPlaceholder, warning, a.What, "the documents differ from what the query returns in a SQL client, "+
				"and reconciliation does not correct the difference", a.Fix)
		}
	}

	if !slices.ContainsFunc(found, func(f kafkasync.Finding) bool { return f.ID == finding.TableScan }) {
		add(finding.TableScan, ok, "loading one document needs no full scan of a large table", "", "")
	}
	return found
}

// scanFinding returns the error for a large table that is scanned for each document. key is the
// number of columns in a document's key.
func scanFinding(q source.Query, d *source.Dependency, key int) kafkasync.Finding {
	index := firstFix(d, source.AdviceIndex)
	f := finding.Error(finding.TableScan,
		fmt.Sprintf("the query scans all rows (about %d) of %s to load one document", d.Scanned, d.Table),
		"the store is blocked until this is fixed, because every change would repeat that scan",
		cmp.Or(index, firstFix(d, source.AdviceCondition), adviceToAvoidTableScan(q, d, key)))
	f.SQL = index
	f.Steps = step.SQL(index)

	if d.ScannedIn != nil {
		f.What = "in " + human.DescribeTenants(d.ScannedIn) + ", " + f.What
		f.Why = "those documents are not updated until this is fixed, because every change would repeat that scan"
	}
	return f
}

// WarnsOfWrongDocuments reports whether a finding says that a store's documents are wrong or
// missing, rather than slow to update.
func WarnsOfWrongDocuments(f kafkasync.Finding) bool {
	return slices.Contains([]string{finding.IDsPlaceholder, finding.RowsOutsideTable, finding.NamesakeTable, finding.TimeZone}, f.ID)
}

// BlocksNewQuery reports whether a warning is an error for a query that has not run yet. To stop a
// running store for it would only add stale documents to the harm.
func BlocksNewQuery(f kafkasync.Finding) bool {
	return f.ID == finding.TimeZone || f.ID == finding.SecretColumns
}

// firstFix returns the first fix of a kind that is advised for a table, or "".
func firstFix(d *source.Dependency, kind source.AdviceKind) (fix string) {
	for _, a := range d.Advice {
		if a.Kind == kind {
			fix = cmp.Or(fix, a.Fix)
		}
	}
	return fix
}

var notInPlainName = regexp.MustCompile(`[^\pL\pN_]`)

// adviceToAvoidTableScan returns advice on how to rewrite the query so that loading one document
// does not scan all of table d. key is the number of columns in a document's key.
func adviceToAvoidTableScan(q source.Query, d *source.Dependency, key int) string {
	// Suggest a WHERE clause with the /*ids*/ placeholder, where kafkasync inserts the keys to
	// load. That is safe only if each row of d.Table holds one document's key and affects no other
	// document, and if the key's columns need no quotes. Otherwise give general advice.
	at := slices.IndexFunc(d.Lookups, func(l source.Lookup) bool { return l.Direct })
	if at < 0 || d.Untraced != "" || len(d.Lookups) > 1 || d.Table == q.Table ||
		slices.ContainsFunc(d.Lookups[at].Inputs, notInPlainName.MatchString) {
		return "rewrite the query so that it can use an index to find a document's rows in " + quote.Name(d.Table) +
			", for example with a correlated subquery or a LATERAL join; or precompute that part of the query in a materialized view or a table"
	}

	columns := strings.Join(d.Lookups[at].Inputs, ", ")
	condition := columns + " IN (42 /*ids*/)"
	if key > 1 {
		condition = "(" + columns + ") IN ((" + strings.Repeat("42, ", key-1) + "42) /*ids*/)"
	}

	fix := "add WHERE " + condition + " to the part of the query that reads " + quote.Name(d.Table) +
		"; 42 is a sample key, which kafkasync replaces with the keys of the documents to load"
	if strings.Contains(q.SQL, "/*ids*/") {
		fix += "; if the query already has that clause, ANALYZE the table"
	}
	return fix
}
