// Package chunk splits a long text into passages for an embedding model.
//
// A chunk ends at the best boundary within its size: a heading, else a paragraph, a sentence, and
// so on. Among boundaries of one kind, a hash of the following bytes decides. Two versions of a
// text therefore soon choose the same boundary after an edit, and share all later chunks.
//
// The output is a stored format: if it changes, users pay for their embeddings again. That also
// applies to an update of the sentence library.
package chunk

import (
	"iter"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/cespare/xxhash/v2"
	"github.com/clipperhouse/uax29/v2/sentences"
)

const (
	// MinSize is the smallest size that Split supports.
	MinSize = 64
	// lookahead is how many bytes after a boundary decide on its rank.
	lookahead = 32
	maxRun    = 32 // see forSegmenting
	spaces    = " \t\r\n"
)

// The kinds of boundary, from worst to best.
const (
	character = iota + 1
	word
	line
	sentence
	item // a list item, a table row, or a sentence that begins a line
	paragraph
	heading // in Markdown
)

// Split yields the chunks of text with their byte offsets. A chunk has at most size bytes. Only
// the white space between chunks is omitted.
func Split(text string, size int) iter.Seq2[int, string] {
	return func(yield func(int, string) bool) {
		whole := strings.TrimRight(text, spaces)
		for rest := strings.TrimLeft(whole, spaces); rest != ""; {
			end := len(rest)
			if end > size {
				end = firstCut(rest, size)
			}
			if !yield(len(whole)-len(rest), strings.TrimRight(rest[:end], spaces)) {
				return
			}
			rest = strings.TrimLeft(rest[end:], spaces)
		}
	}
}

// firstCut returns where the second chunk of a text begins. The text is longer than size.
func firstCut(text string, size int) int {
	c := cut{text: text[:min(len(text), size+lookahead)], least: size / 5, most: size, at: size}
	c.offerLines()
	if c.kind < paragraph {
		c.offerSentences()
	}

	for at := c.least; at <= c.most && c.kind <= word; at++ {
		if isSpace(text[at-1]) && !isSpace(text[at]) {
			c.offer(at, word)
		} else {
			c.offer(at, character)
		}
	}
	return c.at
}

// cut is the search for the best boundary between two offsets of a text.
type cut struct {
	text        string
	least, most int

	at, kind int // the best so far
	hash     uint64
}

func (c *cut) offer(at, kind int) {
	if at < c.least || at > c.most || kind < c.kind || !utf8.RuneStart(c.text[at]) {
		return
	}
	if hash := xxhash.Sum64String(c.text[at:min(len(c.text), at+lookahead)]); kind > c.kind || hash >= c.hash {
		c.at = at
		c.kind = kind
		c.hash = hash
	}
}

func (c *cut) offerLines() {
	var end int
	var afterBlank, afterHeading bool
	for text := range strings.Lines(c.text) {
		end += len(text)
		text = strings.TrimLeft(text, spaces)
		if text == "" {
			afterBlank = true
			continue
		}

		kind := line
		isHeading := strings.HasPrefix(strings.TrimLeft(text, "#"), " ")
		switch {
		case afterHeading: // a heading belongs to the text below
		case isHeading:
			kind = heading
		case afterBlank:
			kind = paragraph
		case strings.ContainsAny(text[:1], "-*|"):
			kind = item
		}

		c.offer(end-len(text), kind)
		afterBlank = false
		afterHeading = isHeading
	}
}

func (c *cut) offerSentences() {
	for all := sentences.FromBytes(forSegmenting(c.text)); all.Next(); {
		if at := all.End(); c.text[at-1] == '\n' {
			c.offer(at, item)
		} else {
			c.offer(at, sentence)
		}
	}
}

// forSegmenting returns a copy of text with the same offsets, for the sentence library.
//
// It has no line breaks: Unicode ends a sentence at each, but many texts are wrapped at a fixed
// width. And a digit interrupts long runs without a letter, because the library takes quadratic
// time for the spaces and brackets after a period.
func forSegmenting(text string) []byte {
	out := []byte(text)
	run := 0
	for at, r := range text {
		run++
		switch {
		case unicode.IsLetter(r):
			run = 0
		case run%maxRun == 0:
			_, width := utf8.DecodeRuneInString(text[at:])
			copy(out[at:at+width], "0000")
		case r == '\r', r == '\n':
			out[at] = ' '
		}
	}
	return out
}

func isSpace(b byte) bool { return strings.IndexByte(spaces, b) >= 0 }
