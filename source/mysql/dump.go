package mysql

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-mysql-org/go-mysql/client"
	"github.com/go-mysql-org/go-mysql/mysql"
	"github.com/go-mysql-org/go-mysql/replication"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql/events"
)

// queueBytes is how much of the log is read ahead.
const queueBytes = 2 << 20

// netWriteTimeout is how long the server waits for us to read. While Kafka is away we read nothing, and the server's
// default of a minute would end the stream again and again.
const netWriteTimeout = time.Hour

// dump reads a server's log into a queue that is bounded in bytes. The library's BinlogSyncer would need several times
// the memory of a large compressed transaction, since its buffer doubles as it grows.
type dump struct {
	logConn *logConn
	conn    *client.Conn
	queue   *events.Queue
	folder  string        // for compressed transactions
	ended   chan struct{} // closed when run returns
}

// startDump asks the server for its log from a place on. Once it has returned, the end of ctx does not end the dump.
func (s *Source) startDump(ctx context.Context, from server, at place) (*dump, error) {
	d := &dump{logConn: new(logConn), queue: events.NewQueue(queueBytes), folder: s.folder, ended: make(chan struct{})}
	d.logConn.limit.Store(int64(connectTimeout))
	stop := context.AfterFunc(ctx, d.logConn.close)
	err := s.begin(ctx, d, from, at)
	if !stop() {
		err = errors.Join(context.Cause(ctx), err)
	}
	if err != nil {
		d.logConn.close()
		return nil, s.dumpFault(d, from, err)
	}
	go d.run()
	return d, nil
}

// begin connects, registers as a replica, and asks for the log. It fails if the server is not the one that was
// examined: a name may lead to another one than a moment ago.
func (s *Source) begin(ctx context.Context, d *dump, from server, at place) (err error) {
	if d.conn, err = s.dial(ctx, from.host, from.secure, d.logConn.wrap); err != nil {
		return s.connectFault(err, from.host)
	}
	is, err := s.identify(ctx, d.conn, from.host)
	if err != nil {
		return err
	}
	if is.identity != from.identity {
		return &kafkasync.Fault{What: fmt.Sprintf("two consecutive connections to %s reached different servers", from.host)}
	}
	const doing = "preparing to read the binlog"
	for _, setting := range s.dumpSettings(at) {
		if _, err := ask(ctx, d.conn, doing, "SET "+setting); err != nil {
			return err
		}
	}
	if err := d.command(registration(s.cfg.ServerID, s.application)); err != nil {
		return fmt.Errorf("%s: %w", doing, err)
	}
	if _, err := d.conn.ReadOKPacket(); err != nil {
		return err
	}
	// Set before the command is sent, since the answer may take that long.
	d.logConn.limit.Store(int64(seekTimeout))
	command, err := request(s.cfg.ServerID, at)
	if err == nil {
		err = d.command(command)
	}
	if err != nil {
		return fmt.Errorf("requesting the binlog: %w", err)
	}
	return nil
}

// dumpSettings returns the settings that a replica makes before it asks for the log.
func (s *Source) dumpSettings(at place) []string {
	settings := []string{
		fmt.Sprintf("SESSION net_write_timeout = %d", int(s.writeTimeout.Seconds())),
		"@master_binlog_checksum = 'NONE', @source_binlog_checksum = 'NONE'", // tells the server that we know of checksums
		fmt.Sprintf("@master_heartbeat_period = %d, @source_heartbeat_period = %[1]d", heartbeatEvery.Nanoseconds()),
	}
	if at.kind == kindMariaDB {
		// Capability 4 is for readers that know GTIDs. In strict mode, the server refuses a position if it has other
		// transactions in place of those that we have read.
		settings = append(settings, "@mariadb_slave_capability = 4", "@slave_gtid_strict_mode = 1", "@slave_connect_state = "+quoteText(at.maria.String()))
	}
	return settings
}

// command sends a command for which the library has no method. WritePacket wants room for the packet's header before
// the body.
func (d *dump) command(body []byte) error {
	const header = 4
	d.conn.ResetSequence()
	return d.conn.WritePacket(append(make([]byte, header, header+len(body)), body...))
}

// registeredName returns the name under which a server lists an application among its replicas.
func registeredName(application string) string {
	const maxBytes = 60 // the longest name of a host that the server takes
	return strings.ToValidUTF8(application[:min(len(application), maxBytes)], "")
}

// registration returns the command that makes the server list us among its replicas.
func registration(serverID uint32, application string) []byte {
	name := registeredName(application)
	b := append([]byte{mysql.COM_REGISTER_SLAVE}, binary.LittleEndian.AppendUint32(nil, serverID)...)
	b = append(append(b, byte(len(name))), name...)
	// No user, no password, no port, and two fields that are not used any more.
	return append(b, make([]byte, 1+1+2+4+4)...)
}

// request returns the command that asks for the log after a place. A MariaDB has the place already, from dumpSettings.
func request(serverID uint32, at place) ([]byte, error) {
	le := binary.LittleEndian
	if at.kind == kindMySQL {
		set, err := mysql.ParseMysqlGTIDSet(at.set.String())
		if err != nil {
			return nil, err
		}
		gtids := set.Encode()
		b := le.AppendUint32([]byte{mysql.COM_BINLOG_DUMP_GTID, 0, 0}, serverID)
		b = le.AppendUint64(le.AppendUint32(b, 0), firstOffset) // no file
		return append(le.AppendUint32(b, uint32(len(gtids))), gtids...), nil
	}
	offset, file := uint32(firstOffset), ""
	if at.kind == kindFile {
		offset, file = at.file.at, at.file.file
	}
	b := le.AppendUint32([]byte{mysql.COM_BINLOG_DUMP}, offset)
	return append(le.AppendUint32(append(b, 0, 0), serverID), file...), nil
}

