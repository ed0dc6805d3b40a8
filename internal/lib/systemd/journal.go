package systemd

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"regexp"
	"syscall"
)

// IsJournal reports whether systemd has connected a file to the journal. The variable alone does
// not show that, because a process with another standard error can inherit it.
func IsJournal(f *os.File) bool {
	info, err := f.Stat()
	if err != nil {
		return false
	}

	stat := info.Sys().(*syscall.Stat_t)
	return os.Getenv("JOURNAL_STREAM") == fmt.Sprintf("%d:%d", stat.Dev, stat.Ino)
}

// JournalWriter puts a priority before each line, which the journal removes: see sd-daemon(3). Each
// Write is one record of a handler of package slog. Any other text counts as an error.
type JournalWriter struct{ Journal io.Writer }

var recordLevel = regexp.MustCompile(`^(?:time=\S+ level=|\{"time":"[^"]*","level":")([A-Z]+)`)

func (w JournalWriter) Write(record []byte) (int, error) {
	priority := priorityOf(record)

	var text []byte
	for line := range bytes.Lines(record) {
		text = append(text, priority...)
		text = append(text, line...)
	}

	if _, err := w.Journal.Write(text); err != nil {
		return 0, err
	}
	return len(record), nil
}

func priorityOf(record []byte) string {
	var level string
	if match := recordLevel.FindSubmatch(record); match != nil {
		level = string(match[1])
	}

	switch level {
	case "DEBUG":
		return "<7>"
	case "INFO":
		return "<6>"
	case "WARN":
		return "<4>"
	default:
		return "<3>"
	}
}
