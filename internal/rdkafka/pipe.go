package rdkafka

// #include "consume.h"
import "C"

import (
	"fmt"
	"os"
	"syscall"
	"time"
)

// arrivals is a pipe to which librdkafka writes a byte when the queue of a partition is no longer empty. A callback could not
// interrupt Poll: librdkafka calls it with the queue locked, and forbids it to call librdkafka.
type arrivals struct {
	reader *os.File
	writer int // a file descriptor
}

// WakeOnRecords makes Poll return when records arrive for a partition that has none waiting, at most once in an interval. It must be
// called before the first Assign.
func (c *Consumer) WakeOnRecords(interval time.Duration) error {
	var fds [2]int
	syscall.ForkLock.RLock() // no child process may inherit the pipe; not every system has pipe2
	defer syscall.ForkLock.RUnlock()
	if err := syscall.Pipe(fds[:]); err != nil {
		return fmt.Errorf("creating a pipe: %w", err)
	}
	for _, fd := range fds {
		syscall.CloseOnExec(fd)
		_ = syscall.SetNonblock(fd, true) // cannot fail on a new pipe
	}
	a := &arrivals{reader: os.NewFile(uintptr(fds[0]), "arrivals"), writer: fds[1]}
	c.arrivals = a
	c.calls.Go(func() {
		for signals := make([]byte, 4096); ; <-time.After(interval) {
			if _, err := a.reader.Read(signals); err != nil {
				return
			}
			c.Interrupt()
		}
	})
	return nil
}

// watch has librdkafka signal the records of a partition. Like the other methods, it does nothing if a is nil.
func (a *arrivals) watch(p *C.ks_partition) {
	if a != nil {
		C.ks_signal(p, C.int(a.writer))
	}
}

// stop ends the goroutine that reads the pipe.
func (a *arrivals) stop() {
	if a != nil {
		_ = a.reader.SetReadDeadline(time.Now()) // a non-blocking pipe supports deadlines
	}
}

// close must be called after librdkafka is destroyed, or librdkafka could write to another file with the same descriptor.
func (a *arrivals) close() {
	if a != nil {
		_, _ = a.reader.Close(), syscall.Close(a.writer)
	}
}
