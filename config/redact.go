package config

import (
	"regexp"
	"strings"

	"github.com/goccy/go-yaml/token"

	"github.com/kafkasync/kafkasync/sink/kafka"
)

// redactionClass says how much of a config key's value an error message may quote.
type redactionClass int

const (
	// classUnknown is that of a key that is not declared, or is declared without a class. It is
	// like classSecret, but in a file that is not valid YAML, the key's name is hidden too.
	classUnknown redactionClass = iota

	classSecret  // nothing
	classURL     // a URL without a password
	classPlain   // plain values, and the keys below it
	classGroup   // the keys below it, but no plain value
	classColumns // everything below it: names of tables and columns
)

// redactionClasses holds the class of each key by its name, because the tokens of a file do not
// tell the section that a key is in.
type redactionClasses map[string]redactionClass

// add adds keys, and all keys below them. If a name has several classes, the lowest wins, so a name
// that is a secret in one section is hidden in all.
func (c redactionClasses) add(keys []keySpec) {
	for _, key := range keys {
		if earlier, ok := c[key.name]; !ok || key.class < earlier {
			c[key.name] = key.class
		}
		c.add(key.keys)
	}
}

// of returns the class of a key's value, which is classSecret for an unknown key.
func (c redactionClasses) of(key string) redactionClass {
	if kafka.WhyPropertyIsForbidden(key) != "" {
		return classPlain
	}
	return max(c[key], classSecret)
}

// isKnown reports whether a word is a config key. Keys with secret values, such as "password",
// count too.
func (c redactionClasses) isKnown(word string) bool {
	return c[word] == classSecret || c.of(word) != classSecret
}

// redactor walks the tokens of a valid YAML file, and reveals those that error messages may quote.
type redactor struct {
	view         *redactedFile
	depth        int            // how many { and [ are open
	lastKeyClass redactionClass // the class of the last key
	subtree      *keySubtree    // the subtree that contains the current token, or nil
}

// keySubtree is a YAML key whose nested values are all redacted alike: all are hidden under a
// secret key, and all are shown under a key that lists columns.
type keySubtree struct {
	class               redactionClass
	line, column, depth int
}

func (r *redactor) unredactHarmlessTokens(tokens token.Tokens) {
	var before *token.Token
	for i, tk := range tokens {
		if tk.Position == nil {
			continue
		}
		if tk.Type == token.CommentType {
			r.view.omitCommentFromExcerpts(tk.Position.Line, tk.Position.Column)
			continue
		}

		var after *token.Token
		for _, next := range tokens[i+1:] {
			if next.Type != token.CommentType {
				after = next
				break
			}
		}

		r.visitToken(before, tk, after)
		before = tk
	}
}

func (r *redactor) visitToken(before, tk, after *token.Token) {
	r.trackNesting(tk)

	switch {
	case tk.Type == token.InvalidType:
	case tk.Type == token.MappingKeyType: // "? key", which is not supported
		r.hideValueAfter(tk)
	case after != nil && after.Type == token.MappingValueType:
		if isMappingKey(before, tk) {
			r.visitKey(tk)
		} else {
			r.hideValueAfter(tk)
		}
	case r.subtree != nil && r.subtree.class == classSecret && !isColonAfterSubtreeKey(r.subtree, before, tk):
		if isEnvOrFileReference(tk.Value) {
			r.unredactToken(tk)
		}
	case isPunctuation(tk):
		r.unredactToken(tk)
	case r.mayShowValue(tk) || isAnchorName(before, tk.Value):
		r.unredactToken(tk)
	}
}

// trackNesting updates the number of open brackets, and clears r.subtree if tk is the first token
// after that subtree.
func (r *redactor) trackNesting(tk *token.Token) {
	if tk.Type == token.MappingEndType || tk.Type == token.SequenceEndType {
		r.depth--
	}
	if r.subtree != nil && r.isPastSubtree(tk) {
		r.subtree = nil
		r.lastKeyClass = classSecret
	}
	if tk.Type == token.MappingStartType || tk.Type == token.SequenceStartType {
		r.depth++
	}
}

func (r *redactor) isPastSubtree(tk *token.Token) bool {
	if r.subtree.depth > 0 {
		return r.depth < r.subtree.depth || tk.Type == token.CollectEntryType && r.depth == r.subtree.depth
	}

	if r.depth > 0 || tk.Position.Line <= r.subtree.line {
		return false
	}
	if tk.Type == token.SequenceEntryType {
		// a list may have the same indentation as its key
		return tk.Position.Column < r.subtree.column
	}
	return tk.Position.Column <= r.subtree.column
}

func (r *redactor) visitKey(tk *token.Token) {
	if r.subtree != nil && r.subtree.class == classSecret {
		return
	}

	r.unredactToken(tk)
	if r.subtree != nil { // tk is a column name, even if it equals a config key
		return
	}

	r.lastKeyClass = r.view.classes.of(tk.Value)
	if r.lastKeyClass == classSecret || r.lastKeyClass == classColumns {
		r.subtree = &keySubtree{r.lastKeyClass, tk.Position.Line, tk.Position.Column, r.depth}
	}
}

// hideValueAfter marks the value after tk as secret, so that error messages do not quote it. It is
// called when tk cannot be identified as a config key, so the value could be a password.
func (r *redactor) hideValueAfter(tk *token.Token) {
	if r.subtree == nil || r.subtree.class != classSecret {
		r.subtree = &keySubtree{classSecret, tk.Position.Line, tk.Position.Column, r.depth}
	}
}

