package mysql

import (
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

// The error is detected before the server is contacted.
func TestSource_StopsOnPostgresPosition(t *testing.T) {
	s, err := New(Config{Flavour: MariaDB, URL: "mariadb://cdc@127.0.0.1:1/", ServerID: 1},
		Options{Pipeline: "shop", Selector: sourcetest.Selector{}, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	const at = "7380012345678901234:1:0/16B3748"

	_, opened := s.Open(t.Context(), at, sourcetest.NewStateAfterCrashInSetup())
	_, guarded := s.CheckLogRetained(t.Context(), at, time.Now())

	for name, err := range map[string]error{"Open": opened, "CheckLogRetained": guarded} {
		if kafkasync.ClassOf(err) != kafkasync.Stop ||
			!strings.Contains(err.Error(), "is now mariadb, but the stored position is from a different kind") ||
			!strings.Contains(err.Error(), "kafkasync recover shop --new-slot") {
			t.Errorf("%s: got %v, want a stop with the command that starts over", name, err)
		}
	}
}
