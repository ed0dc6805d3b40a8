package events

import (
	"cmp"
	"errors"

	"github.com/go-mysql-org/go-mysql/client"
	"github.com/go-mysql-org/go-mysql/mysql"
	"github.com/go-mysql-org/go-mysql/replication"
)

// ReceiveBinlogEvents receives events until the connection ends, and then ends the queue. It spools
// large compressed transactions to files in spoolDir. onEvent is called with each event's type
// before the event is queued.
func (q *Queue) ReceiveBinlogEvents(conn *client.Conn, spoolDir string, onEvent func(replication.EventType)) {
	q.End(q.receive(conn, spoolDir, onEvent))
}

func (q *Queue) receive(conn *client.Conn, spoolDir string, onEvent func(replication.EventType)) error {
	p := packetReceiver{reserve: q.reserve, alloc: q.alloc, spill: func(size int) (*spool, error) { return newSpool(spoolDir, size) }}
	defer p.discardPartialEvent()

	checksums := false
	for {
		if err := conn.ReadPacketTo(&p); err != nil {
			return cmp.Or(p.err, err)
		}

		switch {
		case len(p.status) == 0:
			return errors.New("the server sent an empty packet")
		case p.status[0] == mysql.ERR_HEADER:
			return conn.HandleErrorPacket(p.status)
		case p.status[0] != mysql.OK_HEADER:
			return errors.New("the server has ended the binlog stream")
		}

		e, err := p.takeEvent(checksums)
		if err != nil {
			return err
		}

		if e.Header.EventType == replication.FORMAT_DESCRIPTION_EVENT {
			if checksums, err = hasChecksums(e.Raw); err != nil {
				return err
			}
		}

		onEvent(e.Header.EventType)
		q.push(e)
	}
}

// AlgorithmOffset is the offset of the checksum algorithm from the end of a format description
// event. The event's own checksum follows.
const AlgorithmOffset = 5

// hasChecksums reports whether a format description event announces checksums.
func hasChecksums(format []byte) (bool, error) {
	if len(format) < replication.EventHeaderSize+AlgorithmOffset {
		return false, errors.New("the binlog's format description event is truncated")
	}
	return format[len(format)-AlgorithmOffset] == byte(replication.BINLOG_CHECKSUM_ALG_CRC32), nil
}
