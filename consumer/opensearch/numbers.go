package opensearch

import (
	"cmp"
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"strings"
)

type object = map[string]any

// withNumberTemplates returns the body that creates an index: Config.Settings, with dynamic
// templates unless it has its own.
//
// Go writes the float 10 without a fraction. The engine would take the field for an integer, and
// then index 9.5 as 9. So a row's floats become doubles, and a guessed integer rejects fractions.
func withNumberTemplates(settings string, row reflect.Type) ([]byte, error) {
	var body, mappings map[string]json.RawMessage
	if err := json.Unmarshal([]byte(cmp.Or(settings, "{}")), &body); err != nil || body == nil {
		return nil, fmt.Errorf("Config.Settings must be a JSON object: %s", settings)
	}
	if given := body["mappings"]; given != nil {
		if err := json.Unmarshal(given, &mappings); err != nil {
			return nil, fmt.Errorf("reading the mappings of Config.Settings: %w", err)
		}
	}

	merged := object{"dynamic_templates": numberTemplates(row)}
	for key, value := range mappings {
		merged[key] = value
	}

	var err error
	if body["mappings"], err = json.Marshal(merged); err != nil {
		return nil, err
	}
	return json.Marshal(body)
}

func numberTemplates(row reflect.Type) (templates []object) {
	for _, path := range floatPaths(row, "", nil) {
		templates = append(templates, object{"kafkasync_float_" + path: object{"path_match": path, "mapping": object{"type": "double"}}})
	}

	exact := object{"match_mapping_type": "long", "mapping": object{"type": "long", "coerce": false}}
	return append(templates, object{"kafkasync_integers": exact})
}

// floatPaths returns the JSON paths of the floats in a type, with * for the keys of a map. parents
// holds the types that contain it.
func floatPaths(t reflect.Type, path string, parents []reflect.Type) (paths []string) {
	if slices.Contains(parents, t) || reflect.PointerTo(t).Implements(reflect.TypeFor[json.Marshaler]()) {
		return nil
	}
	parents = append(parents, t)

	switch t.Kind() { //nolint:exhaustive // the others hold no floats, or do not say so
	case reflect.Float32, reflect.Float64:
		return []string{strings.TrimPrefix(path, ".")}
	case reflect.Pointer, reflect.Slice, reflect.Array:
		return floatPaths(t.Elem(), path, parents)
	case reflect.Map:
		return floatPaths(t.Elem(), path+".*", parents)
	case reflect.Struct:
		for field := range t.Fields() {
			switch name, _, _ := strings.Cut(field.Tag.Get("json"), ","); {
			case name == "" && field.Anonymous:
				paths = append(paths, floatPaths(field.Type, path, parents)...)
			case name != "-" && field.IsExported():
				paths = append(paths, floatPaths(field.Type, path+"."+cmp.Or(name, field.Name), parents)...)
			}
		}
	}
	return paths
}
