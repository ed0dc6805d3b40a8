package consumer

import (
	"reflect"
	"strings"

	"golang.org/x/text/collate"
)

// collationKey returns id with each string replaced by its collation key, which is equal for ids
// that a database may treat as equal. Many collations ignore case, accents and trailing spaces.
func collationKey[K comparable](order *collate.Collator, id K) K {
	for _, text := range stringFields(&id) {
		text.SetString(string(order.KeyFromString(&collate.Buffer{}, strings.TrimRight(text.String(), " "))))
	}
	return id
}

// stringFields returns the string fields of an id, or the id itself if it is a string.
func stringFields[K comparable](id *K) (texts []reflect.Value) {
	value := reflect.ValueOf(id).Elem()
	if value.Kind() == reflect.String {
		return []reflect.Value{value}
	}
	if value.Kind() != reflect.Struct {
		return nil
	}
	for _, f := range value.Fields() {
		if f.Kind() == reflect.String && f.CanSet() {
			texts = append(texts, f)
		}
	}
	return texts
}
