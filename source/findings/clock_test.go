package findings

import (
	"strings"
	"testing"
	"time"
)

func TestCheckClock_NamesOffsetAndDirection(t *testing.T) {
	for offset, want := range map[time.Duration]string{
		-time.Second:     "agree",
		-5 * time.Second: "by 5s: the server is behind",
		90 * time.Second: "by 1m30s: the server is ahead",
	} {
		var l List
		l.CheckClock("P38", "the server", offset)

		if got := l.All(); len(got) != 1 || !strings.HasSuffix(got[0].What, want) {
			t.Errorf("%s: got %+v, want one finding that ends with %q", offset, got, want)
		}

		wantProblem := want != "agree"
		if got := l.HasProblem("P38"); got != wantProblem {
			t.Errorf("%s: got a problem: %t, want %t", offset, got, wantProblem)
		}
	}
}
