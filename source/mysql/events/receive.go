package events

import (
	"errors"

	"github.com/go-mysql-org/go-mysql/client"
	"github.com/go-mysql-org/go-mysql/mysql"
	"github.com/go-mysql-org/go-mysql/replication"
)

// Fill receives events until the connection ends, which ends the queue. It stores a large compressed transaction in a
// file in folder. arrived is called with the kind of each event before the event is in the queue.
func (q *Queue) Fill(conn *client.Conn, folder string, arrived func(replication.EventType)) {
	q.End(q.receive(conn, folder, arrived))
}

func (q *Queue) receive(conn *client.Conn, folder string, arrived func(replication.EventType)) error {
	p := packet{room: q.reserve, memory: q.memory, spill: func(size int) (*spool, error) { return newSpool(folder, size) }}
	defer p.drop()
	checksums := false
	for {
		if err := conn.ReadPacketTo(&p); err != nil {
			if p.err != nil {
				return p.err
			}
			return err
		}
		switch {
		case len(p.status) == 0:
			return errors.New("the server sent an empty packet")
		case p.status[0] == mysql.ERR_HEADER:
			return conn.HandleErrorPacket(p.status)
		case p.status[0] != mysql.OK_HEADER:
			return errors.New("the server has ended the binlog stream")
		}
		e, err := p.take(checksums)
		if err != nil {
			return err
		}
		if e.Header.EventType == replication.FORMAT_DESCRIPTION_EVENT {
			if checksums, err = hasChecksums(e.Raw); err != nil {
				return err
			}
		}
		arrived(e.Header.EventType)
		q.push(e)
	}
}

// AlgorithmOffset is where a format description says, from its end, whether events have checksums. Its own checksum
// follows.
const AlgorithmOffset = 5

// hasChecksums reads from the format description of a file whether its events have checksums.
func hasChecksums(format []byte) (bool, error) {
	if len(format) < replication.EventHeaderSize+AlgorithmOffset {
		return false, errors.New("the binlog's format description event is truncated")
	}
	return format[len(format)-AlgorithmOffset] == byte(replication.BINLOG_CHECKSUM_ALG_CRC32), nil
}
