package config

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
	"unicode/utf8"

	"github.com/goccy/go-yaml"
	"github.com/goccy/go-yaml/ast"
	"github.com/goccy/go-yaml/parser"
	"github.com/goccy/go-yaml/token"

	"github.com/kafkasync/kafkasync/internal/lib/textfile"
)

// maxNesting limits the YAML nesting depth. It is far above what a valid config needs, and far
// below what would overflow the stack of the recursive parser.
const maxNesting = 100

// parseDocument parses the file and returns its root, or reports a problem.
func (r *reader) parseDocument(content []byte) (field, bool) {
	source := decodeLines(content) // the lexer miscounts lines unless they end in \n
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

// quotedByParser matches what the parser's messages quote from the file, which may be a part of a
// secret: a text, or a character that is not punctuation of YAML.
var quotedByParser = regexp.MustCompile(`"(\\.|[^"\\])*"|\B'(\\.[^']*|[^,:\[\]{}\t-])'`)

// reportSyntaxError reports why the file is invalid YAML, in the parser's words.
func (r *reader) reportSyntaxError(err error) {
	const fix = "check the indentation and the brackets on this line and above it, " +
		"and put text with special characters in single quotes"

	known, ok := errors.AsType[yaml.Error](err)
	if !ok || known.GetToken() == nil {
		r.reportProblem(nil, "invalid YAML", fix)
		return
	}

	// Nobody can see a non-breaking space, and the parser often fails only on the next line.
	at := known.GetToken()
	for _, line := range []int{at.Position.Line, at.Position.Line - 1} {
		if strings.Contains(r.redacted.line(line), "\u00a0") {
			r.reportProblem(&token.Token{Position: &token.Position{Line: line, Column: 1}},
				"invalid YAML: the line contains a non-breaking space (U+00A0), which is common in text copied from a web page",
				"retype the spaces in this line")
			return
		}
	}

	message := quotedByParser.ReplaceAllString(known.GetMessage(), "***")
	r.reportProblem(at, "invalid YAML: "+strings.ReplaceAll(message, "\t", `\t`), fix)
}

// decodeLines returns the content of a text file as UTF-8, with \n as its line end.
func decodeLines(content []byte) string {
	return strings.NewReplacer("\r\n", "\n", "\r", "\n").Replace(string(textfile.Decode(content)))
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
