package web

import (
	"regexp"
	"strings"
)

// step is a part of a fix on the page: a line of prose, or lines to paste.
type step struct {
	Paste string // commands, statements or lines for the file; "" for prose
	Prose []words
}

// words are a piece of a sentence.
type words struct {
	Text   string
	Quoted bool // a command that the sentence names
}

// fixReader finds in the text of a fix what can be pasted. A fix is written for a terminal, which has one font.
type fixReader struct {
	statement, command, quoted, nextCase *regexp.Regexp
}

func newFixReader() fixReader {
	return fixReader{
		// SQL goes on to the end of the line, which is a semicolon or a comment.
		statement: regexp.MustCompile(`(^|[:,;] (?:or )?)((?:ALTER|ANALYZE|CALL|CREATE|DROP|FLUSH|GRANT|REVOKE|SELECT|SET) (?:.*?; *-- .*|.*;))$`),
		// A command begins a clause and ends it, or a remark in brackets follows.
		command:  regexp.MustCompile(`(^|: )((?:kafkasync|kafka-[a-z-]+\.sh) [^(#]*?(?: # .*)?)( \(.*)?$`),
		quoted:   regexp.MustCompile("['`](kafkasync [^'`]*)['`]"),
		nextCase: regexp.MustCompile(`; ((?:or|if|else|otherwise|then)\b)`),
	}
}

// steps returns a fix with each of its cases on a line of its own, and with what can be pasted apart from the prose.
func (r fixReader) steps(fix string) (all []step) {
	paste := func(text string) {
		if last := len(all) - 1; last >= 0 && all[last].Paste != "" {
			all[last].Paste += "\n" + text
		} else {
			all = append(all, step{Paste: text})
		}
	}
	say := func(text string) {
		if text = strings.TrimSpace(text); text != "" {
			all = append(all, step{Prose: r.words(text)})
		}
	}
	for line := range strings.SplitSeq(fix, "\n") {
		if strings.HasPrefix(line, " ") || strings.HasPrefix(line, "-") { // YAML, whose blanks count, or a comment of SQL
			paste(line)
			continue
		}
		statement := ""
		if at := r.statement.FindStringSubmatchIndex(line); at != nil {
			line, statement = line[:at[3]], line[at[4]:]
		}
		for clause := range strings.SplitSeq(r.nextCase.ReplaceAllString(line, "\n$1"), "\n") {
			at := r.command.FindStringSubmatchIndex(clause)
			if at == nil || isSentence(clause[at[4]:at[5]]) {
				say(clause)
				continue
			}
			say(clause[:at[3]])
			paste(clause[at[4]:at[5]])
			say(clause[at[5]:])
		}
		if statement != "" {
			paste(statement)
		}
	}
	return all
}

// words cuts a sentence around the commands that it quotes.
func (r fixReader) words(sentence string) (all []words) {
	from := 0
	for _, at := range r.quoted.FindAllStringSubmatchIndex(sentence, -1) {
		all = append(all, words{Text: sentence[from:at[0]]}, words{Text: sentence[at[2]:at[3]], Quoted: true})
		from = at[1]
	}
	return append(all, words{Text: sentence[from:]})
}

// isSentence tells "kafkasync check prints the statement" from a command.
func isSentence(text string) bool {
	text, _, _ = strings.Cut(text, " # ")
	return strings.Contains(text, " the ") || strings.Contains(text, ", ") || strings.Contains(text, "; ")
}
