package config

import (
	"reflect"
	"strings"
	"testing"

	"github.com/goccy/go-yaml"
)

func TestTokenize_KeepsTabsInValuesAndNoOthers(t *testing.T) {
	// Each underscore stands for some tabs and spaces.
	cases := []struct {
		file string
		want any
	}{
		{"a: SELECT x,_y || '_' FROM_t", "SELECT x,_y || '_' FROM_t"},
		{"a:_x_y_# a_remark", "x_y"},
		{"a: x_y\n  é_-_z_", "x_y é_-_z"},
		{`a:_"_x:_y,_#_\"_\u00e9_"_# remark`, `_x:_y,_#_"_é_`},
		{"a:_'_it''s_:_#_'_# remark", "_it's_:_#_"},
		{"a:_|_# remark\n  x_y:_# z_\n  \tx_y\n", "x_y:_# z_\n\tx_y\n"},
		{"a: >-\n  x_y\n  z_z\n", "x_y z_z"},
		{`a:_[_x_y_,_"é\t\u00e9"_,_'q',_${A}_,_z_]`, []any{"x_y", "é\té", "q", "${A}", "z"}},
		{"a:_{_b:_x_y,_c:_z_}", map[string]any{"b": "x_y", "c": "z"}},
		{"a:\n  -_x_y\n  -_z", []any{"x_y", "z"}},
		{"b:_&name_x_y\na:_*name_# remark", "x_y"},
		{"b: \"x\n  y\"_# remark\n# remark\na:_!!str_x_y", "x_y"},
	}

	for _, blank := range []string{"\t", "\t\t", " \t", "\t ", " \t \t "} {
		for _, tt := range cases {
			source := strings.ReplaceAll(tt.file, "_", blank)

			var got map[string]any
			file, err := parseYAML(tokenize(source))
			if err == nil {
				err = yaml.NodeToValue(file.Docs[0].Body, &got)
			}

			if want := withBlank(tt.want, blank); err != nil || !reflect.DeepEqual(got["a"], want) {
				t.Errorf("%q: got %q and %v, want %q", source, got["a"], err, want)
			}
		}
	}
}

// withBlank replaces the underscores in the texts of a value.
func withBlank(value any, blank string) any {
	switch v := value.(type) {
	case []any:
		var list []any
		for _, item := range v {
			list = append(list, withBlank(item, blank))
		}
		return list
	case map[string]any:
		mapping := map[string]any{}
		for key, item := range v {
			mapping[key] = withBlank(item, blank)
		}
		return mapping
	}
	return strings.ReplaceAll(value.(string), "_", blank)
}

func TestTokenize_RefusesDoubtfulTabByName(t *testing.T) {
	_, err := parseYAML(tokenize("a: \"x\\\ty\""))
	if err == nil || !strings.Contains(err.Error(), "a tab cannot be read") {
		t.Errorf("got %v, want an error that names the tab", err)
	}
}
