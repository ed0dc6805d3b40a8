package web

import (
	"regexp"
	"strings"

	"github.com/kafkasync/kafkasync/internal/lib/quote"
)

// step is one part of an error's suggested fix on the status page: a line of prose, or a code block
// to paste.
type step struct {
	Paste string // commands, SQL statements or config lines; "" for prose
	Prose []span
}

// span is a run of plain text or inline code within a sentence.
type span struct {
	Text   string
	Quoted bool // shown as inline code
}

// These patterns find the commands and SQL statements in an error's suggested remedy (fix), which
// is plain text for a terminal, without markup. Those that cut the text search its quote.Mask.
var (
	// In a line of the remedy text, an SQL statement runs from its keyword to the end of the
	// line. The line must end with a semicolon, or with a semicolon and an SQL comment.
	sqlStatement = regexp.MustCompile(`(^|[:,;] (?:or )?)((?:ALTER|ANALYZE|CALL|CREATE|DROP|FLUSH|GRANT|REVOKE|SELECT|SET) (?:.*?; *-- .*|.*;))$`)
	// A shell command starts at the beginning of the text or after ": ". It runs to the end of
	// the text, or to a remark in parentheses.
	shellCommand  = regexp.MustCompile(`(^|: )((?:kafkasync|kafka-[a-z-]+\.sh) [^(#]*?(?: # .*)?)( \(.*)?$`)
	quotedCommand = regexp.MustCompile("['`](kafkasync [^'`]*)['`]")
	nextCase      = regexp.MustCompile(`; ((?:or|if|else|otherwise|then)\b)`)
)

// splitIntoSteps splits an error's suggested remedy into sentences and code blocks for the status
// page. Each clause that starts with a word such as "or", "if" or "then" becomes its own step, and
// so do commands and SQL statements that the user can paste.
func splitIntoSteps(fix string) (all []step) {
	paste := func(text string) {
		if last := len(all) - 1; last >= 0 && all[last].Paste != "" {
			all[last].Paste += "\n" + text
		} else {
			all = append(all, step{Paste: text})
		}
	}
	say := func(text string) {
		if text = strings.TrimSpace(text); text != "" {
			all = append(all, step{Prose: splitAtCommands(text)})
		}
	}

	for _, line := range quote.Lines(fix) {
		// The line is YAML, whose indentation matters, or an SQL comment.
		if strings.HasPrefix(line, " ") || strings.HasPrefix(line, "-") {
			paste(line)
			continue
		}

		statement := ""
		if at := sqlStatement.FindStringSubmatchIndex(quote.Mask(line)); at != nil {
			line, statement = line[:at[3]], line[at[4]:]
		}

		for _, clause := range splitIntoClauses(line) {
			masked := quote.Mask(clause)
			at := shellCommand.FindStringSubmatchIndex(masked)
			if at == nil || isProse(masked[at[4]:at[5]]) {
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

// splitIntoClauses splits a line before each further case.
func splitIntoClauses(line string) (all []string) {
	from := 0
	for _, at := range nextCase.FindAllStringSubmatchIndex(quote.Mask(line), -1) {
		all = append(all, line[from:at[0]])
		from = at[2]
	}
	return append(all, line[from:])
}

// splitAtCommands splits a sentence at the commands that it quotes.
func splitAtCommands(sentence string) (all []span) {
	from := 0
	for _, at := range quotedCommand.FindAllStringSubmatchIndex(sentence, -1) {
		all = append(all, span{Text: sentence[from:at[0]]}, span{Text: sentence[at[2]:at[3]], Quoted: true})
		from = at[1]
	}
	return append(all, span{Text: sentence[from:]})
}

// isProse reports whether text is prose, such as "kafkasync check prints the statement", rather
// than a command.
func isProse(text string) bool {
	text, _, _ = strings.Cut(text, " # ")
	return strings.Contains(text, " the ") || strings.Contains(text, ", ") || strings.Contains(text, "; ")
}
