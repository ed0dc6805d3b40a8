package config

import (
	"fmt"
	"slices"
	"strings"
	"unicode"
)

// redactedFile holds the text of the config file, and tracks which characters error messages may
// quote. All characters are hidden until unredact marks them as harmless. So a wrong token
// position, or a file that is not YAML, can only hide too much, never reveal a secret.
type redactedFile struct {
	lines   [][]rune
	state   [][]visibility
	classes redactionClasses
}

type visibility byte

const (
	hidden visibility = iota
	shown
	comment
)

func newRedactedFile(source string) *redactedFile {
	v := &redactedFile{classes: redactionClasses{}}
	v.classes.add(fileKeys().keys)

	for line := range strings.SplitSeq(source, "\n") {
		runes := []rune(line)
		v.lines = append(v.lines, runes)
		v.state = append(v.state, make([]visibility, len(runes)))
	}
	return v
}

// unredact allows error messages to quote the given text. It does nothing unless the config file
// has that text at this line and column, both counted from 1.
func (f *redactedFile) unredact(line, column int, text string) {
	runes := []rune(text)
	if line < 1 || line > len(f.lines) || column < 1 || len(f.lines[line-1]) < column-1+len(runes) {
		return
	}
	if !slices.Equal(f.lines[line-1][column-1:][:len(runes)], runes) {
		return
	}

	for i := range runes {
		f.state[line-1][column-1+i] = shown
	}
}

// line returns the text of a line without its indentation. Line numbers start at 1.
func (f *redactedFile) line(number int) string {
	if number < 1 || number > len(f.lines) {
		return ""
	}
	return strings.TrimLeft(string(f.lines[number-1]), " \t")
}

// omitCommentFromExcerpts marks the YAML comment that begins at this line and column, so that error
// messages do not quote it.
func (f *redactedFile) omitCommentFromExcerpts(line, column int) {
	if line < 1 || line > len(f.lines) || column < 1 || column > len(f.lines[line-1]) || f.lines[line-1][column-1] != '#' {
		return
	}
	for i := column - 1; i < len(f.lines[line-1]); i++ {
		f.state[line-1][i] = comment
	}
}

// excerptAt returns the part of the config file that an error message quotes: one preceding line
// for context, the given line, and a caret under the given column. The context is the nearest
// earlier line that is neither blank nor only a comment.
func (f *redactedFile) excerptAt(line, column int) string {
	if f == nil || line > len(f.lines) || len(f.lines[line-1]) > maxExcerpt {
		return ""
	}

	var out []string
	for before := line - 1; before >= 1 && len(f.lines[before-1]) <= maxExcerpt; before-- {
		if text, _ := f.renderLine(before, 1); text != "" {
			out = append(out, fmt.Sprintf("  %4d | %s", before, text))
			break
		}
	}

	text, caret := f.renderLine(line, column)
	out = append(out, strings.TrimRight(fmt.Sprintf("  %4d | %s", line, text), " "), "       | "+caret+"^")
	return strings.Join(out, "\n")
}

// renderLine returns a redacted line, and the whitespace that aligns a caret with the column. Each
// hidden span becomes "***", so that its length is not revealed.
func (f *redactedFile) renderLine(line, column int) (text, blanks string) {
	var out []rune
	caret := -1
	runes, state := f.lines[line-1], f.state[line-1]

	for i := 0; i < len(runes); {
		if caret < 0 && i >= column-1 {
			caret = len(out)
		}
		switch {
		case state[i] == comment:
			i++
		case state[i] == shown || unicode.IsSpace(runes[i]):
			out = append(out, runes[i])
			i++
		default:
			out = append(out, '*', '*', '*')
			i = f.endOfRedactedSpan(line, i)
		}
	}

	text = strings.TrimRightFunc(string(out), unicode.IsSpace)
	if caret < 0 {
		caret = len([]rune(text))
	}
	for _, c := range out[:caret] {
		if c != '\t' {
			c = ' '
		}
		blanks += string(c)
	}
	return text, blanks
}

// endOfRedactedSpan returns the index just past the redacted text that begins at index i of the
// line. Spaces between redacted words count as part of that text, so that an excerpt does not
// reveal how many words a secret has.
func (f *redactedFile) endOfRedactedSpan(line, i int) int {
	runes, state := f.lines[line-1], f.state[line-1]
	end := i
	for ; i < len(runes) && state[i] == hidden; i++ {
		if !unicode.IsSpace(runes[i]) {
			end = i + 1
		}
	}
	return end
}
