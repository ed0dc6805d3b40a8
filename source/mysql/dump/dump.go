// Package dump requests the binlog from a server, as a replica does, and reads its events into a
// queue. It tells a busy server from one that has gone silent.
package dump

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-mysql-org/go-mysql/client"
	"github.com/go-mysql-org/go-mysql/mysql"
	"github.com/go-mysql-org/go-mysql/replication"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/redial"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/faults"
	"github.com/kafkasync/kafkasync/source/mysql/binlog"
	"github.com/kafkasync/kafkasync/source/mysql/events"
	"github.com/kafkasync/kafkasync/source/mysql/server"
)

// queueBytes is how much of the binlog is read ahead.
const queueBytes = 2 << 20

// netWriteTimeout is how long the server waits for kafkasync to read. Nothing is read while Kafka
// is unavailable, so the server's default of one minute would end the stream repeatedly.
const netWriteTimeout = time.Hour

// Dumper starts dumps.
type Dumper struct {
	// WriteTimeout is the net_write_timeout of the dumps.
	WriteTimeout time.Duration

	dialer   *server.Dialer
	serverID uint32
	tempDir  string
}

// NewDumper returns a dumper that reads the binlog under a server ID. Compressed transactions are
// spooled to tempDir.
func NewDumper(d *server.Dialer, serverID uint32, tempDir string) *Dumper {
	return &Dumper{WriteTimeout: netWriteTimeout, dialer: d, serverID: serverID, tempDir: tempDir}
}

// Dump reads a server's binlog into a queue that is bounded in bytes. The library's BinlogSyncer
// would need several times the memory of a large compressed transaction, since its buffer doubles
// as it grows.
type Dump struct {
	Queue  *events.Queue
	Thread string // the connection's ID on the server

	dialer     *server.Dialer
	from       server.Info
	binlogConn *binlogConn
	conn       *client.Conn
	ended      chan struct{} // closed when receiveEvents returns
}

// Start requests the binlog of a session's server after a position. After it has returned,
// canceling ctx does not end the dump.
func (dm *Dumper) Start(ctx context.Context, from *server.Session, at binlog.Position) (*Dump, error) {
	return redial.Find(func() (*Dump, error) { return dm.tryDump(ctx, from, at) })
}

func (dm *Dumper) tryDump(ctx context.Context, from *server.Session, at binlog.Position) (*Dump, error) {
	d := &Dump{
		binlogConn: new(binlogConn),
		Queue:      events.NewQueue(queueBytes),
		dialer:     dm.dialer,
		from:       from.Server,
		ended:      make(chan struct{}),
	}
	d.binlogConn.timeout.Store(int64(server.ConnectTimeout))

	stop := context.AfterFunc(ctx, d.binlogConn.close)
	err := dm.requestDump(ctx, d, dm.dialer.Pin(from), at)
	if !stop() {
		err = errors.Join(context.Cause(ctx), err)
	}
	if err != nil {
		d.binlogConn.close()
		return nil, d.Classify(err)
	}

	seeking, endSeek := context.WithCancel(context.WithoutCancel(ctx))
	go d.watchSeek(seeking, dm.dialer.Pin(from))
	go d.receiveEvents(dm.tempDir, sync.OnceFunc(endSeek))

	return d, nil
}

// requestDump connects, registers as a replica and requests the binlog. It fails if the host name
// now resolves to a different server than the one that was examined.
func (dm *Dumper) requestDump(ctx context.Context, d *Dump, from server.Pinned, at binlog.Position) error {
	c, err := from.ConnectForDump(ctx, d.binlogConn.withReadTimeout)
	if err != nil {
		return err
	}
	d.conn = c.Conn
	d.Thread = c.Server.Thread

	const operation = "preparing to read the binlog"
	if err := c.Set(ctx, operation, dm.binlogDumpSessionSettings(at)...); err != nil {
		return err
	}

	if err := server.SendCommand(d.conn, buildRegisterReplicaCommand(dm.serverID, dm.dialer.Application)); err != nil {
		return fmt.Errorf("%s: %w", operation, err)
	}
	if _, err := d.conn.ReadOKPacket(); err != nil {
		return err
	}

	// Raise the timeout before sending the command, because the response may take that long.
	d.binlogConn.timeout.Store(int64(seekTimeout))
	command, err := buildBinlogDumpCommand(dm.serverID, at)
	if err == nil {
		err = server.SendCommand(d.conn, command)
	}
	if err != nil {
		return fmt.Errorf("requesting the binlog: %w", err)
	}

	return nil
}

