// Package sqltree parses the skeleton of a SELECT statement of Postgres, MySQL or MariaDB: its blocks, joins and clauses. Expressions stay
// sequences of tokens, so that they can be copied without a grammar. The text is one that a server has accepted; what the parser does not
// know is an error, never a guess.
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
	Kind  Kind
	Text  string   // as written; "(" or "[" for a Group
	Word  string   // Text in lower case, for an operator and for a name without quotes or qualifiers
	Path  []string // the parts of a Name without quotes, folded to lower case on Postgres; the last may be empty for a *
	Inner []Token  // of a Group
	Space bool     // white space or a comment precedes the token
	IDs   bool     // the Group holds the comment /*ids*/
}

// Is reports whether the token is one of these keywords or operators, which are in lower case.
func (t *Token) Is(words ...string) bool { return t.Word != "" && slices.Contains(words, t.Word) }

// Parens reports whether the token is a Group in parentheses.
func (t *Token) Parens() bool { return t.Kind == Group && t.Text == "(" }

// maxDepth bounds the nesting of parentheses, and with it the recursion of everything that reads tokens.
const maxDepth = 100

type lexer struct {
	Syntax

	text string
	at   int
}

// Lex returns the tokens of a text, without its comments.
func Lex(text string, syntax Syntax) ([]Token, error) {
	l := &lexer{Syntax: syntax, text: text}
	top, err := l.group("", 0)
	return top.Inner, err
}

// group reads tokens up to the closing parenthesis or bracket; up to the end of the text for "".
func (l *lexer) group(closing string, depth int) (Token, error) {
	g := Token{Kind: Group}
	if depth > maxDepth {
		return g, errors.New("parentheses are nested too deeply")
	}
	for {
		from := l.at
		if err := l.skip(&g); err != nil {
			return g, err
		}
		if l.at == len(l.text) {
			if closing != "" {
				return g, fmt.Errorf("missing %s", closing)
			}
			return g, nil
		}
		space := l.at > from
		t, err := l.token()
		switch {
		case err != nil:
		case t.Is(closing):
			return g, nil
		case t.Is(")", "]"):
			err = fmt.Errorf("unexpected %s", t.Text)
		case t.Is("(", "["):
			open := t.Text
			t, err = l.group(map[string]string{"(": ")", "[": "]"}[open], depth+1)
			t.Text = open
		}
		if err != nil {
			return g, err
		}
		t.Space = space
		g.Inner = append(g.Inner, t)
	}
}

// skip passes white space and comments, and notes /*ids*/ in the enclosing group.
func (l *lexer) skip(g *Token) error {
	for l.at < len(l.text) {
		switch rest := l.text[l.at:]; {
		case rest[0] <= ' ':
			l.at++
		case l.lineComment(rest):
			end := strings.IndexAny(rest, map[bool]string{false: "\n\r", true: "\n"}[l.MySQL])
			if end < 0 {
				end = len(rest)
			}
			l.at += end
		case l.MySQL && (strings.HasPrefix(rest, "/*!") || strings.HasPrefix(rest, "/*M!")):
			return errors.New("unsupported executable comment")
		case strings.HasPrefix(rest, "/*"):
			end := l.commentEnd(rest)
			if end < 0 {
				return errors.New("unterminated comment")
			}
			g.IDs = g.IDs || strings.ReplaceAll(rest[:end], " ", "") == "/*ids*/"
			l.at += end
		default:
			return nil
		}
	}
	return nil
}

func (l *lexer) lineComment(rest string) bool {
	return l.MySQL && rest[0] == '#' || strings.HasPrefix(rest, "--") && (!l.MySQL || len(rest) == 2 || rest[2] <= ' ')
}

// commentEnd returns the length of the comment with which text begins, or -1. Comments nest only on Postgres.
func (l *lexer) commentEnd(text string) int {
	depth := 1
	for i := 2; i+1 < len(text); i++ {
		switch {
		case text[i:i+2] == "/*" && !l.MySQL:
			i, depth = i+1, depth+1
		case text[i:i+2] == "*/":
			if i, depth = i+1, depth-1; depth == 0 {
				return i + 1
			}
		}
	}
	return -1
}

