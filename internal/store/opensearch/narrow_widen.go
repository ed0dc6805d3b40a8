package opensearch

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/engine"
	"github.com/kafkasync/kafkasync/internal/lib/finding"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/target"
	"github.com/kafkasync/kafkasync/source"
)

// maxExactInteger is the limit up to which a double holds every integer.
const maxExactInteger = 1 << 53

// JudgeNarrowFields implements target.Widener. A field that rejects documents gets no warning,
// because the status lists those documents.
func (ix *Index) JudgeNarrowFields(
	ctx context.Context, generation string, fields []string,
) (repairable []string, warnings []kafkasync.Finding, _ error) {
	columns, err := ix.columns(ctx)
	if err != nil {
		return nil, nil, err
	}
	index, err := ix.fetchIndexInfo(ctx, generation)
	if err != nil {
		return nil, nil, err
	}

	var doubles []string
	for _, path := range fields {
		mapped := index.field(path).Type
		column := columnNamed(columns, path)

		var isWider bool
		var obstacle string
		switch {
		case mapped == "date", column.Type == source.TypeText:
			isWider, err = ix.tryWidening(ctx, generation, path, `"2000-01-01"`, "text")
		case mapped == "": // one document has values of two types
			isWider, err = ix.tryWidening(ctx, generation, path, "1", "double")
		case isInteger(mapped):
			obstacle, err = ix.obstacleToDouble(ctx, generation, index, path)
			isWider = obstacle == ""
		}

		switch {
		case err != nil:
			return nil, nil, err
		case isWider:
			repairable = append(repairable, path)
		case obstacle != "" && !ix.pinsDecimalAsInteger(index, column): // CheckMapping warns of that
			warnings = append(warnings, cutFractionWarning(path, obstacle))
		}

		if isWider && isInteger(mapped) {
			doubles = append(doubles, path)
		}
	}

	siblings, err := ix.smallIntegersBeside(ctx, index, doubles)
	return slicesx.SortedSet(repairable, siblings), warnings, err
}

func cutFractionWarning(path, obstacle string) kafkasync.Finding {
	return finding.Warning(finding.TruncatedFractions,
		fmt.Sprintf("the index maps the field %q as an integer, but the field has got a fraction; %s", path, obstacle),
		"filters, sorting and aggregations ignore the fraction",
		fmt.Sprintf(`map %s as {"type": "double"} in the settings file, or round it in the query`, quoteJSON(path)))
}

// obstacleToDouble returns why an integer field must not or cannot become a double, or "".
func (ix *Index) obstacleToDouble(ctx context.Context, generation string, index *indexInfo, path string) (string, error) {
	if isWider, err := ix.tryWidening(ctx, generation, path, "1", "double"); err != nil || !isWider {
		return "a reindex would not change that", err
	}

	if err := ix.Refresh(ctx, generation); err != nil {
		return "", err
	}
	if small, err := ix.hasOnlySmallIntegers(ctx, index, path); err != nil || !small {
		return "it also has integers that a double would round", err
	}
	return "", nil
}

// smallIntegersBeside returns the integer fields inside the same columns as the given fields that a
// double would not round. Each would otherwise need a reindex for its own first fraction.
//
// A wildcard for the whole column would also round the ids of a field that is added later.
func (ix *Index) smallIntegersBeside(ctx context.Context, index *indexInfo, fields []string) (small []string, _ error) {
	var siblings []string
	for _, path := range fields {
		column, _, _ := strings.Cut(path, ".")
		siblings = slicesx.SortedSet(siblings, index.field(column).integersInside(column))
	}

	for _, path := range siblings[:min(len(siblings), record.MaxNarrowFields)] {
		isSmall, err := ix.hasOnlySmallIntegers(ctx, index, path)
		if err != nil {
			return nil, err
		}
		if isSmall && len(path) <= record.MaxReasonBytes {
			small = append(small, path)
		}
	}
	return small, nil
}

// integersInside returns the paths of the integer fields in an object that has this path.
func (f fieldInfo) integersInside(path string) (found []string) {
	for _, name := range slices.Sorted(maps.Keys(f.Properties)) {
		inner := f.Properties[name]
		if isInteger(inner.Type) {
			found = append(found, path+"."+name)
		}
		found = append(found, inner.integersInside(path+"."+name)...)
	}
	return found
}

