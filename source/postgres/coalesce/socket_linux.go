package coalesce

import (
	"net"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/kafkasync/kafkasync/source/peer"
)

type tcpSocket struct {
	conn *net.TCPConn
	raw  syscall.RawConn
}

func socketOf(conn net.Conn) socket {
	tcp := peer.TCPConn(conn)
	if tcp == nil {
		return nil
	}

	raw, err := tcp.SyscallConn()
	if err != nil {
		return nil
	}
	return tcpSocket{tcp, raw}
}

func (s tcpSocket) counters() (c counters) {
	_ = s.raw.Control(func(fd uintptr) {
		if info, err := unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO); err == nil {
			c = counters{info.Bytes_received, info.Data_segs_in, time.Duration(info.Min_rtt) * time.Microsecond}
		}
	})
	return c
}

func (s tcpSocket) setReadBuffer(bytes int) { _ = s.conn.SetReadBuffer(bytes) }
