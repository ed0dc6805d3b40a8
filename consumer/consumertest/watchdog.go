package consumertest

import (
	"context"
	"fmt"
	"regexp"
	"runtime"
	"strings"
	"sync/atomic"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

// The watchdog looks this often, in real time, and gives up after that many looks without progress.
const (
	watchInterval = time.Second
	maxIdleLooks  = 5
)

// watchdog ends a test whose virtual time cannot advance, because a goroutine of its synctest
// bubble waits for the network. It runs outside the bubble.
type watchdog struct {
	bubble   atomic.Pointer[string] // as a stack trace names it
	progress atomic.Int64           // calls of the handler
}

var bubbleName = regexp.MustCompile(`synctest bubble \d+\b`)

// watchThisBubble must be called in the bubble.
func (w *watchdog) watchThisBubble() {
	header := make([]byte, 256)
	w.bubble.Store(new(bubbleName.FindString(string(header[:runtime.Stack(header, false)]))))
}

// noteProgress does nothing without a watchdog.
func (w *watchdog) noteProgress() {
	if w != nil {
		w.progress.Add(1)
	}
}

// run panics, as the timeout of go test does, because nothing can end a blocked bubble.
func (w *watchdog) run(ctx context.Context, test string) {
	var seen int64
	idle := 0

	for wait.For(ctx, watchInterval) {
		stack := w.networkWait()
		if now := w.progress.Load(); now != seen || stack == "" {
			seen, idle = now, 0
			continue
		}

		idle++
		if idle == maxIdleLooks {
			//nolint:forbidigo // see above
			panic(fmt.Sprintf("consumertest: %s waits for the network, so its virtual time cannot advance. "+
				"An idle connection is enough, such as one that an http.Client keeps. "+
				"Give the handler an in-memory fake, or test it against the server without consumertest.Run.\n\n%s", test, stack))
		}
	}
}

// networkWait returns the stack of a goroutine in the bubble that waits for the network, or "". It
// also returns "" while another goroutine of the bubble can run.
func (w *watchdog) networkWait() (stack string) {
	bubble := w.bubble.Load()
	if bubble == nil {
		return ""
	}

	const maxDumpBytes = 8 << 20
	dump := make([]byte, maxDumpBytes)
	for goroutine := range strings.SplitSeq(string(dump[:runtime.Stack(dump, true)]), "\n\n") {
		header, _, _ := strings.Cut(goroutine, "\n")
		switch {
		case bubbleName.FindString(header) != *bubble:
		case strings.Contains(header, "[runn"): // running or runnable
			return ""
		case strings.Contains(header, "[IO wait"):
			stack = goroutine
		}
	}
	return stack
}
