package config

import (
	"cmp"
	"fmt"
	"regexp"
	"strconv"
	"strings"

	"github.com/goccy/go-yaml/ast"
	"github.com/goccy/go-yaml/token"

	"github.com/kafkasync/kafkasync/internal/lib/typo"
)

// missingSpace matches "key:value", where the space after the colon is missing.
var missingSpace = regexp.MustCompile(`^[a-z_]+:[^\s/]`)

// reader reads the values of the YAML tree and collects their problems.
type reader struct {
	file string
	env  func(string) (string, bool)
	// isKeyNeeded reports whether the running command needs a key, such as pipelines.name. If it is
	// nil, all keys are needed.
	isKeyNeeded func(key string) bool

	redacted    *redactedFile
	anchors     map[string]ast.Node
	hasRegistry bool // the file has the key registry

	inputs   Inputs
	problems Problems
	resolved int  // how many values were read, with aliases expanded
	omitted  bool // an unused value was omitted because it could not be expanded
}

// field is a value in the YAML tree, with its dotted path and its key.
type field struct {
	path string       // "kafka.brokers", for problems
	key  *token.Token // nil for an entry of a list and for the root
	node ast.Node
	spec keySpec // of the key, or of the list that has the entry; zero if the user chose the key
}

// tokenToReportErrorAt returns the token at which a problem with the value is reported: the key, if
// there is no value.
func (f field) tokenToReportErrorAt() *token.Token {
	if _, empty := f.node.(*ast.NullNode); (empty || f.node == nil) && f.key != nil {
		return f.key
	}
	return firstToken(f.node)
}

// yamlMapping is a YAML mapping whose allowed keys are all known in advance.
type yamlMapping struct {
	r           *reader
	path        string
	spec        keySpec
	at          *token.Token
	fields      map[string]field
	notAMapping bool // already reported as not a mapping; suppresses missing-key errors
}

// readMapping reads a mapping and reports keys that are not declared. An empty value is an empty
// mapping.
func (r *reader) readMapping(f field) *yamlMapping {
	o := &yamlMapping{r: r, path: f.path, spec: f.spec, at: cmp.Or(f.key, f.tokenToReportErrorAt()), fields: map[string]field{}}

	pairs, ok := r.readMappingEntries(f)
	o.notAMapping = !ok
	for _, pair := range pairs {
		if pair.spec.name == "" {
			r.reportUnknownKey(f.path, pair.key, f.spec.childNames())
			continue
		}
		o.fields[pair.spec.name] = pair
	}
	return o
}

// readMappingEntries returns the entries of a mapping, each key once. If the value is not a
// mapping, it reports an error that lists the known keys.
func (r *reader) readMappingEntries(f field) ([]field, bool) {
	node, _ := r.resolveAliases(f.node)
	if node == nil {
		return nil, false
	}
	if _, ok := node.(*ast.NullNode); ok {
		return nil, true
	}

	mapping, ok := node.(ast.MapNode)
	if !ok {
		r.reportNotAMapping(f, node)
		return nil, false
	}

	var pairs []field
	seen := map[string]bool{}
	for entries := mapping.MapRange(); entries.Next(); {
		key := entries.Key().GetToken()
		switch {
		case !isScalarNode(entries.Key()):
			r.reportProblem(key, "this key of "+describeKeyPath(f.path)+" is not plain text",
				"write plain text before the colon; YAML merge keys (<<) and complex keys (?) are not supported")
		case seen[key.Value]:
			r.reportProblem(key, fmt.Sprintf("the key %q appears twice in %s", key.Value, describeKeyPath(f.path)), "remove the duplicate")
		default:
			seen[key.Value] = true
			pairs = append(pairs, field{joinKeyPath(f.path, key.Value), key, entries.Value(), f.spec.child(key.Value)})
		}
	}
	return pairs, true
}

// reportNotAMapping reports a field whose value, node, should be a mapping with the known keys.
func (r *reader) reportNotAMapping(f field, node ast.Node) {
	fix := "write nested keys, each as \"key: value\""
	if known := f.spec.childNames(); len(known) > 0 {
		fix += "; the valid keys here are " + strings.Join(known, ", ")
	}

	if text, ok := node.(*ast.StringNode); ok {
		switch {
		case r.redacted.tryUnredactAsPropertiesFile(text.Value):
			fix = "this is the syntax of a .properties file: write each line as \"key: value\""
		case missingSpace.MatchString(text.Value):
			fix = "put a space after the colon: \"key: value\""
		case strings.Contains(f.path, ".tables["):
			fix = "put the key match: before the table name, such as - match: public.*"
		}
	}
	if f.path == "kafka" {
		fix = "for the embedded broker, write exactly kafka: embedded; otherwise " + fix
	}

	r.reportAtValue(f, fmt.Sprintf("%s must be a mapping, but is %s", describeKeyPath(f.path), describeNodeType(node)), fix)
}

