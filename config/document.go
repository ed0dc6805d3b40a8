package config

import (
	"encoding/binary"
	"errors"
	"fmt"
	"strings"
	"unicode/utf16"
	"unicode/utf8"

	"github.com/goccy/go-yaml"
	"github.com/goccy/go-yaml/ast"
	"github.com/goccy/go-yaml/parser"
	"github.com/goccy/go-yaml/token"
)

// maxNesting limits the YAML nesting depth. It is far above what a valid config needs, and far
// below what would overflow the stack of the recursive parser.
const maxNesting = 100

// parseDocument parses the file and returns its root, or reports a problem.
func (r *reader) parseDocument(source string) (field, bool) {
	source = NormalizeTextEncoding(source) // the lexer miscounts lines unless they end in \n
	if at := strings.IndexFunc(source, isControlChar); at >= 0 {
		r.reportProblem(tokenAtEndOfText(source[:at]), "the config file contains a control character or other non-text character here",
			"save the file as UTF-8 text")
		return field{}, false
	}

	r.redacted = newRedactedFile(source)
	if !utf8.ValidString(source) {
		r.redacted.unredactPlainKeyValueLines()
		valid, _, _ := strings.Cut(strings.ToValidUTF8(source, "\x00"), "\x00")
		r.reportProblem(tokenAtEndOfText(valid), "the config file contains invalid UTF-8 here", "save the file as UTF-8 text")
		return field{}, false
	}

	tokens := tokenize(source)
	if maxNestingDepth(tokens) > maxNesting {
		r.reportProblem(nil, fmt.Sprintf("the config file nests more than %d levels deep", maxNesting), "check for unclosed brackets")
		return field{}, false
	}

	file, err := parseYAML(tokens)
	if err != nil {
		r.redacted.unredactPlainKeyValueLines()
		r.reportSyntaxError(err)
		return field{}, false
	}

	// The lexer runs again, because the parser may have changed the tokens.
	(&redactor{view: r.redacted}).unredactHarmlessTokens(tokenize(source))
	return r.singleDocumentRoot(file)
}

func (r *reader) singleDocumentRoot(file *ast.File) (field, bool) {
	var bodies []ast.Node
	for _, doc := range file.Docs {
		if doc.Body != nil && doc.Body.Type() != ast.CommentType {
			bodies = append(bodies, doc.Body)
		}
	}

	switch {
	case len(bodies) == 0:
		r.reportProblem(nil, "the config file is empty", "add at least kafka.brokers and one entry under pipelines")
		return field{}, false
	case len(bodies) > 1:
		r.reportProblem(firstToken(bodies[1]), "a second YAML document starts here",
			"remove the --- line: a config file must contain only one YAML document")
		return field{}, false
	}

	r.anchors = collectAnchors(bodies[0])
	return field{node: bodies[0], spec: fileKeys()}, true
}

// parseYAML parses the tokens, and converts a panic in the YAML library to an error.
func parseYAML(tokens token.Tokens) (file *ast.File, err error) {
	defer func() {
		if recover() != nil {
			file, err = nil, errors.New("the YAML parser failed")
		}
	}()
	return parser.Parse(tokens, 0, parser.AllowDuplicateMapKey())
}