func (l *lexer) token() (t Token, err error) {
	from, rest := l.at, l.text[l.at:]
	switch c := rest[0]; {
	case c == '\'', c == '"' && !l.quotesName(c):
		t.Kind, err = String, l.quoted(l.MySQL)
	case len(rest) > 1 && rest[1] == '\'' && strings.IndexByte("eEbBxXnN", c) >= 0:
		l.at++
		t.Kind, err = String, l.quoted(l.MySQL || c == 'e' || c == 'E')
	case !l.MySQL && (strings.HasPrefix(rest, "U&") || strings.HasPrefix(rest, "u&")):
		err = errors.New("unsupported Unicode escapes")
	case !l.MySQL && c == '$':
		t.Kind, err = String, l.dollarQuoted()
	case l.number():
		t.Kind = Number
	case isLetter(c) || isDigit(c) || l.quotesName(c):
		return l.name()
	default:
		l.operator()
		t.Kind, t.Word = Operator, l.text[from:l.at]
	}
	t.Text = l.text[from:l.at]
	return t, err
}

func isDigit(c byte) bool { return '0' <= c && c <= '9' }

func isLetter(c byte) bool {
	return 'a' <= c|0x20 && c|0x20 <= 'z' || c == '_' || c == '$' || c >= 0x80
}

func (l *lexer) quotesName(c byte) bool {
	return c == '"' && (!l.MySQL || l.ANSIQuotes) || c == '`' && l.MySQL
}

// peek returns the byte at an offset from the position; 0 beyond the end.
func (l *lexer) peek(offset int) byte {
	if l.at+offset < len(l.text) {
		return l.text[l.at+offset]
	}
	return 0
}

func (l *lexer) while(is func(byte) bool) {
	for is(l.peek(0)) {
		l.at++
	}
}

func (l *lexer) quoted(backslash bool) error {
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

// dollarQuoted reads $tag$...$tag$, or a parameter such as $1 in the body of a function.
func (l *lexer) dollarQuoted() error {
	from := l.at
	l.at++
	if isDigit(l.peek(0)) {
		l.while(isDigit)
		return nil
	}
	l.while(func(c byte) bool { return c != '$' && (isLetter(c) || isDigit(c)) })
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

// number reads a number, if one follows. On MySQL a name may begin with digits; 0x1F is read as such a name.
func (l *lexer) number() bool {
	from := l.at
	if !isDigit(l.peek(0)) && (l.peek(0) != '.' || !isDigit(l.peek(1))) {
		return false
	}
	l.while(isDigit)
	digits := l.at
	if l.peek(0) == '.' {
		l.at++
		l.while(isDigit)
	}
	if sign := l.peek(1) == '+' || l.peek(1) == '-'; l.peek(0)|0x20 == 'e' && (isDigit(l.peek(1)) || sign && isDigit(l.peek(2))) {
		l.at += 2
		l.while(isDigit)
	}
	if l.MySQL && l.at == digits && isLetter(l.peek(0)) {
		l.at = from
	}
	return l.at > from
}

func (l *lexer) name() (Token, error) {
	t, start := Token{Kind: Name}, l.at
	for {
		from, c := l.at, l.peek(0)
		switch {
		case l.quotesName(c):
			if err := l.quoted(false); err != nil {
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
			l.while(func(c byte) bool { return isLetter(c) || isDigit(c) })
			part := l.text[from:l.at]
			if t.Word = lower(part); !l.MySQL {
				part = t.Word
			}
			t.Path = append(t.Path, part)
		}
		if next := l.peek(1); c == '*' || l.peek(0) != '.' || !isLetter(next) && !isDigit(next) && !l.quotesName(next) && next != '*' {
			break
		}
		l.at++
	}
	if t.Text = l.text[start:l.at]; len(t.Path) > 1 {
		t.Word = ""
	}
	return t, nil
}

// lower folds only ASCII, as Postgres does in UTF-8.
func lower(name string) string {
	folded := []byte(name)
	for i, c := range folded {
		if 'A' <= c && c <= 'Z' {
			folded[i] |= 0x20
		}
	}
	return string(folded)
}

func (l *lexer) operator() {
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

// Split returns the parts between the commas; none for no tokens.
func Split(tokens []Token) (parts [][]Token) {
	for len(tokens) > 0 {
		end := slices.IndexFunc(tokens, func(t Token) bool { return t.Is(",") })
		if end < 0 {
			return append(parts, tokens)
		}
		parts, tokens = append(parts, tokens[:end]), tokens[end+1:]
	}
	return parts
}
