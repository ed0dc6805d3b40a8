package devtest

import (
	"fmt"
	"os"
	"runtime"
	"runtime/debug"
	"strings"
	"sync"
	"testing"
	"time"
)

// hangTimeoutVariable is the environment variable with a duration, such as "10m", after which a
// test that uses a server counts as hung. Without it, only the package-wide -timeout of go test
// applies.
const hangTimeoutVariable = "DEVTEST_LIMIT"

var limited sync.Map //nolint:gochecknoglobals // by test, when its limit ends

// panicIfTestHangs panics if the test takes too long. The message names the test and shows where it
// is blocked.
func panicIfTestHangs(t testing.TB) {
	longest, err := time.ParseDuration(os.Getenv(hangTimeoutVariable))
	if err != nil {
		return
	}
	if _, has := limited.LoadOrStore(t, time.Now().Add(longest)); has {
		return
	}

	timer := time.AfterFunc(longest, func() {
		debug.SetTraceback("all")
		stacks := goroutineStacksOfTest(t.Name())
		//nolint:forbidigo // as go test does: nothing else ends a test that waits
		panic(fmt.Sprintf("%s still runs after %s. It waits here:\n\n%s\n\nall goroutines:", t.Name(), longest, stacks))
	})
	t.Cleanup(func() { timer.Stop() })
}

// isNearTestTimeout reports whether panicIfTestHangs will end the process within a minute.
func isNearTestTimeout(t testing.TB) bool {
	end, has := limited.Load(t)
	return has && time.Until(end.(time.Time)) < time.Minute
}

// goroutineStacksOfTest returns the stacks of the goroutines that run a test or its subtests.
func goroutineStacksOfTest(test string) string {
	all := make([]byte, 16<<20)
	all = all[:runtime.Stack(all, true)]

	test, _, _ = strings.Cut(test, "/")
	var found []string
	for one := range strings.SplitSeq(string(all), "\n\n") {
		if strings.Contains(one, "."+test+"(") || strings.Contains(one, "."+test+".") {
			found = append(found, one)
		}
	}
	return strings.Join(found, "\n\n")
}
