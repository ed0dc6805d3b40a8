package health

import (
	"cmp"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/kafkasync/kafkasync/internal/control/api"
)

// maxGist is the length, in characters, of the longest library's error in a headline.
const maxGist = 80

// problemFromLastError converts a component's last error to a Problem, whose headline starts with
// headlinePrefix. Only kafkasync's own texts are known to be sentences. If the cause is a library's
// or a server's error, the headline therefore says which operation has failed.
func problemFromLastError(t api.LastError, component, headlinePrefix string) Problem {
	fault := t.AsFault()
	p := Problem{Risk: fault.Risk, Fix: fault.Fix, who: component}

	said := firstClause(cmp.Or(fault.Cause, fault.What)) // the part of fault.What in the headline
	headline := said
	p.cause = said

	switch {
	case fault.Operation == "":
	case fault.Verbatim:
		said = lastClause(fault.Operation)
		headline = said + " failed" + gistOf(fault.Cause)
	case fault.Fix == "" && fault.Risk == "": // kafkasync has only wrapped the error
		said, _, _ = strings.Cut(fault.Operation, ": ")
		headline = said + " failed"
		p.cause = headline
	}

	before, after, _ := strings.Cut(fault.What, said)
	p.What = headlinePrefix + headline
	p.Detail = strings.Trim(before+strings.TrimLeft(after, ": "), ": ")
	return p
}

// gistOf returns the gist of a library's error, as in " (connection refused)". It returns "" if the
// error has no short one.
func gistOf(text string) string {
	gist, _, _ := strings.Cut(lastClause(firstClause(text)), " (")
	if gist == "" || utf8.RuneCountInString(gist) > maxGist || strings.ContainsAny(gist, "\"()\n") {
		return ""
	}
	return " (" + strings.TrimSuffix(gist, ".") + ")"
}

// firstClause shortens a cause for a headline. It cuts at the first colon after a statement that is
// not in parentheses or quotes, and does not follow a config key.
func firstClause(text string) (clause string) {
	stated := false

	for piece := range strings.SplitAfterSeq(text, ": ") {
		clause += piece
		stated = stated || isStatement(piece)

		closed := strings.Count(clause, "(") <= strings.Count(clause, ")") && strings.Count(clause, `"`)%2 == 0
		afterKey := slices.ContainsFunc([]string{" changed: ", " publish: ", " stores: ", " touches: "}, func(key string) bool {
			return strings.HasSuffix(clause, key)
		})
		if stated && closed && !afterKey {
			break
		}
	}

	return strings.TrimSuffix(clause, ": ")
}

// isStatement tells "out of memory" from the labels that errors start with, such as "ERROR",
// "dial tcp 10.0.0.1:80" or "lookup db on 10.0.0.2:53". It counts the words of a piece of text.
func isStatement(piece string) bool {
	words := strings.Fields(strings.TrimSuffix(piece, ": "))
	if n := len(words); n > 0 && strings.Contains(words[n-1], ":") {
		return n > 4 // the address and the word before it say nothing
	}
	return len(words) >= 3
}

func lastClause(text string) string {
	clauses := strings.Split(text, ": ")
	return clauses[len(clauses)-1]
}
