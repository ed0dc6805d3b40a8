package group

import (
	"cmp"
	"strconv"
	"strings"
)

// metadataVersion is the first word of the commit metadata. The metadata is stored in Kafka, so a
// new format needs a new version.
const metadataVersion = "1"

// FormatMetadata formats the metadata that is committed with an offset: the topic ID, followed by
// numbers that the caller defines.
func FormatMetadata(id string, numbers ...int64) string {
	words := []string{metadataVersion, cmp.Or(id, "-")}
	for _, n := range numbers {
		words = append(words, strconv.FormatInt(n, 10))
	}
	return strings.Join(words, " ")
}

// ParseMetadata is the inverse of FormatMetadata. It returns the topic ID, and stores the integers
// that follow the ID through the given pointers. It returns false unless there is exactly one
// integer per pointer. It also returns false for any other format, such as the metadata of other
// tools that commit offsets for the group.
func ParseMetadata(text string, numbers ...*int64) (id string, ok bool) {
	words := strings.Fields(text)
	if len(words) != 2+len(numbers) || words[0] != metadataVersion {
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
	return topicIDFromMetadata(text), true
}

// TopicRecreated reports whether two IDs of a topic differ, which means that the topic was deleted
// and recreated. An empty ID proves nothing, because brokers before 2.8 have no topic IDs.
func TopicRecreated(oldID, newID string) bool { return oldID != newID && oldID != "" && newID != "" }

// topicIDFromMetadata returns the topic ID in commit metadata, or "" if there is none.
func topicIDFromMetadata(metadata string) string {
	words := strings.Fields(metadata)
	if len(words) < 2 || words[0] != metadataVersion || words[1] == "-" { // an id may begin with "-"
		return ""
	}
	return words[1]
}
