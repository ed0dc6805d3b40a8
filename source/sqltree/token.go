// Package sqltree parses the structure of a Postgres, MySQL or MariaDB SELECT statement: its query
// blocks, joins and clauses. Expressions remain sequences of tokens, so they can be copied without
// an expression grammar. Parse expects SQL that a server has accepted, and returns an error for
// syntax that it does not know instead of guessing.
package sqltree

import (
	"errors"
	"fmt"
	"slices"
	"strings"
)

// Syntax selects the lexical rules. The zero Syntax is that of Postgres.
type Syntax struct {
	MySQL         bool // also MariaDB
	ANSIQuotes    bool // MySQL: double quotes enclose a name, not a string
	PipesAsConcat bool // MySQL: || concatenates, and is not OR
}

// Kind classifies a Token.
type Kind uint8

// The kinds of tokens.
const (
	Name     Kind = iota + 1 // a keyword or an identifier, with all of its qualifiers
	String                   // also a bit or hex string
	Number                   // without a sign
	Operator                 // also punctuation
	Group                    // the tokens between parentheses or brackets
)

// Token is a lexical element of a statement.
type Token struct {
	Kind Kind
	Text string // as written; "(" or "[" for a Group
	Word string // Text in lower case; set only for an operator or an unquoted, unqualified name
	// Path holds the unquoted parts of a Name, folded to lower case on Postgres. The last part of
	// t.* is empty.
	Path  []string
	At    int     // the offset of a Name in the statement
	Inner []Token // of a Group
	Space bool    // white space or a comment precedes the token
	IDs   bool    // the Group holds the comment /*ids*/
}

// Is reports whether the token is one of the given keywords or operators, which must be in lower
// case.
func (t *Token) Is(words ...string) bool { return t.Word != "" && slices.Contains(words, t.Word) }

// IsParenGroup reports whether the token is a Group in parentheses.
func (t *Token) IsParenGroup() bool { return t.Kind == Group && t.Text == "(" }

// maxDepth limits the nesting of parentheses, and thereby the recursion depth of all code that
// reads tokens.
const maxDepth = 100

type lexer struct {
	Syntax

	text string
	at   int
}

// Lex splits SQL into tokens, and drops the comments.
func Lex(text string, syntax Syntax) ([]Token, error) {
	l := &lexer{Syntax: syntax, text: text}
	top, err := l.lexUntilClosingBracket("", 0)
	return top.Inner, err
}

// NextToken returns the token, comment or byte of white space at the start of text, which must not
// be empty. Unlike Lex it accepts invalid SQL. An executable comment counts as a token.
func (s Syntax) NextToken(text string) (token string, comment bool) {
	l := &lexer{Syntax: s, text: text}
	l.at = l.commentLen(text)
	switch l.at {
	case 0:
		_, _ = l.lexToken()
		return text[:max(l.at, 1)], false
	case -1:
		l.at = len(text)
	}
	return text[:l.at], !l.isExecutableComment(text)
}

// lexUntilClosingBracket reads tokens up to the closing parenthesis or bracket, or to the end of
// the text if closing is "".
func (l *lexer) lexUntilClosingBracket(closing string, depth int) (Token, error) {
	g := Token{Kind: Group}
	if depth > maxDepth {
		return g, errors.New("parentheses are nested too deeply")
	}

	for {
		from := l.at
		if err := l.skipSpaceAndComments(&g); err != nil {
			return g, err
		}

		if l.at == len(l.text) {
			if closing != "" {
				return g, fmt.Errorf("missing %s", closing)
			}
			return g, nil
		}

		space := l.at > from
		t, err := l.lexToken()
		switch {
		case err != nil:
		case t.Is(closing):
			return g, nil
		case t.Is(")", "]"):
			err = fmt.Errorf("unexpected %s", t.Text)
		case t.Is("(", "["):
			open := t.Text
			t, err = l.lexUntilClosingBracket(map[string]string{"(": ")", "[": "]"}[open], depth+1)
			t.Text = open
		}
		if err != nil {
			return g, err
		}

		t.Space = space
		g.Inner = append(g.Inner, t)
	}
}