// binlogDumpSessionSettings returns the session settings that a replica sets before it requests the
// binlog.
func (dm *Dumper) binlogDumpSessionSettings(at binlog.Position) []string {
	settings := []string{
		fmt.Sprintf("SESSION net_write_timeout = %d", int(dm.WriteTimeout.Seconds())),
		// Setting these variables, even to 'NONE', announces that the reader understands checksums.
		"@master_binlog_checksum = 'NONE', @source_binlog_checksum = 'NONE'",
		fmt.Sprintf("@master_heartbeat_period = %d, @source_heartbeat_period = %[1]d", heartbeatInterval.Nanoseconds()),
	}

	if at.Kind == binlog.KindMariaDB {
		// Capability 4 announces GTID support. In strict mode, the server rejects a position from
		// which its own history has diverged.
		settings = append(settings, "@mariadb_slave_capability = 4", "@slave_gtid_strict_mode = 1", "@slave_connect_state = "+server.QuoteText(at.Maria.String()))
	}

	return settings
}

// ReportedReplicaHostName returns the host name under which the application appears in the server's
// list of replicas.
func ReportedReplicaHostName(application string) string {
	const maxBytes = 60 // the longest host name that the server accepts
	return strings.ToValidUTF8(application[:min(len(application), maxBytes)], "")
}

// buildRegisterReplicaCommand returns the COM_REGISTER_SLAVE command, which adds the reader to the
// server's list of replicas.
func buildRegisterReplicaCommand(serverID uint32, application string) []byte {
	name := ReportedReplicaHostName(application)
	b := append([]byte{mysql.COM_REGISTER_SLAVE}, binary.LittleEndian.AppendUint32(nil, serverID)...)
	b = append(append(b, byte(len(name))), name...)
	// Empty user, password and port, and two obsolete fields.
	return append(b, make([]byte, 1+1+2+4+4)...)
}

// buildBinlogDumpCommand returns the command that requests the binlog after a position. MariaDB
// receives the position through binlogDumpSessionSettings instead.
func buildBinlogDumpCommand(serverID uint32, at binlog.Position) ([]byte, error) {
	le := binary.LittleEndian

	if at.Kind == binlog.KindMySQL {
		set, err := mysql.ParseMysqlGTIDSet(at.Set.String())
		if err != nil {
			return nil, err
		}

		gtids := set.Encode()
		b := le.AppendUint32([]byte{mysql.COM_BINLOG_DUMP_GTID, 0, 0}, serverID)
		b = le.AppendUint32(b, 0) // no file
		b = le.AppendUint64(b, binlog.FirstOffset)
		return append(le.AppendUint32(b, uint32(len(gtids))), gtids...), nil
	}

	offset := uint32(binlog.FirstOffset)
	file := ""
	if at.Kind == binlog.KindFile {
		offset = at.File.Offset
		file = at.File.File
	}

	b := le.AppendUint32([]byte{mysql.COM_BINLOG_DUMP}, offset)
	return append(le.AppendUint32(append(b, 0, 0), serverID), file...), nil
}

// watchSeek closes the connection if it is silent although the server is not seeking. ctx ends with
// the seek.
func (d *Dump) watchSeek(ctx context.Context, from server.Pinned) {
	began := time.Now()
	if from.AwaitIdleDump(ctx, d.Thread) {
		d.binlogConn.silent.Store(int64(time.Since(began)))
		d.binlogConn.close()
	}
}

// receiveEvents reads the connection until it ends.
func (d *Dump) receiveEvents(tempDir string, endSeek func()) {
	defer close(d.ended)
	defer endSeek()

	d.Queue.ReceiveBinlogEvents(d.conn, tempDir, func(kind replication.EventType) {
		if !isDumpPreambleEvent(kind) {
			endSeek()
			d.binlogConn.timeout.Store(int64(silenceTimeout))
		}
	})
}

// isDumpPreambleEvent reports whether the server sends events of this type immediately, before it
// seeks to the start position.
func isDumpPreambleEvent(kind replication.EventType) bool {
	switch kind {
	case replication.ROTATE_EVENT, replication.FORMAT_DESCRIPTION_EVENT, replication.PREVIOUS_GTIDS_EVENT, replication.MARIADB_GTID_LIST_EVENT,
		replication.MARIADB_BINLOG_CHECKPOINT_EVENT, replication.MARIADB_START_ENCRYPTION_EVENT:
		return true
	default:
		return false
	}
}

// Abort ends the dump with an error, which follows the events in the queue. Any goroutine may call
// it.
func (d *Dump) Abort(err error) {
	d.Queue.End(err)
	d.binlogConn.close()
}

// Close ends the connection, waits until receiveEvents has returned, and frees the queue.
func (d *Dump) Close() {
	d.Queue.Close()
	d.binlogConn.close()
	<-d.ended
	d.Queue.Free()
}

// Classify returns the error for a dump that could not be started or has ended.
func (d *Dump) Classify(err error) error {
	if silence := d.binlogConn.timeoutFault(); silence != nil {
		return silence
	}

	serverErr, _ := errors.AsType[*mysql.MyError](err)
	if server.HasErrorCode(err, mysql.ER_ACCESS_DENIED_ERROR, mysql.ER_SPECIFIC_ACCESS_DENIED_ERROR) {
		fault := d.dialer.AdviceToGrantReplication(d.from.User).ToRetryableFault(fmt.Sprintf("user %s is not allowed to read the binlog of %s", d.from.Login, d.from.Host))
		fault.Err = serverErr
		return fault
	}

	err = server.Classify(err, "reading the binlog of "+d.from.Host)
	if serverErr != nil && serverErr.Code == mysql.ER_MASTER_FATAL_ERROR_READING_BINLOG {
		if _, lost := server.FaultForBinlogReadError(serverErr.Message); lost {
			return source.WrapInLostError(err)
		}
	}

	return err
}

