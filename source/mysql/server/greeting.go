package server

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"net"

	gomysql "github.com/go-mysql-org/go-mysql/mysql"
)

// greetedConn is a connection whose server has said whether it supports TLS. go-mysql either
// requires TLS or does without, so tls=preferred would have to dial twice. Behind a round robin
// over two servers, every login would then end at the same one.
type greetedConn struct {
	net.Conn

	reader   *bufio.Reader // still has the greeting
	lacksTLS bool
}

func (c *greetedConn) Read(p []byte) (int, error) { return c.reader.Read(p) }

// awaitGreeting leaves it to the login to report a broken connection or a malformed greeting.
func awaitGreeting(conn net.Conn) *greetedConn {
	c := &greetedConn{Conn: conn, reader: bufio.NewReader(conn)}

	const headerSize = 4
	if header, err := c.reader.Peek(headerSize); err == nil && header[2] == 0 && header[3] == 0 {
		packet, _ := c.reader.Peek(headerSize + int(binary.LittleEndian.Uint16(header)))
		c.lacksTLS = greetingLacksTLS(packet[headerSize:])
	}

	return c
}

func greetingLacksTLS(greeting []byte) bool {
	const flagsAt = 4 + 8 + 1                    // after the connection ID, the salt and a filler
	_, rest, _ := bytes.Cut(greeting, []byte{0}) // ends the server's version

	return len(rest) >= flagsAt+2 && greeting[0] == gomysql.ClassicProtocolVersion &&
		uint32(binary.LittleEndian.Uint16(rest[flagsAt:]))&gomysql.CLIENT_SSL == 0
}