// mayShowValue reports whether error messages may quote a scalar value.
func (r *redactor) mayShowValue(tk *token.Token) bool {
	switch {
	case isEnvOrFileReference(tk.Value):
		return true
	case strings.Contains(tk.Value, "-----BEGIN"): // a private key pasted in place of its file name
		return false
	case r.subtree != nil:
		return r.subtree.class == classColumns
	case r.lastKeyClass == classURL:
		return urlHoldsNoSecret(tk.Value)
	}
	return r.lastKeyClass == classPlain && !mayHoldCredentials(tk.Value)
}

// mayHoldCredentials reports whether text may be an address that includes a password, such as
// sasl_ssl://USER:PASSWORD@HOST:PORT in place of HOST:PORT.
func mayHoldCredentials(text string) bool { return strings.Contains(text, "@") }

func (r *redactor) unredactToken(tk *token.Token) {
	text := tk.Value
	switch tk.Type {
	case token.DoubleQuoteType:
		text = `"` + text + `"`
	case token.SingleQuoteType:
		text = "'" + text + "'"
	default:
	}
	r.view.unredact(tk.Position.Line, tk.Position.Column, text)
}

// isMappingKey reports whether tk, which is followed by a colon, is a YAML key rather than part of
// a value. In "password: a: b", the token "password" is a key, but "a" is not.
func isMappingKey(before, tk *token.Token) bool {
	if before == nil || before.Position.Line != tk.Position.Line {
		return true
	}
	switch before.Type {
	case token.SequenceEntryType, token.MappingStartType, token.CollectEntryType, token.SequenceStartType:
		return true
	default:
		return false
	}
}

func isColonAfterSubtreeKey(s *keySubtree, before, tk *token.Token) bool {
	return tk.Type == token.MappingValueType && before != nil &&
		before.Position.Line == s.line && before.Position.Column == s.column
}

// anchorName matches ordinary names of YAML anchors. Error messages quote no other anchor names,
// because an unquoted password that starts with & or * also parses as an anchor or an alias.
var anchorName = regexp.MustCompile(`^[A-Za-z][A-Za-z0-9_-]{0,30}$`)

func isAnchorName(before *token.Token, name string) bool {
	return before != nil && (before.Type == token.AliasType || before.Type == token.AnchorType) && anchorName.MatchString(name)
}

func isPunctuation(tk *token.Token) bool {
	switch tk.Type {
	case token.MappingValueType, token.SequenceEntryType, token.MappingStartType, token.MappingEndType,
		token.SequenceStartType, token.SequenceEndType, token.CollectEntryType, token.LiteralType, token.FoldedType,
		token.AnchorType, token.AliasType, token.MergeKeyType, token.DocumentHeaderType, token.DocumentEndType:
		return true
	default:
		return false
	}
}

// references matches a text that consists only of ${NAME} or ${file:PATH} references. They say
// where a secret is stored, not what it is, so they may be shown.
var references = regexp.MustCompile(`^(\$\{([A-Za-z_][A-Za-z0-9_]*|file:/[^{}\n]*)\})+$`)

func isEnvOrFileReference(text string) bool { return references.MatchString(text) }

// plainLine matches a "key: value" line whose value has no special YAML characters, such as quotes
// or braces.
var plainLine = regexp.MustCompile(`^((?:- )*)([a-z_]+):( [^{}"'#&*!|>%@\x60]*)?$`)

// unredactPlainKeyValueLines chooses what error messages may quote from a file that is not valid
// YAML. It allows only simple "key: value" lines of non-secret settings, and the names of known
// keys. It does not use the YAML tokens, because one misplaced quote can make a secret look like a
// key, or a key look like part of a string.
func (f *redactedFile) unredactPlainKeyValueLines() {
	for i, line := range f.lines {
		text := strings.TrimLeft(string(line), " \t")
		indent := len(line) - len([]rune(text))
		text, _, _ = strings.Cut(text, " #")
		text = strings.TrimRight(text, " \t")

		m := plainLine.FindStringSubmatch(text)
		switch {
		case strings.HasPrefix(text, "#"):
			f.omitCommentFromExcerpts(i+1, indent+1)
		case m != nil && f.classes.of(m[2]) == classPlain && !strings.Contains(m[3], ": "):
			f.unredact(i+1, indent+1, text)
		default:
			key, _, _ := strings.Cut(strings.TrimLeft(text, "- "), ":")
			if f.classes.isKnown(key) {
				at := strings.Index(text, key)
				f.unredact(i+1, indent+1, text[:at]+key+":")
			}
		}
	}
}

// These patterns match the start of a line in a Java .properties file. The first matches any
// "name=". The second matches only the names of Kafka's connection and authentication settings.
// Error messages may quote only those names, because any other "name=" could be a line of a
// multi-line secret.
var (
	properties     = regexp.MustCompile(`^[A-Za-z][A-Za-z0-9_.-]*\s*=`)
	propertyOfAuth = regexp.MustCompile(`^(bootstrap|security|sasl|ssl)(\.[a-z]+)+`)
)

// tryUnredactAsPropertiesFile reports whether the file's text looks like a Java .properties
// file. If so, it allows error messages to quote the names of Kafka's connection and authentication
// settings, such as sasl.mechanism. The values stay hidden.
func (f *redactedFile) tryUnredactAsPropertiesFile(text string) bool {
	if !properties.MatchString(text) {
		return false
	}

	for i, line := range f.lines {
		text := strings.TrimLeft(string(line), " \t")
		if properties.MatchString(text) {
			f.unredact(i+1, len(line)-len([]rune(text))+1, propertyOfAuth.FindString(text))
		}
	}
	return true
}
