package setup

import (
	"context"
	"strings"

	"github.com/kafkasync/kafkasync/internal/datapath/route"
)

// chooseTopicPrefix sets the prefix of the draft's topics, if the user wants one.
func (i *Init) chooseTopicPrefix(ctx context.Context, d *configDraft) (err error) {
	const question = "Prefix for the topics, such as shop for shop.products; by default, a topic has its table's name"

	if i.TopicPrefix == "" && i.offersOptions && len(d.Brokers) > 0 {
		answer, err := i.askUntilValid(ctx, question, none, func(answer string) error {
			_, err := parseTopicPrefix(answer)
			return err
		})
		if answer != none {
			i.TopicPrefix = answer
		}
		if err != nil {
			return err
		}
	}

	d.topicPrefix, err = parseTopicPrefix(i.TopicPrefix)
	return err
}

// parseTopicPrefix returns a prefix that ends with a separator, or "".
func parseTopicPrefix(text string) (string, error) {
	switch {
	case text == "":
		return "", nil
	case !route.IsValidTopicName(text):
		return "", usageErrorf("%q cannot begin a topic's name: use the characters a-z, A-Z, 0-9, ., _ and -", text)
	case strings.TrimRight(text, "._-") == text:
		return text + ".", nil
	}
	return text, nil
}

// topicTemplate returns the value of a rule's key topic, or "" for the default.
func (d *configDraft) topicTemplate(needsSchema bool) string {
	switch {
	case needsSchema:
		return d.topicPrefix + "{schema}.{table}"
	case d.topicPrefix != "":
		return d.topicPrefix + "{table}"
	}
	return ""
}
