package postgres

import (
	"encoding/binary"
	"fmt"
	"io"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/postgres/server"
)

// readBufferSize is the size of the read buffer. Reading in large chunks matters as
// much for speed as decoding: one system call then returns thousands of rows.
const readBufferSize = 1 << 20

// headerSize is the size of a message's type byte and length.
const headerSize = 5

// maxFrame limits the size of a message. Postgres itself sends at most 1 GB.
const maxFrame = 1 << 30

// messageReader reads whole protocol messages from a connection in large reads, and does all
// buffering. During start-up and queries, pgx reads through Read, which never returns bytes past
// the end of a message. So no bytes are left in pgx's buffer when the stream takes over with
// nextMessage and fillBuffer.
type messageReader struct {
	r        io.Reader
	buf      []byte
	from, to int   // buf[from:to] is not read yet
	left     int   // bytes left of the message that Read is returning
	total    int64 // bytes read from r
}

// newFrontend is the BuildFrontend hook that makes pgx read the connection through mr. It resets mr,
// because pgx calls it again for each address that it tries.
func (mr *messageReader) newFrontend(r io.Reader, to io.Writer) *pgproto3.Frontend {
	*mr = messageReader{r: r, buf: make([]byte, readBufferSize)}
	return pgproto3.NewFrontend(mr, to)
}

// Read returns at most the rest of one message.
func (mr *messageReader) Read(p []byte) (int, error) {
	for mr.left == 0 {
		if mr.to-mr.from >= headerSize {
			size, err := mr.messageSize()
			if err != nil {
				return 0, err
			}
			mr.left = size
			break
		}
		if err := mr.fillBuffer(); err != nil {
			return 0, err
		}
	}

	if mr.from == mr.to {
		if err := mr.fillBuffer(); err != nil {
			return 0, err
		}
	}

	n := copy(p, mr.buf[mr.from:min(mr.to, mr.from+mr.left)])
	mr.from += n
	mr.left -= n
	return n, nil
}

// wireMessage is a message of the server. Its body is valid until the next fillBuffer.
type wireMessage struct {
	kind byte
	body []byte
}

// nextMessage returns the next message if all of it has arrived.
func (mr *messageReader) nextMessage() (m wireMessage, ok bool, err error) {
	if mr.to-mr.from < headerSize {
		return m, false, nil
	}

	size, err := mr.messageSize()
	if err != nil || mr.to-mr.from < size {
		return m, false, err
	}

	message := mr.buf[mr.from : mr.from+size]
	mr.from += size
	return wireMessage{message[0], message[headerSize:]}, true, nil
}

// messageSize returns the size of the message that starts at mr.from, including its type byte.
func (mr *messageReader) messageSize() (int, error) {
	size := int(binary.BigEndian.Uint32(mr.buf[mr.from+1:])) + 1
	if size < headerSize || size > maxFrame {
		return 0, fmt.Errorf("reading from the server: a message of %d bytes is invalid", size)
	}
	return size, nil
}

// pendingMessageSize returns the size of the next message if its beginning has arrived, else 0.
func (mr *messageReader) pendingMessageSize() (int, error) {
	if mr.to-mr.from < headerSize || mr.left > 0 {
		return 0, nil
	}
	return mr.messageSize()
}

// fillBuffer reads once from the connection, after making room for the rest of the next message.
func (mr *messageReader) fillBuffer() error {
	need, err := mr.pendingMessageSize()
	if err != nil {
		return err
	}

	switch {
	case need > len(mr.buf): // one row larger than the buffer
		mr.moveUnreadTo(make([]byte, need))
	case len(mr.buf) > readBufferSize && need <= readBufferSize && mr.to-mr.from <= readBufferSize:
		dropped := len(mr.buf)
		mr.moveUnreadTo(make([]byte, readBufferSize))
		source.FreeIfHuge(dropped)
	case mr.from > 0:
		mr.moveUnreadTo(mr.buf)
	}

	n, err := mr.r.Read(mr.buf[mr.to:])
	mr.to += n
	mr.total += int64(n)
	if n > 0 {
		return nil // any error recurs on the next read
	}
	return err
}

// moveUnreadTo makes buf the buffer, with the unread bytes at its beginning.
func (mr *messageReader) moveUnreadTo(buf []byte) {
	mr.to = copy(buf, mr.buf[mr.from:mr.to])
	mr.from = 0
	mr.buf = buf
}

// checkNoticeForSkippedChanges decodes a notice of the server, and returns an error if it means
// that changes were skipped.
func checkNoticeForSkippedChanges(body []byte) error {
	var m pgproto3.NoticeResponse
	if err := m.Decode(body); err != nil {
		return fmt.Errorf("reading a notice from the server: %w", err)
	}
	return server.ErrorIfServerSkippedChanges(&m)
}

// parseErrorResponse returns the error in an ErrorResponse.
func parseErrorResponse(body []byte) error {
	var m pgproto3.ErrorResponse
	if err := m.Decode(body); err != nil {
		return fmt.Errorf("reading an error from the server: %w", err)
	}
	return server.Classify(pgconn.ErrorResponseToPgError(&m), "reading the WAL")
}

// awaitReadyForQuery discards messages until the server is ready for a query, for at most
// server.CloseTimeout.
func (s *stream) awaitReadyForQuery() error {
	if err := s.conn.Conn().SetReadDeadline(time.Now().Add(server.CloseTimeout)); err != nil {
		return err
	}

	for {
		m, ok, err := s.wire.nextMessage()
		switch {
		case err != nil:
			return err
		case ok && m.kind == 'Z':
			return nil
		case ok:
			continue
		}

		if err := s.wire.fillBuffer(); err != nil {
			return nil //nolint:nilerr // the server is busy decoding, or down; it will notice the closed connection
		}
	}
}
