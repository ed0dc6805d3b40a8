package opensearch

import (
	"context"
	"encoding/json"
	"math"
	"net/http"
	"slices"
	"testing"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/target"
)

func fractionsIn(path string, value any) (found []string) {
	switch v := value.(type) {
	case map[string]any:
		for name, inner := range v {
			found = append(found, fractionsIn(path+"."+name, inner)...)
		}
	case []any:
		for _, element := range v {
			found = append(found, fractionsIn(path, element)...)
		}
	case json.Number:
		if f, err := v.Float64(); err == nil && f != math.Trunc(f) {
			found = append(found, path)
		}
	}
	return found
}

func FuzzPathsOfFractions_MatchDecodedDocument(f *testing.F) {
	f.Add(`{"a":1,"b":2.0,"c":-2.5,"d":1e-2,"e":1E3,"f":"1.5","g":true}`)
	f.Add(`{"a":[{"b":1},0.5,{"c":[[1.5]],"d":{}}],"x\"y:{":"}\\","\u00e9<":0.1,"":{"":0.5}}`)
	f.Add(`}{"a":"`)

	f.Fuzz(func(t *testing.T, text string) {
		pathsOfFractions([]target.Document{{Body: []byte(text)}})

		document, err := decodeObject([]byte(text))
		if err != nil {
			return
		}
		var want []string
		for name, value := range document {
			want = append(want, fractionsIn(name, value)...)
		}
		want = slicesx.SortedSet(want)

		body, _ := json.Marshal(document) // without duplicate names
		if got := pathsOfFractions([]target.Document{{Body: body}}); len(body) <= record.MaxReasonBytes && !slices.Equal(got, want) {
			t.Errorf("got %q in %s, want %q", got, body, want)
		}
	})
}

func TestFindNarrowFields_ReadsMappingOnlyForUnknownFields(t *testing.T) {
	reads := 0
	x := newScriptedIndex(t, anyURL, func(context.Context, string) (int, string) {
		reads++
		return http.StatusOK, `{"p-1": {"mappings": {"properties": {
			"price": {"type": "double"}, "specs": {"properties": {"kg": {"type": "long"}}},
			"raw": {"type": "object", "enabled": false}, "fixed": {"type": "object", "dynamic": "false"}}}}}`
	})

	for _, c := range []struct {
		body  string
		cut   []string
		reads int
	}{
		{`{"specs":{"kg":2.0}}`, nil, 0},
		{`{"price":0.5,"specs":{"kg":2.5},"raw":{"a":0.5},"fixed":{"a":0.5}}`, []string{"specs.kg"}, 1},
		{`{"price":0.5,"specs":{"kg":2.5},"raw":{"a":0.5},"fixed":{"a":0.5}}`, []string{"specs.kg"}, 1},
		{`{"specs":{"cm":2.5}}`, nil, 2},
		{`{"specs":{"cm":2.5}}`, nil, 3},
	} {
		cut, err := x.FindNarrowFields(t.Context(), "1", []target.Document{{Body: []byte(c.body)}, {}}, nil)
		if err != nil || !slices.Equal(cut, c.cut) || reads != c.reads {
			t.Errorf("%s: got %q, %v and %d reads, want %q and %d", c.body, cut, err, reads, c.cut, c.reads)
		}
	}
}
