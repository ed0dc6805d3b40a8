package events

import (
	"regexp"
	"strings"

	"github.com/kafkasync/kafkasync/internal/lib/human"
)

// maxTextRunes limits an event's text, and its detail.
const maxTextRunes = 400

var (
	urlLogin = regexp.MustCompile(`://\S*@`)
	urlQuery = regexp.MustCompile(`(://[^\s?"]*)\?[^\s"]*`)
)

// tidy prepares a text for storage. An error should hold no credentials, but an event outlives
// the error, and so loses the parts of a URL in which they could be.
func tidy(text string) string {
	if strings.Contains(text, "://") {
		text = urlQuery.ReplaceAllString(urlLogin.ReplaceAllString(text, "://"), "$1")
	}
	return human.Abbreviate(text, maxTextRunes)
}