// skipSpaceAndComments skips white space and comments. It sets g.IDs if it finds the comment
// /*ids*/, which marks the place for the list of document keys.
func (l *lexer) skipSpaceAndComments(g *Token) error {
	for l.at < len(l.text) {
		rest := l.text[l.at:]
		switch n := l.commentLen(rest); {
		case rest[0] <= ' ':
			l.at++
		case l.isExecutableComment(rest):
			return errors.New("unsupported executable comment")
		case n < 0:
			return errors.New("unterminated comment")
		case n == 0:
			return nil
		default:
			g.IDs = g.IDs || strings.ReplaceAll(rest[:n], " ", "") == "/*ids*/"
			l.at += n
		}
	}
	return nil
}

func (l *lexer) isExecutableComment(rest string) bool {
	return l.MySQL && (strings.HasPrefix(rest, "/*!") || strings.HasPrefix(rest, "/*M!"))
}

func (l *lexer) startsLineComment(rest string) bool {
	return l.MySQL && rest[0] == '#' || strings.HasPrefix(rest, "--") && (!l.MySQL || len(rest) == 2 || rest[2] <= ' ')
}

// commentLen returns the length of the comment at the start of text: 0 if there is none, and -1 if
// it is unterminated. Comments nest only on Postgres.
func (l *lexer) commentLen(text string) int {
	if l.startsLineComment(text) {
		lineEnds := "\n\r"
		if l.MySQL {
			lineEnds = "\n"
		}
		if end := strings.IndexAny(text, lineEnds); end >= 0 {
			return end
		}
		return len(text)
	}

	if !strings.HasPrefix(text, "/*") {
		return 0
	}

	depth := 1
	for i := 2; i+1 < len(text); i++ {
		switch {
		case text[i:i+2] == "/*" && !l.MySQL:
			i++
			depth++
		case text[i:i+2] == "*/":
			i++
			depth--
			if depth == 0 {
				return i + 1
			}
		}
	}

	return -1
}

func (l *lexer) lexToken() (t Token, err error) {
	from := l.at
	rest := l.text[l.at:]
	switch c := rest[0]; {
	case c == '\'', c == '"' && !l.isIdentifierQuote(c):
		t.Kind = String
		err = l.lexQuoted(l.MySQL)
	case len(rest) > 1 && rest[1] == '\'' && strings.IndexByte("eEbBxXnN", c) >= 0:
		l.at++
		t.Kind = String
		err = l.lexQuoted(l.MySQL || c == 'e' || c == 'E')
	case !l.MySQL && (strings.HasPrefix(rest, "U&") || strings.HasPrefix(rest, "u&")):
		err = errors.New("unsupported Unicode escapes")
	case !l.MySQL && c == '$':
		t.Kind = String
		err = l.lexDollarQuoted()
	case l.lexNumber():
		t.Kind = Number
	case isLetter(c) || isDigit(c) || l.isIdentifierQuote(c):
		return l.lexName()
	default:
		l.lexOperator()
		t.Kind = Operator
		t.Word = l.text[from:l.at]
	}

	t.Text = l.text[from:l.at]
	return t, err
}

func isDigit(c byte) bool { return '0' <= c && c <= '9' }

func isLetter(c byte) bool {
	return 'a' <= c|0x20 && c|0x20 <= 'z' || c == '_' || c == '$' || c >= 0x80
}

func (l *lexer) isIdentifierQuote(c byte) bool {
	return c == '"' && (!l.MySQL || l.ANSIQuotes) || c == '`' && l.MySQL
}

// peek returns the byte at an offset from the current position, or 0 past the end.
func (l *lexer) peek(offset int) byte {
	if l.at+offset < len(l.text) {
		return l.text[l.at+offset]
	}
	return 0
}

func (l *lexer) skipWhile(is func(byte) bool) {
	for is(l.peek(0)) {
		l.at++
	}
}

func (l *lexer) lexQuoted(backslash bool) error {
	quote := l.peek(0)
	for l.at++; l.at < len(l.text); l.at++ {
		switch c := l.peek(0); {
		case backslash && c == '\\', c == quote && l.peek(1) == quote:
			l.at++
		case c == quote:
			l.at++
			return nil
		}
	}

	l.at = len(l.text)
	return errors.New("unterminated quotes")
}

