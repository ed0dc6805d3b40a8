package record

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"unicode"
)

// DiffersOnlyInOrder reports whether the given fields of two documents are equal apart from the
// order of array elements, of object keys, and of the items in a delimited string.
func DiffersOnlyInOrder(a, b map[string]json.RawMessage, fields []string) bool {
	unordered := func(raw json.RawMessage) string {
		var value any
		decoder := json.NewDecoder(bytes.NewReader(raw))
		if decoder.UseNumber(); decoder.Decode(&value) != nil {
			return "" // the document lacks the field
		}
		return sortedText(value)
	}
	return len(fields) > 0 && !slices.ContainsFunc(fields, func(name string) bool { return unordered(a[name]) != unordered(b[name]) })
}

func sortedText(value any) string {
	var items []string
	switch v := value.(type) {
	case []any:
		for _, item := range v {
			items = append(items, sortedText(item))
		}
	case map[string]any:
		for key, item := range v {
			items = append(items, fmt.Sprintf("%q:%s", key, sortedText(item)))
		}
	case string:
		items = strings.FieldsFunc(v, func(r rune) bool { return unicode.IsSpace(r) || strings.ContainsRune(",;|", r) })
		items = append(items, fmt.Sprint(len(v)))
	default:
		return fmt.Sprint(v)
	}
	slices.Sort(items)

	var text strings.Builder
	fmt.Fprintf(&text, "%T", value)
	for _, item := range items {
		fmt.Fprintf(&text, " %d:%s", len(item), item)
	}
	return text.String()
}
