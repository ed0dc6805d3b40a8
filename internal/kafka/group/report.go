package group

import (
	"regexp"
	"strconv"
	"strings"
)

// Report is the metadata that package consumer commits with a partition's offset. The nodes read
// it, so that a consumer needs no address of a node. It never holds row data.
//
// Its text is four fixed words, and then one word for each further field that is set.
type Report struct {
	// TopicID reveals whether the topic was recreated.
	TopicID string
	// Partitions and StartTime say where to start in a partition without a committed offset. One
	// that existed when the group first read the topic is read from StartTime, and one that was
	// added later from its beginning.
	Partitions int64 // of the topic, when the group first read it
	StartTime  int64 // in Unix milliseconds; 0 means earliest

	// A consumer that wants all rows lacks the messages before these offsets. Both stay in later
	// commits, so only an increase is news.
	NewAt  int64 // where the group began, because the topic had lost its beginning
	LostTo int64 // where it resumed, because its unread messages were deleted

	// SkippedTo is where an operator has moved the group, in exchange for a rebuild. It stays too.
	SkippedTo int64
	// Sync says that the handler needs only the current rows, so a rebuild can replace its messages.
	Sync bool

	DeadLetters   string // the dead-letter topic
	LettersDenied bool   // the consumer may not read that topic
	Blocked       bool   // the message at the committed offset keeps failing
	IgnoresSweeps bool   // rows that were deleted without a message stay in the destination
	OwnOffsets    bool   // the offsets that count are in the application's database

	// OnChange says that the handler acts on changes, which no rebuild brings back. It has had the
	// messages before ReadTo, so a committed offset beyond that is somebody's skip.
	OnChange bool
	ReadTo   int64
}

// The names of the further words. They are stored in Kafka.
const (
	wordNewAt         = "new"
	wordLostTo        = "lost"
	wordSkippedTo     = "skipped"
	wordSync          = "sync"
	wordDeadLetters   = "dead-letters"
	wordLettersDenied = "letters-denied"
	wordBlocked       = "blocked"
	wordIgnoresSweeps = "ignores-sweeps"
	wordOwnOffsets    = "own-offsets"
	wordOnChange      = "on-change"
)

func (r Report) String() string {
	text := FormatMetadata(r.TopicID, r.Partitions, r.StartTime)
	add := func(isSet bool, word string) {
		if isSet {
			text += " " + word
		}
	}

	add(r.NewAt > 0, wordNewAt+"="+strconv.FormatInt(r.NewAt, 10))
	add(r.LostTo > 0, wordLostTo+"="+strconv.FormatInt(r.LostTo, 10))
	add(r.SkippedTo > 0, wordSkippedTo+"="+strconv.FormatInt(r.SkippedTo, 10))
	add(r.Sync, wordSync)
	add(r.DeadLetters != "", wordDeadLetters+"="+r.DeadLetters)
	add(r.LettersDenied, wordLettersDenied)
	add(r.Blocked, wordBlocked)
	add(r.IgnoresSweeps, wordIgnoresSweeps)
	add(r.OwnOffsets, wordOwnOffsets)
	add(r.OnChange, wordOnChange+"="+strconv.FormatInt(r.ReadTo, 10))
	return text
}

// ParseReport is the inverse of Report.String. It returns false for the metadata of any other
// program, and ignores the further words that it cannot read.
func ParseReport(text string) (r Report, ok bool) {
	const fixedWords = 4
	words := strings.Fields(text)
	if len(words) < fixedWords {
		return r, false
	}

	r.TopicID, ok = ParseMetadata(strings.Join(words[:fixedWords], " "), &r.Partitions, &r.StartTime)
	if !ok {
		return r, false
	}

	for _, word := range words[fixedWords:] {
		if word[0] >= '0' && word[0] <= '9' { // the delayer's metadata
			return Report{}, false
		}
		r.setWord(word)
	}
	return r, true
}

func (r *Report) setWord(word string) {
	name, value, _ := strings.Cut(word, "=")
	offset, _ := strconv.ParseInt(value, 10, 64)

	switch name {
	case wordNewAt:
		r.NewAt = max(0, offset)
	case wordLostTo:
		r.LostTo = max(0, offset)
	case wordSkippedTo:
		r.SkippedTo = max(0, offset)
	case wordSync:
		r.Sync = true
	case wordDeadLetters:
		if IsTopicName(value) {
			r.DeadLetters = value
		}
	case wordLettersDenied:
		r.LettersDenied = true
	case wordBlocked:
		r.Blocked = true
	case wordIgnoresSweeps:
		r.IgnoresSweeps = true
	case wordOwnOffsets:
		r.OwnOffsets = true
	case wordOnChange:
		r.OnChange = true
		r.ReadTo = max(0, offset)
	}
}

var topicName = regexp.MustCompile(`^[a-zA-Z0-9._-]{1,249}$`)

// IsTopicName reports whether Kafka allows the characters and the length of a topic's name.
func IsTopicName(name string) bool { return topicName.MatchString(name) }

// generatedName matches the names that no consumer will use again, and kafkasync's own groups,
// which notice expired offsets themselves.
var generatedName = regexp.MustCompile(
	`^(console|perf)-consumer-\d+$` + // Kafka's tools
		`|(?i:[0-9a-f]{10})` + // a UUID, a hash or a Unix time
		`|-[b-df-hj-np-tv-z2-9]{8,10}-[b-df-hj-np-tv-z2-9]{5}$` + // a pod of a Kubernetes Deployment
		`|-store-.+-\d{8}-\d{6}$|-delayer-\d+$`)

// IsGeneratedName reports whether the nodes never remember a group, and so never rebuild it.
func IsGeneratedName(name string) bool { return generatedName.MatchString(name) }
