package mysql

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/go-mysql-org/go-mysql/client"
	"github.com/go-mysql-org/go-mysql/mysql"
)

// prepare prepares a statement. Only the results of prepared statements come in the binary
// protocol, which encodes numbers as the binlog does.
func (c *session) prepare(ctx context.Context, sql string) (stmt *client.Stmt, err error) {
	err = c.runOrCloseOnCancel(ctx, func() error {
		stmt, err = c.conn.Prepare(sql)
		return err
	})
	return stmt, err
}

// executePrepared executes a prepared SELECT once and closes it. It calls onRow with the raw bytes
// of each row, without the header byte. The bytes are valid only during that call. go-mysql's
// Stmt.Execute is not used, because it decodes values differently from the binlog decoder.
func (c *session) executePrepared(ctx context.Context, stmt *client.Stmt, packet *packetBuffer, onRow func(row []byte) error) error {
	return c.runOrCloseOnCancel(ctx, func() error {
		if err := sendExecute(c.conn, stmt); err != nil {
			return err
		}
		for range 1 + stmt.ColumnNum() { // skip the column count and definitions, known from stmt
			if err := packet.readPacket(c.conn); err != nil {
				return err
			}
		}
		if err := packet.readRows(c.conn, onRow); err != nil {
			return err
		}
		return stmt.Close()
	})
}

// sendExecute starts a prepared statement that has no parameters.
func sendExecute(conn *client.Conn, stmt *client.Stmt) error {
	command := binary.LittleEndian.AppendUint32([]byte{mysql.COM_STMT_EXECUTE}, stmt.ID)
	return sendCommand(conn, append(command, 0, 1, 0, 0, 0)) // no cursor, one iteration
}

// maxKeptPacket is the largest capacity that a packetBuffer retains between packets.
const maxKeptPacket = 1 << 20

// packetBuffer is a reusable buffer for one packet.
type packetBuffer []byte

// Write implements io.Writer.
func (r *packetBuffer) Write(b []byte) (int, error) {
	*r = append(*r, b...)
	return len(b), nil
}

// readPacket reads a packet into r. An error packet is returned as an error.
func (r *packetBuffer) readPacket(conn *client.Conn) error {
	if cap(*r) > maxKeptPacket {
		*r = nil
	}
	*r = (*r)[:0]
	if err := conn.ReadPacketTo(r); err != nil {
		return err
	}
	if len(*r) == 0 {
		return errors.New("the server sent an empty packet")
	}
	if (*r)[0] == mysql.ERR_HEADER {
		return conn.HandleErrorPacket(*r)
	}
	return nil
}

// readRows reads the rest of a result set after its column definitions.
func (r *packetBuffer) readRows(conn *client.Conn, onRow func(row []byte) error) error {
	// Size of the EOF packet that older servers send after the column definitions.
	const eofPacketSize = 5
	for first := true; ; first = false {
		if err := r.readPacket(conn); err != nil {
			return err
		}
		switch (*r)[0] {
		case mysql.OK_HEADER:
			if err := onRow((*r)[1:]); err != nil {
				return err
			}
		case mysql.EOF_HEADER:
			if !first || len(*r) != eofPacketSize {
				return nil
			}
		default:
			return fmt.Errorf("the server sent a row that begins with the unexpected byte %#x", (*r)[0])
		}
	}
}