// reportSyntaxError reports why the file is invalid YAML. The parser's own message is shown only if
// it contains no text from the config file, which may contain credentials.
func (r *reader) reportSyntaxError(err error) {
	what := "invalid YAML"
	fix := "check the quotes, brackets and indentation on this line and the lines above it"
	known, ok := errors.AsType[yaml.Error](err)
	if !ok {
		r.reportProblem(nil, what, fix)
		return
	}

	at := known.GetToken()
	var line, lineAbove string
	if at != nil {
		line = r.redacted.line(at.Position.Line)
		lineAbove = r.redacted.line(at.Position.Line - 1)
	}

	switch message := known.GetMessage(); {
	case r.redacted.tryUnredactAsPropertiesFile(line):
		what = "this line has the syntax of a .properties file, not of YAML"
		fix = "write \"key: value\""
	case strings.Contains(line+lineAbove, "\u00a0"):
		if !strings.Contains(line, "\u00a0") {
			at = &token.Token{Position: &token.Position{Line: at.Position.Line - 1, Column: 1}}
		}
		what = "invalid YAML: the line contains a non-breaking space (U+00A0), which is common in text copied from a web page"
		fix = "retype the spaces in this line"
	case strings.HasPrefix(line, "```"):
		what = "invalid YAML: ``` is a Markdown code fence"
		fix = "remove the lines that begin with ```"
	case strings.Contains(line, "{{"):
		what = "invalid YAML: the line contains an unrendered {{ }} template placeholder"
		fix = "render the template first, or write ${NAME} for an environment variable"

	// The other mistakes are known by the parser's message.
	case strings.Contains(message, "'\t'"), strings.HasPrefix(message, "tab character"):
		what = "invalid YAML: there is a tab where only spaces are allowed"
		fix = "indent with spaces"
	case strings.HasSuffix(message, "is a reserved character"), strings.Contains(message, "cannot start any token"),
		message == "undefined alias name", message == "undefined anchor value", strings.HasPrefix(message, "invalid header option"):
		what = "invalid YAML: unquoted text cannot start with this character"
		fix = "put the text in quotes"
	case strings.HasPrefix(message, "value is not allowed in this context") && r.redacted.isPrecededByQuoteChar(at):
		what = "invalid YAML: text continues after a closing quote"
		fix = "enclose the whole value in the other kind of quotes, as in '\"a.b\".c'"
	case strings.HasPrefix(message, "found unknown escape character"):
		what = "invalid YAML: in double quotes, \\ starts an escape sequence"
		fix = "use single quotes, or write \\\\"

	case strings.HasPrefix(message, "mapping value is not allowed") && at != nil && strings.Count(line+" ", ": ") < 2:
		what = "invalid YAML: a key cannot have both a text value and nested keys"
		fix = "indent the next line like this line, or remove the value from this line"
	case strings.HasPrefix(message, "mapping value is not allowed"):
		what = "invalid YAML: the line contains \": \" more than once"
		fix = "put text that contains \": \" in quotes"
	case !strings.ContainsAny(message, "\"`%") && len(message) < 100:
		what = "invalid YAML: " + message
	}

	r.reportProblem(at, what, fix)
}

// NormalizeTextEncoding returns the content of a text file as UTF-8, without a byte order mark, and
// with \n as its line end.
func NormalizeTextEncoding(source string) string {
	return strings.NewReplacer("\r\n", "\n", "\r", "\n").Replace(strings.TrimPrefix(decodeUTF16(source), "\ufeff"))
}

// decodeUTF16 converts source to UTF-8 if it has a UTF-16 byte order mark, as files written by
// PowerShell do.
func decodeUTF16(source string) string {
	var order binary.ByteOrder
	switch {
	case strings.HasPrefix(source, "\xff\xfe"):
		order = binary.LittleEndian
	case strings.HasPrefix(source, "\xfe\xff"):
		order = binary.BigEndian
	default:
		return source
	}

	units := make([]uint16, len(source)/2)
	for i := range units {
		units[i] = order.Uint16([]byte(source[2*i : 2*i+2]))
	}
	return string(utf16.Decode(units))
}

// tokenAtEndOfText creates a placeholder token that carries only a position: the line and column
// just after the last character of the given text.
func tokenAtEndOfText(text string) *token.Token {
	last := text[strings.LastIndexByte(text, '\n')+1:]
	return &token.Token{Position: &token.Position{Line: strings.Count(text, "\n") + 1, Column: utf8.RuneCountInString(last) + 1}}
}

// maxNestingDepth returns the deepest nesting in tokens. It counts brackets, and lists that are
// nested on one line, as in "- - - a".
func maxNestingDepth(tokens token.Tokens) int {
	var depth, dashes, deepest int
	for _, tk := range tokens {
		switch tk.Type {
		case token.MappingStartType, token.SequenceStartType:
			depth++
		case token.MappingEndType, token.SequenceEndType:
			depth--
		case token.SequenceEntryType, token.MappingKeyType, token.AnchorType, token.TagType:
			dashes++
			deepest = max(deepest, dashes)
			continue
		default:
		}

		dashes = 0
		deepest = max(deepest, depth)
	}
	return deepest
}

func isControlChar(c rune) bool {
	return c < ' ' && c != '\n' && c != '\t' || c == 0x7f || isReservedNoncharacter(c)
}

// collectAnchors returns the values of the file's anchors, by name.
func collectAnchors(root ast.Node) map[string]ast.Node {
	found := map[string]ast.Node{}
	for _, node := range ast.Filter(ast.AnchorType, root) {
		if anchor, ok := node.(*ast.AnchorNode); ok && anchor.Name != nil {
			found[anchor.Name.GetToken().Value] = anchor.Value
		}
	}
	return found
}

func firstToken(node ast.Node) *token.Token {
	if m, ok := node.(*ast.MappingNode); ok && !m.IsFlowStyle && len(m.Values) > 0 {
		return m.Values[0].Key.GetToken()
	}
	if m, ok := node.(*ast.MappingValueNode); ok {
		return m.Key.GetToken()
	}
	if node == nil {
		return nil
	}
	return node.GetToken()
}
