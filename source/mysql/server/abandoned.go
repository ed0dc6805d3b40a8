package server

import (
	"context"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

const (
	maxAbandoned          = 100
	abandonedPollInterval = 500 * time.Millisecond
)

// abandoned remembers the statements whose connections were closed before the result came.
//
// No timeout, and not even KILL, ends a statement that waits for one of the server's mutexes. SHOW
// MASTER STATUS does so for as long as commits wait for a semi-synchronous replica, or for disk
// space. If each retry added such a thread, they would use up max_connections.
type abandoned struct {
	mu      sync.Mutex
	threads map[sentStatement]string
}

type sentStatement struct{ host, sql string }

func (a *abandoned) add(s sentStatement, thread uint32) {
	a.mu.Lock()
	defer a.mu.Unlock()

	if a.threads == nil || len(a.threads) >= maxAbandoned {
		a.threads = map[sentStatement]string{}
	}
	a.threads[s] = strconv.FormatUint(uint64(thread), 10)
}

// thread returns the thread that may still run a statement, or "".
func (a *abandoned) thread(s sentStatement) string {
	a.mu.Lock()
	defer a.mu.Unlock()

	return a.threads[s]
}

func (a *abandoned) forget(s sentStatement, thread string) {
	a.mu.Lock()
	defer a.mu.Unlock()

	if a.threads[s] == thread {
		delete(a.threads, s)
	}
}

// await waits until the server has finished an abandoned run of a statement.
func (a *abandoned) await(ctx context.Context, c *Session, s sentStatement) error {
	thread := a.thread(s)
	if thread == "" || s.sql == processListSQL {
		return nil
	}

	for {
		// A restarted server reuses the IDs of threads, so compare the statement too.
		found, err := c.queryThread(ctx, thread)
		if err != nil {
			return err
		}
		if found.Info == "" || !strings.HasPrefix(s.sql, found.Info) {
			a.forget(s, thread)
			return nil
		}

		if !wait.For(ctx, abandonedPollInterval) {
			return context.Cause(ctx)
		}
	}
}
