package opensearch

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/kafkasync/kafkasync/internal/lib/engine"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/target"
	"github.com/kafkasync/kafkasync/source"
)

// maxCachedFields bounds a fieldCache. An object that is not indexed can have any number of names.
const maxCachedFields = 10_000

// fieldCache remembers answers that do not change during the life of an index.
type fieldCache[K comparable] struct {
	mu      sync.Mutex
	answers map[K]bool
}

type indexField struct{ generation, path string }

func (c *fieldCache[K]) get(key K) (answer, isKnown bool) {
	c.mu.Lock()
	defer c.mu.Unlock()

	answer, isKnown = c.answers[key]
	return answer, isKnown
}

func (c *fieldCache[K]) set(key K, answer bool) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.answers == nil || len(c.answers) >= maxCachedFields {
		c.answers = map[K]bool{}
	}
	c.answers[key] = answer
}

// FindNarrowFields implements target.Widener. The engine cuts off a fraction silently, but rejects
// text.
func (ix *Index) FindNarrowFields(
	ctx context.Context, generation string, docs []target.Document, rejected map[string]error,
) ([]string, error) {
	cutting, err := ix.findCuttingFields(ctx, generation, docs)
	if err != nil {
		return nil, err
	}

	rejecting, err := ix.findRejectingFields(ctx, generation, docs, rejected)
	return slicesx.SortedSet(cutting, rejecting), err
}

// findCuttingFields returns the integer fields for which the documents have a fraction. It reads
// the mapping only for a field's first fraction, and again while the field is unmapped, as after a
// rejection.
func (ix *Index) findCuttingFields(ctx context.Context, generation string, docs []target.Document) (found []string, err error) {
	var index *indexInfo
	for _, path := range pathsOfFractions(docs) {
		key := indexField{generation, path}
		isCutting, isKnown := ix.integers.get(key)
		if !isKnown && index == nil {
			if index, err = ix.fetchIndexInfo(ctx, generation); err != nil {
				return nil, err
			}
		}

		if !isKnown {
			isCutting = isInteger(index.field(path).Type)
			if !index.mayYetMap(path) {
				ix.integers.set(key, isCutting)
			}
		}
		if isCutting {
			found = append(found, path)
		}
	}
	return found, nil
}

// rejectionError is the engine's reason for refusing a document.
type rejectionError struct{ cause engine.Cause }

func (r *rejectionError) Error() string { return r.cause.Text() }

// findRejectingFields returns the fields for which a wider type would have accepted a document. A
// number in JSON does not become text, because one bad value would break all of its range searches.
func (ix *Index) findRejectingFields(
	ctx context.Context, generation string, docs []target.Document, rejected map[string]error,
) (found []string, err error) {
	var index *indexInfo
	var columns []source.ResultColumn

	for i := range docs {
		why, ok := errors.AsType[*rejectionError](rejected[docs[i].ID])
		if !ok {
			continue
		}

		path, types := why.cause.Misfit()
		if path == "" {
			continue
		}

		if index == nil {
			if index, err = ix.fetchIndexInfo(ctx, generation); err != nil {
				return nil, err
			}
			columns, _ = ix.columns(ctx) // the rejected documents are retried
		}

		isGuess := slices.Contains([]string{"date", "date text", "float long"}, strings.Join(types, " "))
		if isGuess || columnNamed(columns, path).Type == source.TypeText {
			found = append(found, path)
		}

		// The engine names only the first field, and one reindex should repair all.
		document, _ := decodeObject(docs[i].Body)
		for name, value := range document {
			found = append(found, index.datesWithWords(name, value)...)
		}
	}
	return slices.DeleteFunc(found, func(path string) bool { return len(path) > record.MaxReasonBytes }), nil
}

// datesWithWords returns the date fields for which a value has a string that no date begins with.
func (i *indexInfo) datesWithWords(path string, value any) (found []string) {
	switch v := value.(type) {
	case map[string]any:
		for name, inner := range v {
			found = append(found, i.datesWithWords(path+"."+name, inner)...)
		}
	case []any:
		for _, element := range v {
			found = append(found, i.datesWithWords(path, element)...)
		}
	case string:
		if strings.IndexAny(v, "0123456789+-") != 0 && i.field(path).Type == "date" {
			found = append(found, path)
		}
	}
	return found
}

// field returns the mapping of the field with a path; zero if there is none.
func (i *indexInfo) field(path string) fieldInfo {
	field := fieldInfo{Properties: i.Mappings.Properties}
	for name := range strings.SplitSeq(path, ".") {
		field = field.Properties[name]
	}
	return field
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
