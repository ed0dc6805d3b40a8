package setup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/control/worker"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/lib/finding"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/store/query"
	"github.com/kafkasync/kafkasync/internal/store/target"
	"github.com/kafkasync/kafkasync/source"
)

// sampleRows is how many sample documents 'kafkasync check' loads for each store.
const sampleRows = 100

// checkQuery checks a store's query. If the query is valid and safe to run, it also loads sample
// documents. The result `trial` is one of them, to be used for a test write to the target.
// flavour is "" for Postgres.
func checkQuery(ctx context.Context, one *worker.Store, flavour string) (found []kafkasync.Finding, trial target.Document) {
	if err := one.ValidateQuery(ctx); err != nil {
		found = append(found, findingForQueryError(err, one.QueryAt))
		found = append(found, diagnoseDeniedQuery(err, one.Router, one.SourceQuery())...)
	} else {
		found = append(checkQueryDependencies(ctx, one), finding.OK(finding.StoreQuery, "the database accepts the query"))
		found = append(found, checkTenants(ctx, one)...)
		found = append(found, checkSecretColumns(ctx, one)...)
	}

	// The test write would send the secrets of a sample document to the target.
	hasSecrets := slices.ContainsFunc(found, func(f kafkasync.Finding) bool { return f.ID == finding.SecretColumns })
	if hasSecrets || slices.ContainsFunc(found, isError) {
		return found, trial
	}

	sample, trial := checkSampleDocumentsAreStable(ctx, one)
	unordered := query.DiagnoseAggregates(one.Query, flavour)
	if sample.Severity != kafkasync.SeverityOK || len(unordered) == 0 { // the sample would contradict the warning
		found = append(found, sample)
	}
	if isError(sample) {
		return found, trial
	}

	asksForZone := slices.ContainsFunc(found, func(f kafkasync.Finding) bool { return f.ID == finding.TimeZone })
	return slices.Concat(
		found,
		unordered,
		checkSpatialColumns(ctx, one, flavour),
		checkSessionSettings(ctx, one, one.ConfirmsUTC || asksForZone),
		checkIndexMapping(ctx, one),
		checkValuesAreSearchable(ctx, one),
		checkUnusedColumns(ctx, one),
	), trial
}

func checkSecretColumns(ctx context.Context, one *worker.Store) []kafkasync.Finding {
	found, err := one.DiagnoseSecretColumns(ctx)
	if err != nil {
		return []kafkasync.Finding{kafkasync.FindingOf(finding.SecretColumns, err)}
	}
	return found
}

// checkUnusedColumns warns of selected columns that the setting `document` leaves out.
func checkUnusedColumns(ctx context.Context, one *worker.Store) []kafkasync.Finding {
	if one.Document == "" || one.Query == "" {
		return nil
	}

	columns, _ := one.Columns(ctx) // ValidateQuery reports the error
	var unused []string
	for _, c := range columns {
		if !c.Key && c.Name != one.Document {
			unused = append(unused, c.Name)
		}
	}

	if len(unused) == 0 {
		return nil
	}
	return []kafkasync.Finding{finding.Warning(finding.StoreQuery,
		"the documents lack these columns of the query: "+joinFirstFewNames(unused),
		"the column "+one.Document+" is the whole document",
		"remove the columns from the query, or merge them into the JSON object")}
}

// diagnoseDeniedQuery analyzes a query that the database user is not yet allowed to run,
// and returns the warnings. The administrator can then run the SQL that the warnings suggest, such
// as CREATE INDEX, together with the missing GRANTs.
func diagnoseDeniedQuery(err error, rules *route.Router, q source.Query) []kafkasync.Finding {
	denied, ok := errors.AsType[*source.DeniedError](err)
	if !ok || denied.Trace == nil {
		return nil
	}

	found := query.DiagnoseTableSyncModes(rules, q, denied.Trace)
	return slices.DeleteFunc(found, func(f kafkasync.Finding) bool { return f.Severity == kafkasync.SeverityOK })
}

// findingForQueryError returns the finding for a query that cannot be loaded. queryStart is where
// the query begins in its file, and is used to locate the mistake.
func findingForQueryError(err error, queryStart config.Place) kafkasync.Finding {
	f := kafkasync.FindingOf(finding.StoreQuery, err)
	var mistake *source.QueryError
	if !errors.As(err, &mistake) || queryStart.File == "" {
		return f
	}

	switch {
	case mistake.Line > 0 && queryStart.Block:
		queryStart.Line += mistake.Line - 1
		queryStart.Column += max(mistake.Column, 1) - 1
	case mistake.Line > 0: // YAML may have folded the query's lines, so the file position is unknown
		f.What += fmt.Sprintf(" (line %d, column %d of the query)", mistake.Line, max(mistake.Column, 1))
	}
	f.What = fmt.Sprintf("%s:%d:%d: %s", queryStart.File, queryStart.Line, queryStart.Column, f.What)
	return f
}

