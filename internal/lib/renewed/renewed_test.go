package renewed_test

import (
	"errors"
	"testing"

	"github.com/kafkasync/kafkasync/internal/lib/renewed"
)

func TestFileCache_KeepsLastContentAndWarnsOnceWhileFilesAreUnreadable(t *testing.T) {
	var now string
	var unreadable error
	warnings := 0
	files := renewed.New("start", func() (string, error) { return now, unreadable }, func(error) { warnings++ })

	for _, step := range []struct {
		now      string
		err      error
		want     string
		warnings int
	}{
		{"", errors.New("no such file"), "start", 1},
		{"second", nil, "second", 1},
		{"", errors.New("no such file"), "second", 2},
		{"", errors.New("no such file"), "second", 2},
		{"third", nil, "third", 2},
	} {
		now, unreadable = step.now, step.err
		if got := files.Reload(); got != step.want || warnings != step.warnings {
			t.Errorf("got %q and %d warnings, want %q and %d", got, warnings, step.want, step.warnings)
		}
	}
}
