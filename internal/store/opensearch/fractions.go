package opensearch

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/finding"
	"github.com/kafkasync/kafkasync/internal/store/target"
	"github.com/kafkasync/kafkasync/source"
)

// maxFractionFields caps the number of fields in probeDynamicMapping's test document, to stay well
// below the search engine's limit of 1,000 fields.
const maxFractionFields = 100

// numberSamples summarizes the numbers that sample documents have in one field.
type numberSamples struct {
	fraction json.Number // an example; "" if there is none
	integer  bool        // some value has no decimal point, so the engine may guess long
}

// CheckTruncatedDecimals warns about fields inside JSON columns whose decimals the engine would
// ignore: the sample documents have a value such as 9.90 in the field, but the index maps the field
// as an integer. If the store has no index yet, a temporary index shows which type the engine would
// guess.
func (ix *Index) CheckTruncatedDecimals(ctx context.Context, documents [][]byte) ([]kafkasync.Finding, error) {
	columns, err := ix.columns(ctx)
	if err != nil {
		return nil, err
	}
	fields := fieldsWithDecimals(documents, columns)
	if len(fields) == 0 {
		return nil, nil
	}

	indexes, err := ix.indexesBehindAlias(ctx)
	if err != nil {
		return nil, err
	}
	if at := slices.IndexFunc(indexes, (*indexInfo).isCreatedByKafkasync); at >= 0 {
		return truncatedDecimalWarnings(indexes[at], "the index maps", fields), nil
	}

	trial, err := ix.probeDynamicMapping(ctx, commandTrial, fields, nil)
	if err != nil {
		return nil, err
	}
	return truncatedDecimalWarnings(trial, "the new index may map", fields), nil
}

// field returns the mapping of the field with a path; zero if there is none.
func (i *indexInfo) field(path string) fieldInfo {
	field := fieldInfo{Properties: i.Mappings.Properties}
	for name := range strings.SplitSeq(path, ".") {
		field = field.Properties[name]
	}
	return field
}

func truncatedDecimalWarnings(index *indexInfo, subject string, fields map[string]numberSamples) (found []kafkasync.Finding) {
	for _, path := range slices.Sorted(maps.Keys(fields)) {
		if field := index.field(path); isInteger(field.Type) {
			found = append(found, finding.Warning(finding.TruncatedFractions,
				fmt.Sprintf("%s the field %q as %s, but the field contains fractions, such as %.30s",
					subject, path, field.Type, fields[path].fraction),
				"filters, sorting and aggregations ignore the fraction; inside JSON, the first value decides the type of an unmapped field",
				fmt.Sprintf(`add %s: {"type": "double"} to mappings.properties in the settings file; `+
					"if the node is running, run 'kafkasync reload'", quoteJSON(path))))
		}
	}
	return found
}

// fieldsWithDecimals returns, by path, the fields that have a non-integer number in some document.
// It looks only at columns of unknown type, such as JSON, because CheckMapping checks the float and
// decimal columns.
func fieldsWithDecimals(documents [][]byte, columns []source.ResultColumn) map[string]numberSamples {
	all := map[string]numberSamples{}
	for _, body := range documents {
		document, _ := decodeObject(body) // nil where the query returns none
		for _, c := range columns {
			if c.Type != source.TypeUnknown {
				delete(document, c.Name)
			}
		}
		for name, value := range document {
			collectNumberSamples(all, name, value)
		}
	}

	fields := map[string]numberSamples{}
	for _, path := range slices.Sorted(maps.Keys(all)) {
		if all[path].fraction != "" && len(fields) < maxFractionFields {
			fields[path] = all[path]
		}
	}
	return fields
}

func collectNumberSamples(all map[string]numberSamples, path string, value any) {
	switch v := value.(type) {
	case map[string]any:
		for name, inner := range v {
			collectNumberSamples(all, path+"."+name, inner)
		}
	case []any:
		for _, element := range v {
			collectNumberSamples(all, path, element)
		}
	case json.Number:
		n := all[path]
		if f, err := v.Float64(); err == nil && f != math.Trunc(f) {
			n.fraction = v
		}
		n.integer = n.integer || !strings.ContainsAny(string(v), ".eE")
		all[path] = n
	}
}

// probeDynamicMapping finds out which types the engine would guess for the fields. It writes one
// document to a temporary index, and returns that index's mapping. To get the worst case, it gives
// a field an integer value if any sample document has an integer there. A real index is needed,
// because only the engine knows the effect of its index templates. doubles is for MapAsDouble.
func (ix *Index) probeDynamicMapping(
	ctx context.Context, prefix string, fields map[string]numberSamples, doubles []string,
) (index *indexInfo, err error) {
	document := map[string]any{}
	for path, n := range fields {
		object := document
		names := strings.Split(path, ".")
		for _, name := range names[:len(names)-1] {
			object = ensureChildObject(object, name)
		}

		leaf := names[len(names)-1]
		object[leaf] = n.fraction
		if n.integer {
			object[leaf] = 1
		}
	}

	body, err := json.Marshal(document)
	if err != nil {
		return nil, fmt.Errorf("encoding a sample document: %w", err)
	}

	err = ix.inTrialIndex(ctx, prefix, func(generation string) error {
		if err := ix.MapAsDouble(ctx, generation, doubles); err != nil {
			return err
		}
		if _, err := ix.Write(ctx, generation, []target.Document{{ID: "1", Version: 1, Body: body}}); err != nil {
			return err
		}

		index, err = ix.fetchIndexInfo(ctx, generation)
		return err
	})
	return index, err
}
