package api

import (
	"cmp"
	"strconv"
	"time"
	"unicode/utf8"

	"github.com/kafkasync/kafkasync/internal/lib/quote"
)

// DeadLetter is the letter of one of a consumer's open rows. It is row data.
type DeadLetter struct {
	Topic  string `json:"topic,omitempty"` // the dead-letter topic
	Source string `json:"source"`          // the topic of its message
	Table  string `json:"table"`
	// Key is the row's id. Inexact is set if it was shortened or is no text, and so selects nothing.
	Key     string    `json:"key"`
	Inexact bool      `json:"inexact,omitempty"`
	Sweep   bool      `json:"sweep,omitempty"` // a sweep has failed, and not the row of Key
	Error   string    `json:"error"`
	At      time.Time `json:"at"`
}

// WithKey returns the letter with a key, which may be any bytes. isCut says that it was shortened.
func (d DeadLetter) WithKey(key string, isCut bool) DeadLetter {
	d.Key = key
	d.Inexact = isCut || !utf8.ValidString(key)

	if !utf8.ValidString(key) {
		d.Key = strconv.Quote(key)
	}
	if isCut {
		d.Key += "…"
	}
	return d
}

// ExplainRow asks why a consumer's copy of a row may be stale.
type ExplainRow struct {
	Group string `json:"group"`
	Table string `json:"table"`
	ID    string `json:"id"`
	Hours uint16 `json:"hours,omitempty"` // how far back the messages are read; 0: a day
}

// Period returns how far back the messages are read.
func (e ExplainRow) Period() time.Duration { return time.Duration(cmp.Or(e.Hours, 24)) * time.Hour }

// CommandLine implements Command.
func (e ExplainRow) CommandLine() string {
	since := strconv.Itoa(int(e.Period().Hours())) + "h"
	return quote.Kafkasync("consumer explain", e.Group, e.Table, e.ID).WithFlag("--since", since).String()
}

// RowStory is the answer to an ExplainRow.
type RowStory struct {
	Messages    []RowMessage `json:"messages"` // the newest, oldest first
	DeadLetters []DeadLetter `json:"dead_letters"`
	Resend      string       `json:"resend"` // the command that sends the row again
}

// RowMessage is a message about a row.
type RowMessage struct {
	Topic     string    `json:"topic"`
	Partition int32     `json:"partition"`
	Offset    int64     `json:"offset"`
	Op        string    `json:"op"`
	Committed time.Time `json:"committed,omitzero"`
	Passed    bool      `json:"passed"` // the consumer has committed a later offset
}

// SettleLetters redrives or discards open dead letters of a consumer: those of Key, or All.
type SettleLetters struct {
	Group   string `json:"group"`
	Topic   string `json:"topic"`             // the dead-letter topic
	Discard bool   `json:"discard,omitempty"` // follows from the route

	Source string `json:"source,omitempty"`
	Table  string `json:"table,omitempty"`
	Key    string `json:"key,omitempty"`
	All    bool   `json:"all,omitempty"`
}

// CommandLine implements Command.
func (s SettleLetters) CommandLine() string {
	name := "dlq redrive"
	if s.Discard {
		name = "dlq discard"
	}

	return quote.Kafkasync(name, s.Topic).WithFlag("--consumer", s.Group).
		WithFlag("--topic", s.Source).WithFlag("--table", s.Table).WithFlag("--key", s.Key).WithFlagIf(true, "--yes").String()
}

// SkipMessage moves a stopped consumer past its next message of a partition.
type SkipMessage struct {
	Group     string `json:"group"`
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Offset    int64  `json:"offset"`
}

// CommandLine implements Command.
func (s SkipMessage) CommandLine() string {
	return quote.Kafkasync("consumer skip", s.Group).WithFlag("--topic", s.Topic).
		WithFlag("--partition", strconv.Itoa(int(s.Partition))).WithFlag("--offset", strconv.FormatInt(s.Offset, 10)).String()
}
