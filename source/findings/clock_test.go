package findings

import (
	"strings"
	"testing"
	"time"
)

func TestCheckClock_NamesOffsetAndDirection(t *testing.T) {
	for offset, want := range map[time.Duration]string{
		-time.Second: "agree", -5 * time.Second: "by 5s: the server is behind", 90 * time.Second: "by 1m30s: the server is ahead",
	} {
		var l List
		l.CheckClock("P38", "the server", offset)
		if got := l.All(); len(got) != 1 || !strings.HasSuffix(got[0].What, want) || l.HasProblem("P38") == (want == "agree") {
			t.Errorf("%s: got %+v, want %q", offset, got, want)
		}
	}
}
