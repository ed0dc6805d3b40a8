package main_test

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"
	"sync/atomic"
	"testing"

	"golang.org/x/sys/unix"

	main "github.com/kafkasync/kafkasync/cmd/kafkasync"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
)

// openTerminal returns both ends of a pseudo-terminal with 80 columns and the given rows.
func openTerminal(t *testing.T, rows uint16) (outer, inner *os.File) {
	t.Helper()
	outer, err := os.OpenFile("/dev/ptmx", os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = outer.Close() })

	number, err := unix.IoctlGetInt(int(outer.Fd()), unix.TIOCGPTN)
	if err != nil {
		t.Fatal(err)
	}
	if err := unix.IoctlSetPointerInt(int(outer.Fd()), unix.TIOCSPTLCK, 0); err != nil {
		t.Fatal(err)
	}

	inner, err = os.OpenFile(fmt.Sprintf("/dev/pts/%d", number), os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = inner.Close() })
	if err := unix.IoctlSetWinsize(int(inner.Fd()), unix.TIOCSWINSZ, &unix.Winsize{Col: 80, Row: rows}); err != nil {
		t.Fatal(err)
	}
	return outer, inner
}

func TestStatusWatch_PreservesScrollback(t *testing.T) {
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()

	var asked atomic.Int32
	address := serveNode(t, func(w http.ResponseWriter, r *http.Request) {
		if asked.Add(1) > 2 {
			interrupt()
			return
		}
		statusHandler(t, unhealthyStatus())(w, r)
	})

	outer, inner := openTerminal(t, 10)
	drawn := make(chan string)
	go func() {
		text, _ := io.ReadAll(outer) // ends with an error once the inner end is closed
		drawn <- string(text)
	}()

	if exit := main.Run(ctx, []string{"status", "--watch", "--address", address}, inner, inner); exit != 0 {
		t.Errorf("got exit %d, want 0", exit)
	}
	_ = inner.Close()
	text := <-drawn

	watched, after, left := strings.Cut(text, "\x1b[?1049l")
	if !strings.HasPrefix(text, "\x1b[?1049h") || !left || strings.Contains(text, "\x1b[3J") {
		t.Errorf("got %q, want the alternate screen, and the scrollback not erased", text)
	}

	inspections := strings.Split(watched, "\x1b[H")[1:]
	if len(inspections) != 2 {
		t.Fatalf("got %d screen updates, want 2", len(inspections))
	}
	for _, inspect := range inspections {
		rows := strings.Count(inspect, "\n") + 1
		if rows > 10 || !strings.HasPrefix(inspect, "Pipeline billing has stopped") ||
			!strings.Contains(inspect, "more: enlarge the window") {
			t.Errorf("got %d rows, %q, want the verdict first in at most 10 rows, and how much is left out",
				rows, inspect)
		}
	}

	if !strings.HasPrefix(after, "Pipeline billing has stopped") || !strings.Contains(after, "bravo") {
		t.Errorf("got %q after the end, want the whole last status", after)
	}
}

func TestCheck_CollapsesPassedChecksOnlyInTerminal(t *testing.T) {
	path := configFileWithBroker(t, startKafka(t),
		"http: {listen: '"+devtest.FreeAddress(t)+"'}", "data_dir: '"+t.TempDir()+"'")

	inTerminal := func(flags ...string) string {
		outer, inner := openTerminal(t, 10)
		drawn := make(chan string)
		go func() {
			text, _ := io.ReadAll(outer) // ends with an error once the inner end is closed
			drawn <- string(text)
		}()
		if exit := main.Run(t.Context(), append([]string{"check", "-c", path}, flags...), inner, inner); exit != 1 {
			t.Errorf("got exit %d, want 1 for the missing database", exit)
		}
		_ = inner.Close()
		return <-drawn
	}

	got := inTerminal()
	if !strings.HasPrefix(got, "P04  error") || strings.Contains(got, "C02") || !strings.Contains(got, "1 error, ") {
		t.Errorf("got %q, want the error first, no passed check, and the totals", got)
	}

	for _, got := range []string{inTerminal("--all"), runCommand(t.Context(), "check", "-c", path).stdout} {
		if passed := strings.Index(got, "C02  ok"); passed < 0 || strings.Index(got, "P04  error") < passed {
			t.Errorf("got %q, want the passed checks, then the error", got)
		}
	}
}