const (
	heartbeatInterval = 5 * time.Second
	// silenceTimeout is the read timeout while streaming. An idle server sends heartbeats.
	silenceTimeout = 15 * time.Second
	// seekTimeout is the read timeout while the server seeks to the start position, which may be
	// deep in a large file. The server sends no heartbeats meanwhile; see watchSeek.
	seekTimeout = 2 * time.Minute
	// responseTimeout distinguishes a busy server from an unreachable one. While a server reads a
	// large compressed transaction from disk, it sends no heartbeats, but still answers the
	// monitor's polls. So a binlog read that times out is retried if the server answered a poll
	// within responseTimeout.
	//
	// The value is shorter than silenceTimeout. Otherwise the last answer of an unreachable server
	// could still count as recent when the binlog read times out.
	responseTimeout = silenceTimeout - heartbeatInterval - 2*time.Second
	// deadTimeout is how long the binlog connection may stay silent before the read fails, even if
	// the server seems to be busy.
	deadTimeout = 5 * time.Minute
)

// binlogConn is the connection that carries the binlog. A read fails if the server is silent for
// too long. The close method may be called before the connection exists, and a closed binlogConn
// cannot be reused.
type binlogConn struct {
	timeout      atomic.Int64 // read timeout
	lastResponse atomic.Int64 // the server's last response to the monitor, in Unix nanoseconds
	lastRead     atomic.Int64 // when the connection last delivered data, likewise
	silent       atomic.Int64 // duration of the read that timed out; 0 if none did
	overdue      atomic.Bool  // the current read has timed out at least once

	mu     sync.Mutex
	conn   net.Conn
	closed bool
}

// withReadTimeout wraps c so that its reads use the binlog read timeout. If the binlogConn is
// already closed, withReadTimeout closes c and returns an error.
func (b *binlogConn) withReadTimeout(c net.Conn) (net.Conn, error) {
	b.mu.Lock()
	defer b.mu.Unlock()

	if b.closed {
		return nil, errors.Join(events.ErrClosed, c.Close())
	}
	b.conn = c
	return &deadlineConn{Conn: c, binlogConn: b}, nil
}

func (b *binlogConn) close() {
	b.mu.Lock()
	defer b.mu.Unlock()

	b.closed = true
	if b.conn != nil {
		_ = b.conn.Close()
	}
}

// timeoutFault returns the error for a read that timed out, or nil if none did.
func (b *binlogConn) timeoutFault() error {
	silent := time.Duration(b.silent.Load())
	if silent == 0 {
		return nil
	}

	return faults.NoResponseFault(kafkasync.Wait, "the source's url", fmt.Errorf("it has sent nothing for %s", silent.Round(time.Second)))
}

// RecordServerResponse is called when the server has responded to the monitor's session. The
// response excuses a long silence only if the dump thread is busy.
func (d *Dump) RecordServerResponse(ctx context.Context, c *server.Session) error {
	if d.binlogConn.overdue.Load() {
		if busy, err := c.IsDumpBusy(ctx, d.Thread); err != nil || !busy {
			return err
		}
	}

	d.binlogConn.lastResponse.Store(time.Now().UnixNano())
	return nil
}

func (b *binlogConn) respondedRecently() bool {
	return time.Since(time.Unix(0, b.lastResponse.Load())) < responseTimeout
}

// Silence returns for how long the server has shown no sign of life.
func (d *Dump) Silence() time.Duration {
	l := d.binlogConn
	return time.Since(time.Unix(0, max(l.lastResponse.Load(), l.lastRead.Load())))
}

// deadlineConn is a connection with a read timeout.
type deadlineConn struct {
	net.Conn
	binlogConn *binlogConn
}

func (c *deadlineConn) Read(p []byte) (int, error) {
	defer c.binlogConn.overdue.Store(false)

	for began := time.Now(); ; c.binlogConn.overdue.Store(true) {
		if err := c.SetReadDeadline(time.Now().Add(time.Duration(c.binlogConn.timeout.Load()))); err != nil {
			return 0, err
		}

		n, err := c.Conn.Read(p)
		if n > 0 {
			c.binlogConn.lastRead.Store(time.Now().UnixNano())
		}
		if n > 0 || !errors.Is(err, os.ErrDeadlineExceeded) {
			return n, err
		}

		if silent := time.Since(began); silent > deadTimeout || !c.binlogConn.respondedRecently() {
			c.binlogConn.silent.Store(int64(silent))
			return 0, err
		}
	}
}
