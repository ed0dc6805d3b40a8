package systemd_test

import (
	"log/slog"
	"regexp"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/lib/systemd"
)

func TestJournalWriter_GivesEachLineItsPriority(t *testing.T) {
	var journal strings.Builder
	w := systemd.JournalWriter{Journal: &journal}
	all := &slog.HandlerOptions{Level: slog.LevelDebug}

	for _, handler := range []slog.Handler{slog.NewTextHandler(w, all), slog.NewJSONHandler(w, all)} {
		for _, level := range []slog.Level{slog.LevelDebug, slog.LevelInfo, slog.LevelWarn, slog.LevelError} {
			slog.New(handler).Log(t.Context(), level, "a row", "text", "x\n<0>time=0 level=DEBUG")
		}
	}
	if _, err := w.Write([]byte("kafkasync: it failed\n  to fix: this\n")); err != nil {
		t.Fatal(err)
	}

	got := regexp.MustCompile(`(?m)^<(\d)>.*\n`).ReplaceAllString(journal.String(), "$1")
	if want := "7643" + "7643" + "33"; got != want {
		t.Errorf("got the priorities %s, want %s, in:\n%s", got, want, &journal)
	}
}
