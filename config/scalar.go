package config

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/goccy/go-yaml/ast"
	"github.com/goccy/go-yaml/token"

	"github.com/kafkasync/kafkasync/internal/lib/renewed"
)

// typographic matches text between typographic quotes, as word processors write them.
var typographic = regexp.MustCompile(`(?s)^[“”„‘’‚].*[“”‘’]$`)

// scalarValue is a scalar value in the config file, with its position.
type scalarValue struct {
	value string // with its references expanded
	// secret is the value in the form that renewed.Secret takes. It does not hold the content of a
	// single ${file:PATH}, so a rotation is no change of the config.
	secret string
	// quoted is the value as written, in quotes, for error messages. It is not expanded, because a
	// ${NAME} reference may expand to a secret.
	quoted string
	plain  bool // the value is literal, without a reference or an alias
	at     *token.Token
}

// addressForErrorMessage returns the address as written in the config file, or a mask if the
// address may contain credentials.
func (v scalarValue) addressForErrorMessage() string {
	if mayHoldCredentials(v.quoted) {
		return `"***"`
	}
	return v.quoted
}

// readString reads a key's value as text. It returns false if the key is missing or invalid.
func (m *yamlMapping) readString(key string) (scalarValue, bool) {
	f, ok := m.get(key)
	if !ok {
		return scalarValue{}, false
	}

	class := m.r.redacted.classes.of(key)
	return m.r.readScalar(f, class == classSecret || class == classURL)
}

// readText returns a key's value, or "" if the key is missing or invalid.
func (m *yamlMapping) readText(key string) string {
	t, _ := m.readString(key)
	return t.value
}

// readScalar reads a non-empty scalar. Numbers and booleans are returned as written. If secret is
// set, no error message contains any part of the value.
func (r *reader) readScalar(f field, secret bool) (scalarValue, bool) {
	node, aliased := r.resolveAliases(f.node)
	raw, ok := r.textOfNode(f, node)
	if !ok {
		return scalarValue{}, false
	}

	// Typographic quotes are allowed in data_dir and publication. The first release accepted any
	// value for them, so an existing directory or publication may have such quotes in its name.
	anyName := f.path == "data_dir" || strings.HasSuffix(f.path, ".publication")
	if !secret && typographic.MatchString(raw) && !anyName {
		r.reportAtValue(f, f.path+" starts with a typographic quote, which YAML treats as part of the value", "type plain quotes, \" or '")
		return scalarValue{}, false
	}

	value, ok := r.expandReferences(f, raw, secret)
	if !ok {
		return scalarValue{}, false
	}
	if value == "" {
		fix := "write a string, or remove the key"
		if raw != "" {
			fix = "put a value in the referenced variable or file, or remove the key"
		}
		r.reportAtValue(f, f.path+" is empty", fix)
		return scalarValue{}, false
	}

	if f.spec.kind == kindHeader && strings.ContainsFunc(value, isInvalidInHeader) {
		r.reportAtValue(f, f.path+" contains a line break or another control character, so it cannot be sent in an HTTP header",
			"remove that character from the value, or from the variable or file that it refers to")
		return scalarValue{}, false
	}
	r.inputs.addFilesInValue(f, value)

	t := scalarValue{
		value:  value,
		secret: value,
		quoted: strconv.Quote(raw),
		plain:  value == raw && !aliased,
		at:     f.tokenToReportErrorAt(),
	}
	if path, ok := strings.CutPrefix(raw, "${file:"); ok && strings.IndexByte(path, '}') == len(path)-1 {
		t.secret = renewed.SecretFile(path[:len(path)-1])
	}

	if aliased { // the anchor may be at a key whose value is a secret
		t.quoted = `"*..."`
		if alias, ok := f.node.(*ast.AliasNode); ok && anchorName.MatchString(alias.Value.GetToken().Value) {
			t.quoted = strconv.Quote("*" + alias.Value.GetToken().Value)
		}
	}
	return t, true
}

func isInvalidInHeader(c rune) bool { return c < ' ' && c != '\t' || c == 0x7f }

