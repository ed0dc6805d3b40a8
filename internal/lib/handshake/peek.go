package handshake

import (
	"fmt"
	"io"
	"net"
)

// tlsRecord is the first byte of every TLS connection. No HTTP request starts with it.
const tlsRecord = 0x16

// OtherProtocolError is ErrOtherProtocol on the listener's side.
type OtherProtocolError struct {
	Conn net.Conn // reads what the caller has sent, from its first byte
}

func (e *OtherProtocolError) Error() string { return ErrOtherProtocol.Error() }
func (e *OtherProtocolError) Unwrap() error { return ErrOtherProtocol }

// peek reports whether a caller begins with TLS. The returned connection has lost no byte.
func peek(raw net.Conn) (whole net.Conn, isTLS bool, err error) {
	first := make([]byte, 1)
	if _, err := io.ReadFull(raw, first); err != nil {
		return nil, false, fmt.Errorf("reading the first byte: %w", err)
	}
	return &peekedConn{Conn: raw, unread: first}, first[0] == tlsRecord, nil
}

type peekedConn struct {
	net.Conn

	unread []byte
}

func (c *peekedConn) Read(b []byte) (int, error) {
	if len(c.unread) == 0 {
		return c.Conn.Read(b)
	}
	n := copy(b, c.unread)
	c.unread = c.unread[n:]
	return n, nil
}
