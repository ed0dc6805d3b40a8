// Package peer detects that the remote host of a TCP connection is gone.
package peer

import (
	"errors"
	"fmt"
	"net"
	"runtime"
	"syscall"
	"time"
)

// limit is how long the other machine may leave unconfirmed what it was sent. A server that works on its answer for
// hours confirms all the same, because its kernel does, as long as what it has not read yet fits into its buffer.
const limit = 30 * time.Second

// Watch makes reads and writes of a connection fail once the other machine has been gone for half a minute, although
// nothing has closed the connection. Otherwise the kernel goes on sending for some 15 minutes. Connections that do not
// use TCP, and other systems than Linux, stay as they are.
func Watch(conn net.Conn) error {
	if secure, ok := conn.(interface{ NetConn() net.Conn }); ok {
		conn = secure.NetConn()
	}
	tcp, ok := conn.(*net.TCPConn)
	if !ok || runtime.GOOS != "linux" {
		return nil
	}
	raw, err := tcp.SyscallConn()
	if err != nil {
		return fmt.Errorf("watching a connection: %w", err)
	}
	const userTimeout = 0x12 // TCP_USER_TIMEOUT, which package syscall does not have for every processor
	var refused error
	err = raw.Control(func(fd uintptr) {
		refused = syscall.SetsockoptInt(int(fd), syscall.IPPROTO_TCP, userTimeout, int(limit.Milliseconds()))
	})
	if err = errors.Join(err, refused); err != nil {
		return fmt.Errorf("watching a connection: %w", err)
	}
	return nil
}