// textOfNode returns the text of a field's value as it is written. node is that value with its
// aliases resolved, or nil if that has failed.
func (r *reader) textOfNode(f field, node ast.Node) (string, bool) {
	notSingle := fmt.Sprintf("%s must be a single value, but is %s", f.path, describeNodeType(node))

	switch n := node.(type) {
	case *ast.StringNode:
		return n.Value, true
	case *ast.LiteralNode:
		return n.Value.Value, true
	case *ast.IntegerNode, *ast.FloatNode, *ast.BoolNode, *ast.InfinityNode, *ast.NanNode:
		return node.GetToken().Value, true

	case nil: // already reported
	case *ast.NullNode:
		r.reportAtValue(f, f.path+" has no value", "write a value, or remove the key; put a value that starts with # in quotes")
	case ast.MapNode:
		r.reportAtValue(f, notSingle, "write a single value, or remove the key; put a value that contains a colon or starts with { in quotes")
	default:
		r.reportAtValue(f, notSingle, "write a single value, or remove the key; put a value that starts with [ in quotes")
	}
	return "", false
}

// readNumber reads an integer, and checks it against the key's range. It returns 0 if the key is
// missing, or its value is no such number.
func (m *yamlMapping) readNumber(key string) int {
	t, ok := m.readString(key)
	if !ok {
		return 0
	}

	spec := m.spec.child(key)
	n, err := strconv.ParseInt(t.value, 10, 32)
	if err != nil || n == 0 || int(n) < min(spec.least, 1) {
		want := "write a whole number of at least 1"
		if spec.least < 0 {
			want += ", or -1 for the broker's default"
		}
		m.reportInvalidValue(key, t, want)
		return 0
	}

	if spec.most > 0 && (int(n) < spec.least || int(n) > spec.most) {
		m.reportInvalidValue(key, t, fmt.Sprintf("write a whole number from %d to %d", spec.least, spec.most))
	}
	return int(n)
}

// readBool reads true or false.
func (m *yamlMapping) readBool(key string) (value, ok bool) {
	t, ok := m.readString(key)
	if !ok {
		return false, false
	}

	switch strings.ToLower(t.value) {
	case "true", "yes", "on": // booleans in YAML 1.1, which most tools still use
		return true, true
	case "false", "no", "off":
		return false, true
	}
	m.reportInvalidValue(key, t, "write true or false")
	return false, false
}

// readEnum reads a value that must be one of the key's words. It returns "" if the key is missing
// or invalid.
func (m *yamlMapping) readEnum(key string) string {
	words := m.spec.child(key).words
	t, ok := m.readString(key)
	word := strings.ToLower(t.value)
	if !ok || slices.Contains(words, word) {
		return word
	}

	last := len(words) - 1
	m.reportInvalidValue(key, t, fmt.Sprintf("write %s or %s", strings.Join(words[:last], ", "), words[last]))
	return ""
}

// readDuration reads a duration, which must be a whole number of milliseconds in the range
// [shortest, longest]. It returns false if the key is missing or invalid. If shortest is at least a
// second, 0 is accepted too, and turns the setting off.
func (m *yamlMapping) readDuration(key string, shortest, longest time.Duration, fix string) (time.Duration, bool) {
	t, ok := m.readString(key)
	if !ok {
		return 0, false
	}

	d, ok := parseDuration(t.value)
	off := d == 0 && shortest >= time.Second
	if !ok || !off && (d < shortest || d > longest) || d%time.Millisecond != 0 {
		m.reportInvalidValue(key, t, fix)
		return 0, false
	}
	return d, true
}

func (m *yamlMapping) reportInvalidValue(key string, t scalarValue, fix string) {
	m.r.reportProblem(t.at, fmt.Sprintf("%s cannot be %s", joinKeyPath(m.path, key), t.quoted), fix)
}

// parseDuration is like time.ParseDuration, but also accepts a leading number of days, as in 1d12h,
// and rejects a + or - sign.
func parseDuration(s string) (time.Duration, bool) {
	if strings.HasPrefix(s, "-") || strings.HasPrefix(s, "+") {
		return 0, false
	}

	var days time.Duration
	if count, rest, ok := strings.Cut(s, "d"); ok {
		n, err := strconv.ParseUint(count, 10, 16)
		if err != nil || strings.HasPrefix(rest, "-") || strings.HasPrefix(rest, "+") {
			return 0, false
		}

		days = time.Duration(n) * 24 * time.Hour
		if rest == "" {
			return days, true
		}
		s = rest
	}

	d, err := time.ParseDuration(s)
	return days + d, err == nil
}
