package devtest

import (
	"fmt"
	"os"
	"runtime"
	"testing"
	"time"
)

// Eventually asks until the answer is "", and fails the test with the last answer once the limit has passed. The limit is that for a quiet
// machine: while the processors are overloaded, as when all tests run at once, up to five seconds count as one. It gives up before DEVTEST_LIMIT
// ends the process, which would show neither the answer nor the logs.
func Eventually(t testing.TB, limit time.Duration, ask func() (problem string)) {
	t.Helper()
	began := time.Now()
	for last, counted := began, time.Duration(0); ; {
		problem := ask()
		if problem == "" {
			return
		}
		loads, _ := os.ReadFile("/proc/loadavg") // a system without the file counts as quiet
		counted += time.Since(last) / slowness(string(loads), runtime.NumCPU())
		if last = time.Now(); counted > limit || nearLimit(t) {
			t.Fatalf("after %s: %s", time.Since(began).Round(time.Second), problem)
		}
		<-time.After(pollPause(time.Since(began)))
	}
}

// pollPause grows with the wait. A poll often costs a connection and a query, and a test that waits out a one-minute timeout would
// otherwise keep a core busy.
func pollPause(waited time.Duration) time.Duration {
	return min(max(waited/20, 20*time.Millisecond), 250*time.Millisecond)
}

// slowness returns how many times longer everything may take, given the text of /proc/loadavg.
func slowness(loads string, processors int) time.Duration {
	var load float64
	_, _ = fmt.Sscan(loads, &load) // it stays 0 without a number
	return time.Duration(min(max(int(load)/processors, 1), 5))
}

// Until is Eventually for a condition. what says what is awaited.
func Until(t testing.TB, limit time.Duration, what string, is func() bool) {
	t.Helper()
	Eventually(t, limit, func() string {
		if is() {
			return ""
		}
		return "waited in vain: " + what
	})
}
