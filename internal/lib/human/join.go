package human

import (
	"slices"
	"strings"
)

// Join joins the parts of a text that are not empty.
func Join(separator string, parts ...string) string {
	return strings.Join(slices.DeleteFunc(slices.Clone(parts), func(part string) bool { return part == "" }), separator)
}