func (r *reader) reportUnknownKey(path string, key *token.Token, known []string) {
	if key.Next == nil || key.Next.Type != token.MappingValueType {
		// In {password: a,b}, YAML takes b for a key without a value. So this key may be part of a
		// secret, and the error message does not quote it.
		r.reportProblem(key, "there is a key without a value in "+describeKeyPath(path),
			"write the entry as \"key: value\", or put text that contains a comma in quotes")
		return
	}

	fix := "the valid keys here are " + strings.Join(known, ", ")
	if near := typo.Nearest(key.Value, known); near != "" {
		fix = fmt.Sprintf("did you mean %q? %s", near, fix)
	}
	if path == "kafka" && strings.Contains(key.Value, ".") {
		fix = "write broker addresses under kafka.brokers, and librdkafka properties under kafka.config"
	}
	r.reportProblem(key, fmt.Sprintf("unknown key %q in %s", key.Value, describeKeyPath(path)), fix)
}

// maxValues limits the number of YAML values after alias expansion, because aliases can make a
// small file huge. A file without aliases never reaches the limit.
const maxValues = maxFileBytes

// resolveAliases follows anchors and aliases. It returns nil if it has reported a problem.
func (r *reader) resolveAliases(node ast.Node) (target ast.Node, aliased bool) {
	r.resolved++
	if r.resolved > maxValues {
		r.reportProblem(nil, "with its aliases expanded, the config file has more than a million values",
			"use wildcards in match, or fewer aliases")
		return nil, false
	}

	for range maxNesting {
		switch n := node.(type) {
		case *ast.AnchorNode:
			node = n.Value
		case *ast.AliasNode:
			name := n.Value.GetToken().Value
			value, ok := r.anchors[name]
			if !ok {
				r.reportProblem(n.GetToken(), "this YAML alias refers to an anchor that does not exist",
					"define the anchor, or, if the value is text that starts with *, put it in quotes")
				return nil, true
			}
			node = value
			aliased = true
		case *ast.TagNode:
			r.reportProblem(n.GetToken(), "YAML reads text that starts with ! as a tag, and tags are not supported",
				"put the text in quotes, or remove the tag")
			return nil, aliased
		case nil:
			return &ast.NullNode{BaseNode: &ast.BaseNode{}}, aliased
		default:
			return node, aliased
		}
	}

	r.reportProblem(firstToken(node), "the YAML aliases here form a cycle", "replace an alias with its value")
	return nil, aliased
}

// get returns the field of a key, and whether the file has it. It reports a required key that is
// missing.
func (m *yamlMapping) get(key string) (field, bool) {
	if fix := m.spec.child(key).missingFix; fix != "" {
		m.requireKey(key, fix)
	}

	f, ok := m.fields[key]
	return f, ok
}

// requireKey reports a key if it is missing. Readers call it for keys that only some files need.
func (m *yamlMapping) requireKey(key, fix string) {
	if _, ok := m.fields[key]; !ok && !m.notAMapping {
		m.r.reportProblem(m.at, fmt.Sprintf("%s is missing the required key %q", describeKeyPath(m.path), key), fix)
	}
}

// readSection reads the mapping under a key, and returns whether the file has the key.
func (m *yamlMapping) readSection(key string) (*yamlMapping, bool) {
	f, ok := m.get(key)
	if !ok {
		return nil, false
	}
	return m.r.readMapping(f), true
}

// readList returns the entries of a list that must not be empty.
func (r *reader) readList(f field, fix string) ([]field, bool) {
	node, _ := r.resolveAliases(f.node)
	if node == nil {
		return nil, false
	}

	list, ok := node.(*ast.SequenceNode)
	if !ok {
		r.reportAtValue(f, fmt.Sprintf("%s must be a list, but is %s", f.path, describeNodeType(node)), fix)
		return nil, false
	}
	if len(list.Values) == 0 {
		r.reportAtValue(f, f.path+" must not be an empty list", fix)
		return nil, false
	}

	entries := make([]field, len(list.Values))
	for i, value := range list.Values {
		entries[i] = field{path: f.path + "[" + strconv.Itoa(i) + "]", node: value, spec: f.spec}
	}
	return entries, true
}

func joinKeyPath(path, key string) string {
	if path == "" {
		return key
	}
	return path + "." + key
}

func describeKeyPath(path string) string {
	return cmp.Or(path, "the config file")
}

func isScalarNode(node ast.Node) bool {
	switch node.(type) {
	case *ast.StringNode, *ast.IntegerNode, *ast.FloatNode, *ast.BoolNode:
		return true
	}
	return false
}

func describeNodeType(node ast.Node) string {
	switch node.(type) {
	case *ast.NullNode:
		return "empty"
	case *ast.StringNode, *ast.LiteralNode:
		return "text"
	case *ast.IntegerNode, *ast.FloatNode, *ast.InfinityNode, *ast.NanNode:
		return "a number"
	case *ast.BoolNode:
		return "a boolean"
	case *ast.SequenceNode:
		return "a list"
	case ast.MapNode:
		return "a mapping"
	}
	return "something else"
}
