package machine

import (
	"os"
	"testing"
	"time"
)

func TestParseCPUTime_HandlesParenthesesInName(t *testing.T) {
	text := "4711 (post) gres: x) S 1 4711 4711 0 -1 4194304 100 0 0 0 250 50 0 0 20 0 1 0 100 1000 10\n"
	got, err := parseCPUTime(text)
	if want := 3 * time.Second; got != want || err != nil {
		t.Errorf("got %v, %v, want %v", got, err, want)
	}

	if _, err := parseCPUTime("4711 (x) S 1\n"); err == nil {
		t.Error("got no error for a line that is cut short, want one")
	}
}

func TestParseBusyTime_ExcludesIdleTime(t *testing.T) {
	got, err := parseBusyTime("cpu  100 10 30 9000 500 5 5 7 0 0\ncpu0 50 5 15 4500 250 2 3 4 0 0\n")
	if want := 1500 * time.Millisecond; got != want || err != nil {
		t.Errorf("got %v, %v, want %v", got, err, want)
	}

	if _, err := parseBusyTime("intr 1 2 3 4 5 6 7 8\n"); err == nil {
		t.Error("got no error for another line, want one")
	}
}

func TestCPUTime_GrowsWithWork(t *testing.T) {
	before, err := CPUTime(os.Getpid())
	if err != nil {
		t.Fatal(err)
	}

	for deadline := time.Now().Add(time.Minute); ; {
		now, err := CPUTime(os.Getpid())
		if err != nil {
			t.Fatal(err)
		}
		if now > before {
			return
		}
		if time.Now().After(deadline) {
			t.Fatalf("got %v after a minute of work, want more than %v", now, before)
		}
	}
}
