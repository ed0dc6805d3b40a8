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

// timeout is how long sent data may remain unacknowledged by the peer. A long-running query does
// not trigger this timeout, because the server's kernel acknowledges data until its receive buffer
// is full.
const timeout = 30 * time.Second

// SetTCPUserTimeout makes reads and writes on conn fail once the peer has been unreachable for 30
// seconds without closing the connection. By default, the kernel retransmits for about 15 minutes.
// It does nothing for connections other than TCP, or on systems other than Linux.
func SetTCPUserTimeout(conn net.Conn) error {
	tcp := TCPConn(conn)
	if tcp == nil || runtime.GOOS != "linux" {
		return nil
	}
	raw, err := tcp.SyscallConn()
	if err != nil {
		return fmt.Errorf("watching a connection: %w", err)
	}
	const userTimeout = 0x12 // TCP_USER_TIMEOUT, which package syscall lacks on some architectures
	var refused error
	err = raw.Control(func(fd uintptr) {
		refused = syscall.SetsockoptInt(int(fd), syscall.IPPROTO_TCP, userTimeout, int(timeout.Milliseconds()))
	})
	if err = errors.Join(err, refused); err != nil {
		return fmt.Errorf("watching a connection: %w", err)
	}
	return nil
}

// TCPConn returns the TCP connection beneath TLS and other wrappers, or nil if there is none.
func TCPConn(conn net.Conn) *net.TCPConn {
	if wrapper, ok := conn.(interface{ NetConn() net.Conn }); ok {
		return TCPConn(wrapper.NetConn())
	}

	tcp, _ := conn.(*net.TCPConn)
	return tcp
}
