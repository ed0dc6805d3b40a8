package quote

import (
	"regexp"
	"strconv"
	"strings"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

var (
	// plainName matches what needs no quotes in YAML, even inside [ ] or { }.
	plainName = regexp.MustCompile(`^[\pL_][\pL\pN_.*-]*$`)
	// yamlWord matches words that YAML reads as a boolean or null.
	yamlWord = regexp.MustCompile(`(?i)^(true|false|null)$`)
)

// Name returns a name for a sentence of a fix, where a raw name could pose as a further line or
// command. It quotes as YAML does, and only an unusual name.
func Name(name string) string {
	switch {
	case plainName.MatchString(name) && !yamlWord.MatchString(name):
		return name
	case isPrintable(name):
		return enclose("'", name)
	}

	// Mask must not take a quote within the name for its end.
	escaped := strconv.Quote(name)
	return `"` + strings.ReplaceAll(escaped[1:len(escaped)-1], `"`, "x22") + `"`
}

// Names applies Name to each name, and joins the results with commas.
func Names(names []string) string { return strings.Join(slicesx.Map(names, Name), ", ") }

// ConfigValue returns text as a value in the config file, where ${ would begin a reference.
func ConfigValue(text string) string { return Name(strings.ReplaceAll(text, "${", "$${")) }

// ConfigList returns a list in the config file, on one line.
func ConfigList(values []string) string {
	return "[" + strings.Join(slicesx.Map(values, ConfigValue), ", ") + "]"
}
