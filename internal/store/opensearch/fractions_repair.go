package opensearch

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/engine"
	"github.com/kafkasync/kafkasync/internal/lib/finding"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/target"
	"github.com/kafkasync/kafkasync/source"
)

const (
	// maxCachedFields bounds a fractionCache. An object that is not indexed can have any number of
	// names.
	maxCachedFields = 10_000
	// maxExactInteger is the limit up to which a double holds every integer.
	maxExactInteger = 1 << 53
)

// fractionCache remembers what does not change during the life of an index.
type fractionCache struct {
	mu       sync.Mutex
	byFields map[indexField]fieldFacts
}

type indexField struct{ generation, path string }

type fieldFacts struct {
	isInteger bool
	isProbed  bool
	isGuessed bool // MapAsDouble would decide the field's type
}

func (c *fractionCache) get(generation, path string) (_ fieldFacts, isKnown bool) {
	c.mu.Lock()
	defer c.mu.Unlock()

	facts, isKnown := c.byFields[indexField{generation, path}]
	return facts, isKnown
}

func (c *fractionCache) set(generation, path string, facts fieldFacts) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.byFields == nil || len(c.byFields) >= maxCachedFields {
		c.byFields = map[indexField]fieldFacts{}
	}
	c.byFields[indexField{generation, path}] = facts
}

// FindCutFields implements target.FractionKeeper. It reads the mapping only for a field's first
// fraction, and again while the field is unmapped, as after a rejection.
func (ix *Index) FindCutFields(ctx context.Context, generation string, docs []target.Document) (cut []string, err error) {
	var index *indexInfo
	for _, path := range pathsOfFractions(docs) {
		facts, isKnown := ix.fractions.get(generation, path)
		if !isKnown && index == nil {
			if index, err = ix.fetchIndexInfo(ctx, generation); err != nil {
				return nil, err
			}
		}

		if !isKnown {
			facts.isInteger = isInteger(index.field(path).Type)
			if !index.mayYetMap(path) {
				ix.fractions.set(generation, path, facts)
			}
		}
		if facts.isInteger {
			cut = append(cut, path)
		}
	}
	return cut, nil
}

// mayYetMap reports whether a field is unmapped, and a later document could make the engine map it.
func (i *indexInfo) mayYetMap(path string) bool {
	field := fieldInfo{Properties: i.Mappings.Properties, Dynamic: i.Mappings.Dynamic}
	dynamic := field.Dynamic

	for name := range strings.SplitSeq(path, ".") {
		field = field.Properties[name]
		if field.Dynamic != nil {
			dynamic = field.Dynamic
		}

		isObject := slices.Contains([]string{"", "object", "nested"}, field.Type)
		if !isObject || field.Enabled == false {
			return false
		}
	}
	return dynamic == nil || fmt.Sprint(dynamic) == "true"
}

// pathsOfFractions returns the fields in which the documents have fractions, sorted.
func pathsOfFractions(docs []target.Document) []string {
	var scanner fractionScanner
	escaped := map[string]bool{}
	for i := range docs {
		scanner.scan(docs[i].Body, func(path []byte) {
			if !escaped[string(path)] && len(path) <= record.MaxReasonBytes {
				escaped[string(path)] = true
			}
		})
	}

	var paths []string
	for text := range escaped {
		var path string
		if json.Unmarshal([]byte(`"`+text+`"`), &path) == nil {
			paths = append(paths, path)
		}
	}
	return slicesx.SortedSet(paths)
}

// JudgeCutFields implements target.FractionKeeper.
func (ix *Index) JudgeCutFields(
	ctx context.Context, generation string, fields []string,
) (repairable []string, warnings []kafkasync.Finding, _ error) {
	columns, err := ix.columns(ctx)
	if err != nil {
		return nil, nil, err
	}

	for _, path := range fields {
		obstacle, err := ix.obstacleToRepair(ctx, generation, path)
		isDecimalColumn := slices.ContainsFunc(columns, func(c source.ResultColumn) bool {
			return c.Name == path && (c.Type == source.TypeFloat || c.Type == source.TypeDecimal)
		})

		switch {
		case err != nil:
			return nil, nil, err
		case obstacle == "":
			repairable = append(repairable, path)
		case !isDecimalColumn: // CheckMapping warns about those
			warnings = append(warnings, finding.Warning(finding.TruncatedFractions,
				fmt.Sprintf("the index maps the field %q as an integer, but the field has got a fraction; %s", path, obstacle),
				"filters, sorting and aggregations ignore the fraction",
				fmt.Sprintf(`map %s as {"type": "double"} in the settings file, or round it in the query`, quoteJSON(path))))
		}
	}
	return repairable, warnings, nil
}

// obstacleToRepair returns why a field must not or cannot become a double, or "".
func (ix *Index) obstacleToRepair(ctx context.Context, generation, path string) (string, error) {
	facts, _ := ix.fractions.get(generation, path)
	if !facts.isProbed {
		if err := ix.deleteTrialsOf(ctx, generation); err != nil {
			return "", err
		}

		samples := map[string]numberSamples{path: {integer: true}}
		trial, err := ix.probeDynamicMapping(ctx, trialOf(generation), samples, []string{path})
		if err != nil { // not wrapped, because the store would take a loss of that index for its own
			return "", errors.New("trying the mapping in a temporary index: " + err.Error())
		}

		facts = fieldFacts{isInteger: true, isProbed: true, isGuessed: trial.field(path).Type == "double"}
		ix.fractions.set(generation, path, facts)
	}
	if !facts.isGuessed {
		return "a reindex would not change that", nil
	}

	if large, err := ix.hasLargeIntegers(ctx, generation, path); err != nil || !large {
		return "", err
	}
	return "it also has integers that a double would round", nil
}

func (ix *Index) hasLargeIntegers(ctx context.Context, generation, path string) (bool, error) {
	if err := ix.Refresh(ctx, generation); err != nil {
		return false, err
	}

	query := fmt.Sprintf(`{"query": {"bool": {"should": [{"range": {%[1]s: {"gt": %[2]d}}}, {"range": {%[1]s: {"lt": -%[2]d}}}]}}}`,
		quoteJSON(path), int64(maxExactInteger))

	var answer struct{ Count int64 }
	err := ix.client.Send(ctx, http.MethodPost, engine.Path(ix.indexName(generation), "/_count"), json.RawMessage(query), &answer)
	return answer.Count > 0, err
}

// MapAsDouble implements target.FractionKeeper. Like addColumnTypeTemplates, it adds dynamic
// templates after the user's, whose mappings therefore take precedence.
func (ix *Index) MapAsDouble(ctx context.Context, generation string, fields []string) error {
	fields = slicesx.WithoutFunc(fields, func(path string) bool { return strings.Contains(path, "*") }) // path_match cannot escape it
	if len(fields) == 0 {
		return nil
	}

	index, err := ix.fetchIndexInfo(ctx, generation)
	if err != nil {
		return err
	}

	templates := index.Mappings.Templates
	for _, path := range fields {
		for _, first := range []string{"long", "double"} {
			name := first + "_in_" + path
			template := map[string]any{"path_match": path, "match_mapping_type": first, "mapping": map[string]any{"type": "double"}}

			if !index.hasColumnTypeTemplate(name) {
				templates = append(templates, map[string]any{columnTemplatePrefix + name: template})
			}
		}
	}

	body := map[string]any{"dynamic_templates": templates}
	return ix.client.Send(ctx, http.MethodPut, engine.Path(index.name, "/_mapping"), body, nil)
}
