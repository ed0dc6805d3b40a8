// Package querytext reads the text that a server prints of a query, in a plan or as the definition of a view. Such a text is far more
// regular than what a person writes: each column has the name of its table, and views and wildcards are resolved. So its words and
// parentheses tell which columns are read and which are compared, without a grammar.
package querytext

import (
	"regexp"
	"slices"
	"strings"
)

// Token is a word, a name, a constant, an operator, or what stands between two parentheses.
type Token struct {
	Text  string   // as printed; "(" for parentheses; "" for a name with quotes or dots
	Path  []string // of a word or a name: its parts between the dots, without quotes
	Inner []Token  // between the parentheses
}

// Is reports whether the token is one of these words, which are in lower case.
func (t Token) Is(words ...string) bool { return slices.Contains(words, strings.ToLower(t.Text)) }

// Constant returns the value of a number or a text, which may have any type.
func (t Token) Constant() (value string, ok bool) {
	if t.Text == "" || !strings.ContainsAny(t.Text[:1], "'0123456789") {
		return "", false
	}
	return strings.Trim(t.Text, "'"), true
}

// Dialect matches the next token of a database's text.
type Dialect struct{ token, part *regexp.Regexp }

// Postgres returns the dialect of Postgres.
func Postgres() Dialect { return newDialect(`"(?:[^"]|"")*"`, `'(?:[^']|'')*'`) }

// MySQL returns the dialect of MySQL and MariaDB. With ANSI_QUOTES, they print names in double quotes.
func MySQL() Dialect {
	return newDialect("`(?:[^`]|``)*`"+`|"(?:[^"]|"")*"`, `'(?:[^'\\]|\\.|'')*'`)
}

func newDialect(quoted, text string) Dialect {
	part := `(?:` + quoted + `|[\pL_][\pL\pN_$]*)`
	return Dialect{
		token: regexp.MustCompile(`(?s)/\*.*?\*/|(` + part + `(?:\.(?:` + part + `|\*))*)|` + text + `|[0-9][0-9.]*|<[a-z_]+>|::|[-+*/<>=~!@#%^&|?]+|\S`),
		part:  regexp.MustCompile(part + `|\*`),
	}
}

// Split returns the tokens of a text, without its comments.
func (d Dialect) Split(text string) []Token {
	open := [][]Token{nil} // the text itself, and the parentheses that have not ended
	for _, match := range d.token.FindAllStringSubmatch(text, -1) {
		t := Token{Text: match[0]}
		switch last := len(open) - 1; {
		case strings.HasPrefix(t.Text, "/*"):
			continue
		case t.Text == "(":
			open = append(open, nil)
			continue
		case t.Text == ")" && last > 0:
			t, open = Token{Text: "(", Inner: open[last]}, open[:last]
		case match[1] != "":
			t = d.name(t.Text)
		}
		open[len(open)-1] = append(open[len(open)-1], t)
	}
	return slices.Concat(open...)
}

func (d Dialect) name(text string) Token {
	var t Token
	for _, part := range d.part.FindAllString(text, -1) {
		if quote := part[:1]; quote == `"` || quote == "`" {
			part = strings.ReplaceAll(part[1:len(part)-1], quote+quote, quote)
		}
		t.Path = append(t.Path, part)
	}
	if t.Path[0] == text {
		t.Text = text
	}
	return t
}

// Walk calls each for every token, also between parentheses. called says that parentheses follow it.
func Walk(tokens []Token, each func(t Token, called bool)) {
	for i, t := range tokens {
		each(t, i+1 < len(tokens) && tokens[i+1].Text == "(")
		Walk(t.Inner, each)
	}
}

// Cut returns the parts between the tokens that are one of these words.
func Cut(tokens []Token, words ...string) [][]Token {
	parts := [][]Token{nil}
	for _, t := range tokens {
		if t.Is(words...) {
			parts = append(parts, nil)
			continue
		}
		parts[len(parts)-1] = append(parts[len(parts)-1], t)
	}
	return parts
}

// Equalities returns the pairs of names and constants that are equal wherever a condition is true. So it leaves out what stands beside an
// OR, behind a NOT or within a function.
func Equalities(condition []Token) [][2]Token {
	if slices.ContainsFunc(condition, func(t Token) bool { return t.Is("or", "xor", "case") }) {
		return nil
	}
	var all [][2]Token
	for _, part := range Cut(condition, "and") {
		if len(part) == 1 && part[0].Text == "(" {
			all = append(all, Equalities(part[0].Inner)...)
		}
		if sides := Cut(part, "="); len(sides) == 2 {
			left, leftOK := Operand(sides[0])
			right, rightOK := Operand(sides[1])
			if leftOK && rightOK {
				all = append(all, [2]Token{left, right})
			}
		}
	}
	return all
}

// Operand returns the name or the constant that an expression is, if it is no more than that.
func Operand(expression []Token) (Token, bool) {
	switch e := expression; {
	case len(e) == 1 && e[0].Text == "(":
		return Operand(e[0].Inner)
	case len(e) == 1:
		_, constant := e[0].Constant()
		return e[0], constant || len(e[0].Path) > 0
	case len(e) == 2 && e[0].Is("<cache>"): // MySQL's mark for a value that it computes once
		return Operand(e[1:])
	case len(e) == 3 && e[1].Is("::"): // Postgres compares a varchar as text. Other casts, such as to date, make different values equal.
		t, ok := Operand(e[:1])
		_, constant := t.Constant()
		return t, ok && (constant || e[2].Is("text", "bpchar", "numeric"))
	}
	return Token{}, false
}

// Changing returns the name of a function whose result changes although no row does; "" if the token is none.
func Changing(t Token, called bool) string {
	switch {
	case t.Is("current_date", "current_time", "current_timestamp", "localtime", "localtimestamp"):
		return strings.ToUpper(t.Text)
	case called && t.Is("now", "clock_timestamp", "statement_timestamp", "transaction_timestamp", "timeofday", "random", "gen_random_uuid",
		"curdate", "curtime", "sysdate", "utc_date", "utc_time", "utc_timestamp", "rand", "uuid"):
		return strings.ToLower(t.Text) + "()"
	}
	return ""
}
