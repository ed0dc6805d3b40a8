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

// commandNames are the first words of kafkasync's commands. They tell a command from a sentence
// whose subject is kafkasync.
const commandNames = "acknowledge|adopt|backfill|check|consume|consumer|demo|dlq|events|gap|init|member|" +
	"pipeline|position|recover|reload|run|status|store|stores|table|version"

// A fix is plain text for a terminal and for the API, with a line for each step. These patterns
// highlight its code by the syntax of SQL and of the shell, and know no English word. Those that
// cut the text search its quote.Mask.
var (
	// SQL runs from its keyword to the end of the line, where it has a semicolon or a comment.
	sqlStatement = regexp.MustCompile(`(?:^|[:,;] )((?:BEGIN;|ALTER|ANALYZE|CALL|CREATE|DROP|FLUSH|GRANT|REVOKE|SELECT|SET) (?:.*?; *-- .*|.*;))$`)
	// A command starts a line, or follows a colon. It ends with the line or its comment, or before
	// punctuation that no command has outside quotes.
	shellCommand = regexp.MustCompile(`(?:^|: )((?:kafkasync (?:` + commandNames + `)|kafka-[a-z-]+\.sh)(?: [^ ]+?)*?(?: # .*)?)($|[;,.] | \()`)

	quotedCommand = regexp.MustCompile("['`](kafkasync [^'`]*)['`]")
)

// splitIntoSteps splits a fix into lines of prose, and the code that an operator can paste.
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
			line, statement = line[:at[2]], line[at[2]:]
		}

		for {
			at := shellCommand.FindStringSubmatchIndex(quote.Mask(line))
			if at == nil {
				break
			}
			say(line[:at[2]])
			paste(line[at[2]:at[3]])
			line = strings.TrimLeft(line[at[3]:], ";,. ")
		}
		say(line)

		if statement != "" {
			paste(statement)
		}
	}
	return all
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
