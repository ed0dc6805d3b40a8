package group

import (
	"strconv"
	"strings"
)

// noteVersion is the first word of a note. Other versions of the program read notes, so a new format needs a new word.
const noteVersion = "1"

// Note returns the text that is committed beside an offset: the id of the partition's topic, and numbers whose meaning the
// caller knows.
func Note(id string, numbers ...int64) string {
	if id == "" {
		id = "-"
	}
	words := []string{noteVersion, id}
	for _, n := range numbers {
		words = append(words, strconv.FormatInt(n, 10))
	}
	return strings.Join(words, " ")
}

// ParseNote parses a text that Note has returned for as many numbers. It returns false for any other text: other tools that commit
// offsets for the group write their own, or none.
func ParseNote(text string, numbers ...*int64) (id string, ok bool) {
	words := strings.Fields(text)
	if len(words) != 2+len(numbers) || words[0] != noteVersion {
		return "", false
	}
	parsed := make([]int64, len(numbers))
	for i, word := range words[2:] {
		var err error
		if parsed[i], err = strconv.ParseInt(word, 10, 64); err != nil {
			return "", false
		}
	}
	for i, n := range parsed {
		*numbers[i] = n
	}
	if words[1] == "-" { // an id may begin with "-"
		return "", true
	}
	return words[1], true
}

// Recreated reports whether a topic was deleted and created again while its id changed from was to is. Brokers before 2.8 have no
// ids, only "".
func Recreated(was, is string) bool { return was != is && was != "" && is != "" }

// idOf returns the id in a note with any numbers, or "" if there is none.
func idOf(note string) string {
	words := strings.Fields(note)
	if len(words) < 2 || words[0] != noteVersion || words[1] == "-" {
		return ""
	}
	return words[1]
}