// checkQueryDependencies returns the findings from analyzing a valid query. A failed analysis is
// only a warning, because the store can run without the analysis.
func checkQueryDependencies(ctx context.Context, one *worker.Store) []kafkasync.Finding {
	found, err := one.DiagnoseTablesReadByQuery(ctx, false)
	if err != nil {
		f := finding.WarningOf(finding.Dependencies, err)
		f.Why = "the store picks up changes to the query's joined tables only by periodic reconciliation"
		return []kafkasync.Finding{f}
	}
	return found
}

// checkSampleDocumentsAreStable checks that a store's query is deterministic. It loads the first
// few documents three times, and warns if a document changes on both the second and the third load.
// A single change is tolerated, because a concurrent update could have caused it. The function also
// returns the largest document, for a test write to the target.
func checkSampleDocumentsAreStable(ctx context.Context, one *worker.Store) (kafkasync.Finding, target.Document) {
	keys, _, loads, err := loadSampleRepeatedly(ctx, one)
	if err != nil {
		return kafkasync.FindingOf(finding.SampleDocuments, err), target.Document{}
	}

	f := kafkasync.Finding{ID: finding.SampleDocuments}
	trial := target.Document{Version: 1}
	documents := 0
	for i, body := range loads[0] {
		if body != nil {
			documents++
		}
		if len(body) > len(trial.Body) {
			trial.ID = keys[i]
			trial.Body = body
		}

		if f.What == "" && !bytes.Equal(body, loads[1][i]) && !bytes.Equal(loads[1][i], loads[2][i]) {
			f.Severity = kafkasync.SeverityWarning
			f.What = "the query returns a different document each time for the row " + keys[i]
			f.Why = "if the query is not deterministic, 'kafkasync store verify' will always report differences; " +
				"if the application changed the row during this check, ignore this warning"
			f.Fix = "remove the current time and random values from the query, and add an ORDER BY to its aggregates"
		}
	}

	switch {
	case f.What != "":
	case len(keys) > 0 && documents == 0:
		f.Severity = kafkasync.SeverityWarning
		f.What = "the query returns no documents for the first " + human.Pluralize(len(keys), "row")
		f.Why = "rows that the query does not return will be missing from the store"
		f.Fix = "check the WHERE clause and the joins of the query"
	case len(keys) == 0:
		f = finding.OK(finding.SampleDocuments, one.Table+" has no rows yet, so the query's documents were not tested")
	default:
		f = finding.OK(finding.SampleDocuments,
			fmt.Sprintf("the query returns %s for the first %s, with the same result each time",
				human.Pluralize(documents, "document"), human.Pluralize(len(keys), "row")))
	}
	return f, trial
}

// loadSampleRepeatedly loads the documents of a store's first rows three times. next is "" if the
// table has no further rows.
func loadSampleRepeatedly(ctx context.Context, one *worker.Store) (keys []string, next string, loads [3][][]byte, err error) {
	keys, next, err = one.Documents.Keys(ctx, "", sampleRows)
	for i := 0; i < len(loads) && err == nil; i++ {
		loads[i], err = loadSampleDocuments(ctx, one, keys)
	}
	return keys, next, loads, err
}

// loadSampleDocuments returns the document of each key; nil where the query returns none. It fails
// if a row cannot be converted to a document.
func loadSampleDocuments(ctx context.Context, one *worker.Store, keys []string) ([][]byte, error) {
	bodies := make([][]byte, len(keys))
	rejected := make([]error, len(keys))
	err := one.Documents.Load(ctx, keys, func(i int, fields []source.Field, why error) error {
		if why == nil {
			fields, why = route.DocumentFields(fields, one.Document)
		}
		if why == nil {
			bodies[i], why = route.AppendDocument(nil, fields, one.DocumentEncoding(), one.Definition.Booleans)
		}
		rejected[i] = why
		return nil
	})

	if at := slices.IndexFunc(rejected, func(why error) bool { return why != nil }); at >= 0 && err == nil {
		err = &kafkasync.Fault{
			What: "no valid document can be built for the row " + keys[at] + " of " + one.Table,
			Err:  rejected[at],
			Risk: "such rows will be missing from the store",
		}
	}
	return bodies, err
}
