package config

import (
	"encoding/binary"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"unicode/utf16"
	"unicode/utf8"

	"github.com/goccy/go-yaml"
	"github.com/goccy/go-yaml/ast"
	"github.com/goccy/go-yaml/lexer"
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
		r.reportProblem(tokenAtEndOfText(source[:at]), "the config file contains a control character or other non-text character here", "save the file as UTF-8 text")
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
		r.reportProblem(nil, fmt.Sprintf("the config file nests more "+
			"than %d levels deep", maxNesting), "check for unclosed brackets")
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
		r.reportProblem(firstToken(bodies[1]), "a second YAML document starts here", "remove the --- line: a config file must contain only one YAML document")
		return field{}, false
	}
	r.anchors = collectAnchors(bodies[0])
	return field{path: "", node: bodies[0]}, true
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
	what, fix := "invalid YAML", "check the quotes, brackets and indentation on this line and the lines above it"
	var at *token.Token
	if known, ok := errors.AsType[yaml.Error](err); ok {
		at = known.GetToken()
		switch message := known.GetMessage(); {
		case at != nil && r.redacted.tryUnredactAsPropertiesFile(r.redacted.line(at.Position.Line)):
			what = "this line has the syntax of a .properties file, not of YAML"
			fix = "write \"key: value\""
		case at != nil && strings.Contains(r.redacted.line(at.Position.Line)+r.redacted.line(at.Position.Line-1), "\u00a0"):
			if !strings.Contains(r.redacted.line(at.Position.Line), "\u00a0") {
				at = &token.Token{Position: &token.Position{Line: at.Position.Line - 1, Column: 1}}
			}
			what = "invalid YAML: the line contains a non-breaking space (U+00A0), which is common in text copied from a web page"
			fix = "retype the spaces in this line"
		case at != nil && strings.HasPrefix(r.redacted.line(at.Position.Line), "```"):
			what = "invalid YAML: ``` is a Markdown code fence"
			fix = "remove the lines that begin with ```"
		case at != nil && strings.Contains(r.redacted.line(at.Position.Line), "{{"):
			what = "invalid YAML: the line contains an unrendered {{ }} template placeholder"
			fix = "render the template first, or write ${NAME} for an environment variable"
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
		case strings.HasPrefix(message, "mapping value is not allowed") && at != nil && strings.Count(r.redacted.line(at.Position.Line)+" ", ": ") < 2:
			what = "invalid YAML: a key cannot have both a text value and nested keys"
			fix = "indent the next line like this line, or remove the value from this line"
		case strings.HasPrefix(message, "mapping value is not allowed"):
			what = "invalid YAML: the line contains \": \" more than once"
			fix = "put text that contains \": \" in quotes"
		case !strings.ContainsAny(message, "\"`%") && len(message) < 100:
			what = "invalid YAML: " + message
		}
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
	depth, dashes, deepest := 0, 0, 0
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

// Users often omit quotes that YAML requires. An unquoted value is accepted if it is unambiguous.
// Before lexing, the characters that YAML would treat as syntax are replaced by Unicode
// noncharacters. Afterwards, the original characters are restored in the tokens. Quoted text comes
// out unchanged.
var (
	// braces matches variable references and topic name placeholders, which YAML would take for
	// mappings: [${BROKER}:9092], topic: {schema}.{table}
	braces = regexp.MustCompile(`\$\{[^{}"'\n]*\}|\{(?:pipeline|schema|table)\}`)
	// stars matches table name patterns, which YAML would take for aliases: match: *.products
	stars             = regexp.MustCompile(`\*[^\s,\[\]{}"'*?.]*[*?.][^\s,\[\]{}"']*`)
	anchorDefinitions = regexp.MustCompile(`&[^\s,\[\]{}]+`)
	// percent matches a % except at the beginning of a line, where it starts a YAML directive.
	percent = regexp.MustCompile(`[^\n\r]%`)

	//nolint:gochecknoglobals // as constant as the patterns
	escape = strings.NewReplacer("{", "\ufdd0", "}", "\ufdd1", ":", "\ufdd2", "*", "\ufdd3", "%", "\ufdd4", "@", "\ufdd5")
	//nolint:gochecknoglobals // as constant as the patterns
	unescape = strings.NewReplacer("\ufdd0", "{", "\ufdd1", "}", "\ufdd2", ":", "\ufdd3", "*", "\ufdd4", "%", "\ufdd5", "@")
)

// isReservedNoncharacter reports whether c is a Unicode noncharacter in the range that replaces
// YAML syntax during lexing (see escape). Unicode reserves these characters for internal use, so no
// valid config contains them.
func isReservedNoncharacter(c rune) bool { return c >= '\ufdd0' && c <= '\ufdef' }

// tokenize splits the file into YAML tokens, tolerating some missing quotes.
func tokenize(source string) token.Tokens {
	anchors := map[string]bool{}
	for _, mark := range anchorDefinitions.FindAllString(source, -1) {
		anchors[mark[1:]] = true
	}
	source = braces.ReplaceAllStringFunc(source, escape.Replace)
	source = stars.ReplaceAllStringFunc(source, func(text string) string {
		if anchors[text[1:]] {
			return text
		}
		return escape.Replace(text[:1]) + text[1:]
	})
	source = percent.ReplaceAllStringFunc(source, escape.Replace)
	source = strings.ReplaceAll(source, "@", escape.Replace("@"))
	tokens := lexer.Tokenize(source)
	for _, tk := range tokens {
		tk.Value, tk.Origin = unescape.Replace(tk.Value), unescape.Replace(tk.Origin)
	}
	return addEmptyValueAfterBareTags(joinBrokerAddressTokens(tokens))
}

// addEmptyValueAfterBareTags adds an empty value after a YAML tag that has none, as in `password:
// !Secret1`. Otherwise the parser would take the following keys as the tag's value, and they would
// be reported as missing.
func addEmptyValueAfterBareTags(tokens token.Tokens) token.Tokens {
	var ended token.Tokens
	for i, tk := range tokens {
		ended.Add(tk)
		if tk.Type != token.TagType || i < 2 || tokens[i-1].Type != token.MappingValueType {
			continue
		}
		rest := tokens[i+1:]
		next := slices.IndexFunc(rest, func(tk *token.Token) bool { return tk.Type != token.CommentType })
		if next < 0 || rest[next].Position.Line > tk.Position.Line && rest[next].Position.Column <= tokens[i-2].Position.Column {
			ended.Add(token.String("", "", tk.Position))
		}
	}
	return ended
}

// joinBrokerAddressTokens merges the tokens of each address in `brokers: [host:9092]` into one
// string token, because the lexer mistakes the colon for the end of a key. Other lists stay
// unchanged: in `payload: [title:name]` or `tables: [match:public.products]`, the colon does end a
// key.
func joinBrokerAddressTokens(tokens token.Tokens) token.Tokens {
	var joined token.Tokens
	var open []bool // for each open bracket, whether it is a list of addresses
	for i := 0; i < len(tokens); i++ {
		tk := tokens[i]
		switch tk.Type {
		case token.SequenceStartType:
			open = append(open, lastMappingKey(tokens[:i]) == "brokers")
		case token.MappingStartType:
			open = append(open, false)
		case token.SequenceEndType, token.MappingEndType:
			open = open[:max(0, len(open)-1)]
		default:
			if len(open) > 0 && open[len(open)-1] && i+2 < len(tokens) && isColonWithoutSpaces(tk, tokens[i+1], tokens[i+2]) {
				value := tokens[i+2]
				tk = token.String(tk.Value+":"+value.Value, tk.Origin+":"+value.Origin, tk.Position)
				i += 2
			}
		}
		joined.Add(tk)
	}
	return joined
}

// lastMappingKey returns the key if tokens end with "key:", ignoring comments and an anchor.
func lastMappingKey(tokens token.Tokens) string {
	var last token.Tokens
	for i := len(tokens) - 1; i >= 0 && len(last) < 4; i-- {
		if tokens[i].Type != token.CommentType {
			last = slices.Insert(last, 0, tokens[i])
		}
	}
	tokens = last
	if n := len(tokens); n > 1 && tokens[n-2].Type == token.AnchorType {
		tokens = tokens[:n-2]
	}
	if n := len(tokens); n > 1 && tokens[n-1].Type == token.MappingValueType {
		return tokens[n-2].Value
	}
	return ""
}

// isColonWithoutSpaces reports whether the three tokens form "a:b": plain text on both sides of a
// colon, with no spaces.
func isColonWithoutSpaces(before, colon, after *token.Token) bool {
	return colon.Type == token.MappingValueType &&
		before.Indicator == token.NotIndicator && after.Indicator == token.NotIndicator &&
		before.Position.Line == colon.Position.Line && colon.Position.Line == after.Position.Line &&
		before.Position.Column+len([]rune(before.Value)) == colon.Position.Column && colon.Position.Column+1 == after.Position.Column
}
