package setup

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/hex"
	"maps"
	"regexp"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/control/worker"
	"github.com/kafkasync/kafkasync/internal/lib/finding"
	"github.com/kafkasync/kafkasync/internal/store/query"
	"github.com/kafkasync/kafkasync/source"
)

// checkValuesAreSearchable reports text in the binary columns of sample documents, which searches
// would miss.
func checkValuesAreSearchable(ctx context.Context, one *worker.Store) []kafkasync.Finding {
	keys, _, err := one.Documents.Keys(ctx, "", sampleRows)
	votes := map[string]int{} // by field: binary values that are text, minus those that are not
	if err == nil {
		err = one.Documents.Load(ctx, keys, func(_ int, fields []source.Field, _ error) error {
			for i := range fields {
				for _, value := range extractBinaryValues(&fields[i]) {
					votes[fields[i].Name] += textLikenessScore(value)
				}
			}
			return nil
		})
	}
	if err != nil {
		return nil // the sample check (S04) reports this error
	}

	maps.DeleteFunc(votes, func(_ string, n int) bool { return n <= 0 })
	if len(votes) == 0 {
		return nil
	}
	return []kafkasync.Finding{textInBinaryColumnFinding(slices.Sorted(maps.Keys(votes)), one.Target.Mapper != nil)}
}

// textInBinaryColumnFinding returns the finding for fields that hold text in a binary column.
// For a search index it is a warning, because searches will miss the text. For other targets it is
// merely a hint, because the application that reads the documents can decode the text.
func textInBinaryColumnFinding(fields []string, isSearchIndex bool) kafkasync.Finding {
	f := finding.OK(finding.BinaryValues,
		"these fields come from binary columns, but contain text: "+joinFirstFewNames(fields))
	f.Why = "documents hold binary values encoded, usually as hex digits, so a search for a word does not find the text"
	f.Fix = "decode the columns in the store's query: CONVERT(column USING utf8mb4) on MySQL and MariaDB, " +
		"convert_from(column, 'UTF8') on Postgres; for a key column, add the decoded text as another column"
	if isSearchIndex {
		f.Severity = kafkasync.SeverityWarning
	}
	return f
}

// checkSpatialColumns reports geometry columns, which documents hold as encoded bytes. As with text
// in a binary column, that is a warning only for a search index.
func checkSpatialColumns(ctx context.Context, one *worker.Store, flavour string) []kafkasync.Finding {
	columns, _ := one.Columns(ctx) // ValidateQuery reports the error
	var names []string
	for _, c := range columns {
		if c.Spatial {
			names = append(names, c.Name)
		}
	}
	if len(names) == 0 {
		return nil
	}

	f := finding.OK(finding.GeometryColumns,
		"these fields come from geometry or geography columns: "+joinFirstFewNames(names))
	f.Why = "documents hold their binary form, usually as hex digits, so a geo query does not find them"
	f.Fix = "in the store's query, select " + query.AsGeoJSON("column", flavour) + " instead of the column"
	if one.Target.Mapper != nil {
		f.Severity = kafkasync.SeverityWarning
		f.Fix += ", and map the field as geo_shape in the settings file"
	}
	return []kafkasync.Finding{f}
}

// binaryInJSON matches a binary value in JSON that Postgres or MySQL has built.
var binaryInJSON = regexp.MustCompile(`"\\\\x([0-9a-f]+)"|"base64:type\d+:((?:[A-Za-z0-9+/=]|\\n)+)"`)

// extractBinaryValues returns the value of a binary field, or the binary values inside a JSON
// field.
func extractBinaryValues(f *source.Field) (values [][]byte) {
	if f.As != source.JSON {
		if f.Value.Kind == source.Binary {
			values = append(values, f.Value.Bytes)
		}
		return values
	}

	const maxValues = 100
	for _, m := range binaryInJSON.FindAllSubmatch(f.Value.Bytes, maxValues) {
		value, _ := hex.DecodeString(string(m[1]))
		if m[1] == nil {
			value, _ = base64.StdEncoding.DecodeString(strings.ReplaceAll(string(m[2]), `\n`, ""))
		}
		values = append(values, value)
	}
	return values
}

// textLikenessScore returns 1 for readable text, -1 for other bytes, and 0 for an empty value.
func textLikenessScore(value []byte) int {
	value = bytes.TrimRight(value, "\x00") // the padding of BINARY(n)
	switch {
	case len(value) == 0:
		return 0
	case utf8.Valid(value) && !bytes.ContainsFunc(value, func(r rune) bool { return unicode.IsControl(r) && !unicode.IsSpace(r) }):
		return 1
	}
	return -1
}
