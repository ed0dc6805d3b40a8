package devtest

import (
	"testing"
	"time"
)

// Eventually calls `ask` repeatedly until it returns "", which means no problem. If the time limit
// passes first, the test fails with the last problem. Choose a limit of at least twice the timeout
// of the code under test. A wait that takes over a third of its limit is logged, so that a run with
// -v shows which tests a busier machine would fail.
//
// Eventually also gives up shortly before the DEVTEST_LIMIT timeout, whose panic would show neither
// the problem nor the logs.
func Eventually(t testing.TB, limit time.Duration, ask func() (problem string)) {
	t.Helper()
	for began := time.Now(); ; {
		problem := ask()
		waited := time.Since(began)
		if problem == "" {
			if waited > limit/3 {
				t.Logf("slow wait: %s of %s", waited.Round(time.Second), limit)
			}
			return
		}

		if waited > limit || isNearTestTimeout(t) {
			t.Fatalf("after %s: %s", waited.Round(time.Second), problem)
		}
		<-time.After(pollPause(waited))
	}
}

// pollPause returns the pause between polls, which grows with the time waited. A poll often costs a
// connection and a query, so frequent polls would keep a core busy throughout a long wait.
func pollPause(waited time.Duration) time.Duration {
	return min(max(waited/20, 20*time.Millisecond), 250*time.Millisecond)
}

// Until polls a condition until it is true, and fails the test if the time limit passes first. The
// description appears in the failure message.
func Until(t testing.TB, limit time.Duration, description string, condition func() bool) {
	t.Helper()
	Eventually(t, limit, func() string {
		if condition() {
			return ""
		}
		return "waited in vain: " + description
	})
}
