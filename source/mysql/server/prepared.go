package server

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/go-mysql-org/go-mysql/client"
	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/kafkasync/kafkasync/source"
)

// Prepare prepares a statement. Only the results of prepared statements come in the binary
// protocol, which encodes numbers as the binlog does.
func (sess *Session) Prepare(ctx context.Context, sql string) (stmt *client.Stmt, err error) {
	err = sess.RunOrCloseOnCancel(ctx, func() error {
		stmt, err = sess.Conn.Prepare(sql)
		return err
	})
	return stmt, err
}

// ExecutePrepared executes a prepared SELECT once and closes it. It calls onRow with the raw bytes
// of each row, without the header byte. The bytes are valid only during that call. go-mysql's
// Stmt.Execute is not used, because it decodes values differently from the binlog decoder.
func (sess *Session) ExecutePrepared(ctx context.Context, stmt *client.Stmt, packet *PacketBuffer, onRow func(row []byte) error) error {
	return sess.RunOrCloseOnCancel(ctx, func() error {
		if err := SendExecute(sess.Conn, stmt); err != nil {
			return err
		}

		for range 1 + stmt.ColumnNum() { // skip the column count and definitions, known from stmt
			if err := packet.ReadPacket(sess.Conn); err != nil {
				return err
			}
		}

		if err := packet.ReadRows(sess.Conn, onRow); err != nil {
			return err
		}

		return stmt.Close()
	})
}

// SendExecute starts a prepared statement that has no parameters.
func SendExecute(conn *client.Conn, stmt *client.Stmt) error {
	command := binary.LittleEndian.AppendUint32([]byte{mysql.COM_STMT_EXECUTE}, stmt.ID)
	return SendCommand(conn, append(command, 0, 1, 0, 0, 0)) // no cursor, one iteration
}

// maxKeptPacket is the largest capacity that a PacketBuffer retains between packets.
const maxKeptPacket = 1 << 20

// PacketBuffer is a reusable buffer for one packet.
type PacketBuffer struct {
	Bytes []byte
	// Limit, unless it is zero, fails the read of a larger packet, which breaks the connection.
	Limit source.RowLimit

	isExceeded bool // go-mysql returns only the text of Write's error
}

// Write implements io.Writer.
func (p *PacketBuffer) Write(b []byte) (int, error) {
	if p.isExceeded = p.Limit.Bytes > 0 && len(p.Bytes)+len(b) > p.Limit.Bytes; p.isExceeded {
		return 0, p.Limit.Exceeded
	}

	p.Bytes = append(p.Bytes, b...)
	return len(b), nil
}

// ReadPacket reads a packet into p. An error packet is returned as an error.
func (p *PacketBuffer) ReadPacket(conn *client.Conn) error {
	if cap(p.Bytes) > maxKeptPacket {
		p.Bytes = nil
	}
	p.Bytes = p.Bytes[:0]

	switch err := conn.ReadPacketTo(p); {
	case p.isExceeded:
		return p.Limit.Exceeded
	case err != nil:
		return err
	}
	if len(p.Bytes) == 0 {
		return errors.New("the server sent an empty packet")
	}
	if p.Bytes[0] == mysql.ERR_HEADER {
		return conn.HandleErrorPacket(p.Bytes)
	}

	return nil
}

// ReadRows reads the rest of a result set after its column definitions.
func (p *PacketBuffer) ReadRows(conn *client.Conn, onRow func(row []byte) error) error {
	// Size of the EOF packet that older servers send after the column definitions.
	const eofPacketSize = 5

	for first := true; ; first = false {
		if err := p.ReadPacket(conn); err != nil {
			return err
		}

		switch p.Bytes[0] {
		case mysql.OK_HEADER:
			if err := onRow(p.Bytes[1:]); err != nil {
				return err
			}
		case mysql.EOF_HEADER:
			if !first || len(p.Bytes) != eofPacketSize {
				return nil
			}
		default:
			return fmt.Errorf("the server sent a row that begins with the unexpected byte %#x", p.Bytes[0])
		}
	}
}