// run reads the connection until it ends.
func (d *dump) run() {
	defer close(d.ended)
	d.queue.Fill(d.conn, d.folder, func(kind replication.EventType) {
		if !isPreamble(kind) {
			d.logConn.limit.Store(int64(silenceTimeout))
		}
	})
}

// isPreamble reports whether the server sends an event of this kind at once, before it seeks the place to begin at.
func isPreamble(kind replication.EventType) bool {
	switch kind {
	case replication.ROTATE_EVENT, replication.FORMAT_DESCRIPTION_EVENT, replication.PREVIOUS_GTIDS_EVENT, replication.MARIADB_GTID_LIST_EVENT,
		replication.MARIADB_BINLOG_CHECKPOINT_EVENT, replication.MARIADB_START_ENCRYPTION_EVENT:
		return true
	default:
		return false
	}
}

// close ends the connection, waits until run has returned, and frees the queue.
func (d *dump) close() {
	d.queue.Close()
	d.logConn.close()
	<-d.ended
	d.queue.Free()
}

// dumpFault returns the error for a log that could not be opened, or that has ended.
func (s *Source) dumpFault(d *dump, from server, err error) error {
	if silence := d.logConn.fault(); silence != nil {
		return silence
	}
	var answer *mysql.MyError
	if errors.As(err, &answer) && slices.Contains([]uint16{mysql.ER_ACCESS_DENIED_ERROR, mysql.ER_SPECIFIC_ACCESS_DENIED_ERROR}, answer.Code) {
		return &kafkasync.Fault{
			Class: kafkasync.Wait, What: fmt.Sprintf("user %s is not allowed to read the binlog of %s", s.to.user, from.host), Err: answer,
			Fix: fmt.Sprintf("GRANT REPLICATION SLAVE, %s ON *.* TO %s;", s.clientPrivilege(), from.user),
		}
	}
	err = classify(err, "reading the binlog of "+from.host)
	if answer != nil && answer.Code == mysql.ER_MASTER_FATAL_ERROR_READING_BINLOG {
		if _, lost := logFault(answer.Message); lost {
			return source.Lost(err)
		}
	}
	return err
}

// clientPrivilege is the privilege to ask where the log ends.
func (s *Source) clientPrivilege() string {
	if s.mariaDB() {
		return "BINLOG MONITOR"
	}
	return "REPLICATION CLIENT"
}

const (
	heartbeatEvery = 5 * time.Second
	// silenceTimeout ends a read in which nothing comes. A server that has nothing else to send sends heartbeats.
	silenceTimeout = 15 * time.Second
	// seekTimeout is the limit while the server seeks the place to begin at, which may be far back in large files. The
	// server sends no heartbeats then.
	seekTimeout = 2 * time.Minute
	// answerTimeout tells a busy server from one that is cut off. The server sends no heartbeats either while it reads a
	// compressed transaction from its disk, to the end, before it sends the first byte. But it answers the monitor,
	// which asks every second. When a read reaches silenceTimeout, a server that is cut off has not answered for longer
	// than answerTimeout.
	answerTimeout = silenceTimeout - heartbeatEvery - 2*time.Second
	// deadTimeout ends a read although the server answers the monitor.
	deadTimeout = 5 * time.Minute
)

// logConn is the connection that the log comes over. A read of it fails if the server is silent for too long. close
// closes it for good, and may be called before there is a connection.
type logConn struct {
	limit    atomic.Int64 // how long a read may take
	answered atomic.Int64 // when the server last answered the monitor, in nanoseconds since 1970
	silent   atomic.Int64 // how long the read took that was given up; 0: none was

	mu     sync.Mutex
	conn   net.Conn
	closed bool
}

// wrap returns c with a limit for its reads, or closes it if l is closed.
func (l *logConn) wrap(c net.Conn) (net.Conn, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed {
		return nil, errors.Join(events.ErrClosed, c.Close())
	}
	l.conn = c
	return &deadlineConn{Conn: c, logConn: l}, nil
}

func (l *logConn) close() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.closed = true
	if l.conn != nil {
		_ = l.conn.Close() // an error does not matter
	}
}

// fault returns the error for a server that was silent for too long, nil if it was not.
func (l *logConn) fault() error {
	silent := time.Duration(l.silent.Load())
	if silent == 0 {
		return nil
	}
	return &kafkasync.Fault{
		Class: kafkasync.Wait, What: "the server has sent nothing for " + silent.Round(time.Second).String(), Unreachable: true,
		Fix: "check the network between this machine and the server; in a kafkasync cluster, a node that can reach the server takes over",
	}
}

// noteAnswer is called when the server has answered the monitor.
func (l *logConn) noteAnswer() { l.answered.Store(time.Now().UnixNano()) }

// answeredRecently reports whether the server has answered the monitor within answerTimeout.
func (l *logConn) answeredRecently() bool {
	return time.Since(time.Unix(0, l.answered.Load())) < answerTimeout
}

// deadlineConn is a connection whose reads have a limit.
type deadlineConn struct {
	net.Conn
	logConn *logConn
}

func (c *deadlineConn) Read(p []byte) (int, error) {
	for began := time.Now(); ; {
		if err := c.SetReadDeadline(time.Now().Add(time.Duration(c.logConn.limit.Load()))); err != nil {
			return 0, err
		}
		n, err := c.Conn.Read(p)
		if n > 0 || !errors.Is(err, os.ErrDeadlineExceeded) {
			return n, err
		}
		if silent := time.Since(began); silent > deadTimeout || !c.logConn.answeredRecently() {
			c.logConn.silent.Store(int64(silent))
			return 0, err
		}
	}
}
