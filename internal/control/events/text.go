package events

import (
	"regexp"
	"strings"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/lib/human"
)

// maxTextRunes limits an event's text, and its detail.
const maxTextRunes = 400

var (
	// namedRow matches an id or a key and what follows, because nothing marks the end of an id.
	namedRow = regexp.MustCompile(`(?is)\b((?:the|reading|sample|after) (?:document|row|key|id) |key \().*`)
	// The quotations run to the last quote, because servers do not escape those in a value.
	doubleQuoted = regexp.MustCompile(`(?s)"(?:.*"|.*)`)
	singleQuoted = regexp.MustCompile(`(?s)(^|\PL)'(?:.*'|.*)`)

	urlLogin = regexp.MustCompile(`://\S*@`)
	urlQuery = regexp.MustCompile(`(://[^\s?"]*)\?[^\s"]*`)
)

// withoutRowData hides the parts of a headline that can come from a row.
func withoutRowData(text string) string {
	text = namedRow.ReplaceAllString(api.OmitQuotedResponse(text), "${1}...")
	text = doubleQuoted.ReplaceAllString(text, `"..."`)
	return singleQuoted.ReplaceAllString(text, "${1}'...'")
}

// tidy prepares a text for storage. An error should hold no credentials, but an event outlives
// the error, and so loses the parts of a URL in which they could be.
func tidy(text string) string {
	if strings.Contains(text, "://") {
		text = urlQuery.ReplaceAllString(urlLogin.ReplaceAllString(text, "://"), "$1")
	}
	return human.Abbreviate(text, maxTextRunes)
}

func joinNonEmpty(first, second string) string {
	if first == "" || second == "" {
		return first + second
	}
	return first + ": " + second
}