// hasOnlySmallIntegers sees the index as of its last refresh. It is false for a field that the
// user has made unsearchable.
func (ix *Index) hasOnlySmallIntegers(ctx context.Context, index *indexInfo, path string) (bool, error) {
	query := fmt.Sprintf(`{"bool": {"should": [{"range": {%[1]s: {"gt": %[2]d}}}, {"range": {%[1]s: {"lt": -%[2]d}}}]}}`,
		quoteJSON(path), int64(maxExactInteger))

	for parent := path; strings.Contains(parent, "."); {
		parent, _, _ = strings.CutLast(parent, ".")
		if index.field(parent).Type == "nested" {
			query = fmt.Sprintf(`{"nested": {"path": %s, "query": %s}}`, quoteJSON(parent), query)
		}
	}

	var large engine.SearchResult
	err := ix.client.Search(ctx, index.name, "/_count?filter_path=count,_shards", []byte(`{"query": `+query+`}`), &large)
	if engine.StatusOf(err) == http.StatusBadRequest {
		return false, nil
	}
	return large.Count == 0, err
}

// tryWidening reports whether a field would get the wider type after Widen, if first were its first
// value. That takes a temporary index, because only the engine knows the effect of its index
// templates.
func (ix *Index) tryWidening(ctx context.Context, generation, path, first, wider string) (bool, error) {
	key := widening{indexField{generation, path}, wider}
	if isWider, isKnown := ix.widenings.get(key); isKnown {
		return isWider, nil
	}
	if err := ix.deleteTrialsOf(ctx, generation); err != nil {
		return false, err
	}

	var index *indexInfo
	err := ix.inTrialIndex(ctx, trialOf(generation), func(trial string) (err error) {
		if err := ix.Widen(ctx, trial, []string{path}); err != nil {
			return err
		}

		doc := target.Document{ID: "1", Version: 1, Body: fmt.Appendf(nil, `{%s:%s}`, quoteJSON(path), first)}
		if _, err := ix.Write(ctx, trial, []target.Document{doc}); err != nil {
			return err
		}

		index, err = ix.fetchIndexInfo(ctx, trial)
		return err
	})
	if err != nil { // not wrapped, because the store would take a loss of that index for its own
		return false, errors.New("trying the mapping in a temporary index: " + err.Error())
	}

	isWider := index.field(path).Type == wider
	ix.widenings.set(key, isWider)
	return isWider, nil
}

// widening is a question for tryWidening.
type widening struct {
	indexField

	wider string
}

// Widen implements target.Widener. Like addColumnTypeTemplates, it adds dynamic templates after the
// user's, whose mappings therefore take precedence.
func (ix *Index) Widen(ctx context.Context, generation string, fields []string) error {
	columns, err := ix.columns(ctx)
	if err != nil {
		return err
	}
	index, err := ix.fetchIndexInfo(ctx, generation)
	if err != nil {
		return err
	}

	widerThan := map[string]source.BaseType{"long": source.TypeFloat, "double": source.TypeFloat, "date": source.TypeText}
	templates := index.Mappings.Templates
	for _, path := range fields {
		// path_match cannot escape a star. A date column stays one, even if the engine cannot hold
		// some of its values.
		if strings.Contains(path, "*") || columnNamed(columns, path).Type.HasDate() {
			continue
		}

		for _, guess := range slices.Sorted(maps.Keys(widerThan)) {
			name := guess + "_in_" + path
			mapping, _ := decodeObject([]byte(fieldMapping(widerThan[guess])))
			template := map[string]any{"path_match": path, "match_mapping_type": guess, "mapping": mapping}

			if !index.hasColumnTypeTemplate(name) {
				templates = append(templates, map[string]any{columnTemplatePrefix + name: template})
			}
		}
	}
	if len(templates) == len(index.Mappings.Templates) {
		return nil
	}

	body := map[string]any{"dynamic_templates": templates}
	return ix.client.Send(ctx, http.MethodPut, engine.Path(index.name, "/_mapping"), body, nil)
}
