package config

import (
	"regexp"
	"slices"
	"strings"

	"github.com/goccy/go-yaml/token"
)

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
	unescape = strings.NewReplacer("\ufdd0", "{", "\ufdd1", "}", "\ufdd2", ":", "\ufdd3", "*", "\ufdd4", "%", "\ufdd5", "@",
		string(escapedTab), "\t")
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

	tokens := lexKeepingTabs(source)
	for _, tk := range tokens {
		tk.Value = unescape.Replace(tk.Value)
		tk.Origin = unescape.Replace(tk.Origin)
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