// lexDollarQuoted reads $tag$...$tag$, or a parameter such as $1 in the body of a function.
func (l *lexer) lexDollarQuoted() error {
	from := l.at
	l.at++
	if isDigit(l.peek(0)) {
		l.skipWhile(isDigit)
		return nil
	}

	l.skipWhile(func(c byte) bool { return c != '$' && (isLetter(c) || isDigit(c)) })
	if l.peek(0) != '$' {
		return errors.New("unexpected $")
	}

	l.at++
	tag := l.text[from:l.at]
	end := strings.Index(l.text[l.at:], tag)
	if end < 0 {
		return errors.New("unterminated dollar quotes")
	}

	l.at += end + len(tag)
	return nil
}

// lexNumber consumes a number, if one follows. On MySQL a name may begin with digits, and 0x1F is
// read as such a name.
func (l *lexer) lexNumber() bool {
	from := l.at
	if !isDigit(l.peek(0)) && (l.peek(0) != '.' || !isDigit(l.peek(1))) {
		return false
	}

	l.skipWhile(isDigit)
	digits := l.at
	if l.peek(0) == '.' {
		l.at++
		l.skipWhile(isDigit)
	}
	if sign := l.peek(1) == '+' || l.peek(1) == '-'; l.peek(0)|0x20 == 'e' && (isDigit(l.peek(1)) || sign && isDigit(l.peek(2))) {
		l.at += 2
		l.skipWhile(isDigit)
	}

	if l.MySQL && l.at == digits && isLetter(l.peek(0)) {
		l.at = from
	}
	return l.at > from
}

func (l *lexer) lexName() (Token, error) {
	start := l.at
	t := Token{Kind: Name, At: start}

	for {
		from := l.at
		c := l.peek(0)
		switch {
		case l.isIdentifierQuote(c):
			if err := l.lexQuoted(false); err != nil {
				return t, err
			}
			if l.at-from == 2 {
				return t, errors.New("empty quoted name")
			}
			quote := string(c)
			t.Path = append(t.Path, strings.ReplaceAll(l.text[from+1:l.at-1], quote+quote, quote))
		case c == '*':
			l.at++
			t.Path = append(t.Path, "")
		default:
			l.skipWhile(func(c byte) bool { return isLetter(c) || isDigit(c) })
			part := l.text[from:l.at]
			t.Word = toLowerASCII(part)
			if !l.MySQL {
				part = t.Word
			}
			t.Path = append(t.Path, part)
		}

		if next := l.peek(1); c == '*' || l.peek(0) != '.' || !isLetter(next) && !isDigit(next) && !l.isIdentifierQuote(next) && next != '*' {
			break
		}
		l.at++
	}

	t.Text = l.text[start:l.at]
	if len(t.Path) > 1 {
		t.Word = ""
	}
	return t, nil
}

// toLowerASCII folds only ASCII letters, as Postgres does for identifiers in UTF-8.
func toLowerASCII(name string) string {
	folded := []byte(name)
	for i, c := range folded {
		if 'A' <= c && c <= 'Z' {
			folded[i] |= 0x20
		}
	}
	return string(folded)
}

func (l *lexer) lexOperator() {
	rest := l.text[l.at:]
	fixed := []string{"::", ":="}
	if l.MySQL {
		fixed = []string{"<=>", "->>", "->", "<=", ">=", "<>", "!=", "<<", ">>", "&&", "||", ":="}
	}
	if i := slices.IndexFunc(fixed, func(op string) bool { return strings.HasPrefix(rest, op) }); i >= 0 {
		l.at += len(fixed[i])
		return
	}

	n := 0
	for !l.MySQL && n < len(rest) && strings.IndexByte("+-*/<>=~!@#%^&|`?", rest[n]) >= 0 &&
		!strings.HasPrefix(rest[n:], "--") && !strings.HasPrefix(rest[n:], "/*") {
		n++
	}

	if !strings.ContainsAny(rest[:n], "~!@#%^&|`?") { // Postgres reads a=-1 as a = -1
		n = len(strings.TrimRight(rest[:n], "+-"))
	}
	l.at += max(n, 1)
}

// SplitAtCommas splits tokens at the commas. It returns nil if there are no tokens.
func SplitAtCommas(tokens []Token) (parts [][]Token) {
	for len(tokens) > 0 {
		end := slices.IndexFunc(tokens, func(t Token) bool { return t.Is(",") })
		if end < 0 {
			return append(parts, tokens)
		}
		parts = append(parts, tokens[:end])
		tokens = tokens[end+1:]
	}
	return parts
}
