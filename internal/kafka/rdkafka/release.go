package rdkafka

import "time"

// BlockingCallTimeout is the timeout of a synchronous Commit and of CloseWithTimeout. A shutdown
// makes several such calls in a row, and must finish before the service manager kills the process.
const BlockingCallTimeout = 3 * time.Second

// CloseWithTimeout calls free, which destroys librdkafka objects and may block indefinitely on an
// unreachable broker or DNS server. CloseWithTimeout returns after BlockingCallTimeout at the
// latest, and leaves free running in its goroutine.
func CloseWithTimeout(free func()) {
	freed := make(chan struct{})
	go func() {
		defer close(freed)
		free()
	}()
	select {
	case <-freed:
	case <-time.After(BlockingCallTimeout):
	}
}
