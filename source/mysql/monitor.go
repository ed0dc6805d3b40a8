package mysql

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/gtid"
	"github.com/kafkasync/kafkasync/internal/lib/redial"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql/binlog"
	"github.com/kafkasync/kafkasync/source/mysql/capture"
	"github.com/kafkasync/kafkasync/source/mysql/dump"
	"github.com/kafkasync/kafkasync/source/mysql/server"
)

const (
	checkInterval   = time.Second
	listInterval    = 5 * time.Second  // minimum interval between table listings
	maxListInterval = 10 * time.Minute // maximum interval, however slow listing is
	listTimeout     = 2 * time.Minute  // listing very many tables is slow
)

// monitor polls the server alongside the stream, over an ordinary connection. It tracks the end of
// the binlog, whether the server is writable, the committed transactions and the visible tables. A
// failure loses no data: the monitor logs the error once and retries.
type monitor struct {
	dialer   *server.Dialer
	server   server.Pinned
	selector source.Selector
	log      *slog.Logger
	semiSync *semiSync
	cascades *cascades
	dump     *dump.Dump
	problems *serverProblems

	clock       source.Clock
	commitTimes *binlog.CommitTimes
	replicaLag  *server.LagMeter
	marks       *markHistory

	listing atomic.Pointer[capture.Listing] // the latest listing; nil once the stream has taken it
	listed  chan struct{}                   // signaled after each listing

	purged atomic.Pointer[purgedGTIDs] // from the last poll; nil once the stream has taken it

	uncommitted time.Duration // how long the checkpoint had awaited a commit, as of the last poll

	mu         sync.Mutex
	file       string // the binlog file that the stream reads
	at         uint64
	read       gtid.MariaPosition // the stream's position, if its file is unknown
	files      []binlog.File      // of the server, oldest first
	caughtUpAt time.Time          // when the stream was last caught up; zero if it never was
}

// purgedGTIDs holds MySQL's gtid_purged, and the end of the binlog, which is queried after it.
type purgedGTIDs struct {
	set             gtid.Set
	asOf            binlog.TransactionEnd
	appliesUnlogged bool // the server applies replicated changes without logging them
}

// serverProblems holds why all tables are missing changes. It outlives the streams.
type serverProblems struct {
	replication atomic.Pointer[error] // see warnIfChangesAreMissing
	address     atomic.Pointer[error] // see redial.Watch
}

// setStreamPosition records the stream's progress. If the file is unknown, inferStreamOffset
// derives it from the GTID position.
func (m *monitor) setStreamPosition(file string, at uint64, pos binlog.Position) {
	m.mu.Lock()
	defer m.mu.Unlock()

	if file == "" {
		m.read = pos.Maria.Clone()
		return
	}
	m.file = file
	m.at = at
}

// inferStreamOffset estimates the stream's file and offset for measuring lag, because events in
// MariaDB's InnoDB-based binlog carry no offsets. If the stream has read all GTIDs of endOfBinlog,
// the estimate moves to endOfBinlog. Otherwise the previous estimate stays.
func (m *monitor) inferStreamOffset(endOfBinlog binlog.TransactionEnd) {
	m.mu.Lock()
	defer m.mu.Unlock()

	if m.read.Reached(endOfBinlog.At.Maria) {
		m.file = endOfBinlog.File
		m.at = endOfBinlog.Offset
	}
}

// streamPosition returns the stream's file and offset.
func (m *monitor) streamPosition() binlog.TransactionEnd {
	m.mu.Lock()
	defer m.mu.Unlock()
	return binlog.TransactionEnd{File: m.file, Offset: m.at}
}

// lagBytes returns the stream's lag in bytes of binlog, or -1 if it is unknown.
func (m *monitor) lagBytes() int64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.lagBytesLocked()
}

func (m *monitor) lagBytesLocked() int64 {
	if m.file == "" || len(m.files) == 0 {
		return -1
	}

	left := int64(0)
	found := false
	for _, f := range m.files {
		switch {
		case found:
			left += int64(f.Size)
		case f.Name == m.file:
			left = max(0, int64(f.Size)-int64(m.at))
			found = true
		}
	}

	return left // 0 if the file is newer than the last poll
}

// lastCaughtUp returns when the stream was last seen at the end of the binlog, which bounds its
// lag.
func (m *monitor) lastCaughtUp() time.Time {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.caughtUpAt
}

// run watches the server until ctx ends.
func (m *monitor) run(ctx context.Context) {
	var watchers sync.WaitGroup
	watchers.Go(func() { m.watchTables(ctx) })
	watchers.Go(func() { m.watchAddress(ctx) })
	defer watchers.Wait()

	lastWarning := ""
	for ctx.Err() == nil {
		err := m.pollUntilError(ctx)
		if ctx.Err() != nil {
			return
		}

		if text := err.Error(); text != lastWarning {
			m.log.WarnContext(ctx, "the database cannot be monitored; retrying", "err", err)
			lastWarning = text
		}

		wait.For(ctx, checkInterval)
	}
}

// watchAddress ends the stream once its host leads to another server. A switch to another host of
// the URL is left to checkServerRole.
func (m *monitor) watchAddress(ctx context.Context) {
	if err := m.server.WatchAddress(ctx, func(why error) { m.problems.address.Store(&why) }); err != nil {
		m.dump.Abort(err)
	}
}

// pollUntilError watches the server over one connection, until that fails.
func (m *monitor) pollUntilError(ctx context.Context) error {
	c, err := m.server.Connect(ctx)
	if err != nil {
		return err
	}
	defer c.Close()

	for {
		if err := m.pollServerRoleAndBinlogEnd(ctx, c); err != nil {
			return err
		}
		m.cascades.probe(ctx, c)
		if err := m.awaitNextPoll(ctx, c); err != nil {
			return err
		}
	}
}

// awaitNextPoll waits for the next regular poll. Meanwhile, if the checkpoint is waiting for
// transactions to commit (see semiSync), it keeps querying how far the server has committed.
func (m *monitor) awaitNextPoll(ctx context.Context, c *server.Session) error {
	next := time.NewTimer(checkInterval)
	defer next.Stop()

	for {
		select {
		case <-m.semiSync.pending:
		case <-next.C:
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}

		if err := m.refreshLastCommittedPosition(ctx, c); err != nil {
			return err
		}
		if !wait.For(ctx, server.CommitPollInterval) {
			return ctx.Err()
		}
	}
}

func (m *monitor) pollServerRoleAndBinlogEnd(ctx context.Context, c *server.Session) error {
	ctx, cancel := context.WithTimeout(ctx, server.QueryTimeout)
	defer cancel()

	r, err := m.checkServerRole(ctx, c)
	if err != nil {
		return err
	}

	// Tell the binlog connection now that the server is alive, so that its read does not time out.
	// The queries below can block while the server is logging a large transaction.
	if err := m.dump.RecordServerResponse(ctx, c); err != nil {
		return err
	}
	if err := m.observeClock(ctx, c); err != nil {
		return err
	}

	stopped := m.dialer.RequireChanges(c.Server.Host, r) != nil
	m.replicaLag.ObservePoll(r, stopped, m.serverTime())

	read := m.streamPosition()
	gone, err := c.QueryPurgedGTIDs(ctx)
	if err != nil {
		return err
	}
	end, err := c.BinlogEnd(ctx)
	if err != nil {
		return err
	}

	if binlogEndsBeforeReadPosition(end, read) {
		// After a binlog reset, the dump would stay on the old file, which receives no more events.
		return m.endStreamWithFault(&kafkasync.Fault{What: fmt.Sprintf("the binlog of %s was reset: it ends in %s at offset %d, but the pipeline had read up to %s at offset %d", c.Server.Host, end.File, end.Offset, read.File, read.Offset)})
	}
	m.purged.Store(&purgedGTIDs{gone, end, r.AppliesUnlogged})
	files, err := m.unreadBinlogFiles(ctx, c, end)
	if err != nil {
		return err
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	m.files = files
	if m.lagBytesLocked() == 0 {
		m.caughtUpAt = time.Now()
	}

	return nil
}

func (m *monitor) serverTime() time.Time { return time.Now().Add(m.clock.Offset()) }

// observeClock reads the server's clock, and then how far MariaDB's binlog goes.
func (m *monitor) observeClock(ctx context.Context, c *server.Session) error {
	now, err := server.ObserveClock(ctx, c, &m.clock)
	if err != nil || !c.MariaDB {
		return err
	}

	end, err := c.CurrentPosition(ctx)
	if err == nil {
		m.commitTimes.Record(now, end.Maria)
	}
	return err
}

// unreadBinlogFiles returns the binlog files from the stream's position to the end of the binlog.
// The list may also contain other files.
func (m *monitor) unreadBinlogFiles(ctx context.Context, c *server.Session, end binlog.TransactionEnd) (files []binlog.File, err error) {
	inInnoDB := binlog.IsInnoDBFile(end.File)
	if inInnoDB {
		if end.At, err = c.CurrentPosition(ctx); err != nil {
			return nil, err
		}
		m.inferStreamOffset(end)
	}

	current := binlog.File{Name: end.File, Size: end.Offset}
	if m.streamPosition().File == end.File {
		return []binlog.File{current}, nil
	}

	files, err = c.BinlogFiles(ctx)
	if i := slices.IndexFunc(files, func(f binlog.File) bool { return f.Name == end.File }); i >= 0 && inInnoDB {
		// MariaDB preallocates the files of an InnoDB-based binlog, so their listed sizes are not
		// the bytes written. End the list at the current file, with its real end offset as its
		// size.
		files = append(files[:i], current)
	}

	return files, err
}

// binlogEndsBeforeReadPosition reports whether the binlog ends before a position that was already
// read.
func binlogEndsBeforeReadPosition(end, read binlog.TransactionEnd) bool {
	_, last, err := binlog.SplitFileName(end.File)
	_, number, readErr := binlog.SplitFileName(read.File) // read.file is initially ""
	return err == nil && readErr == nil && (last < number || last == number && end.Offset < read.Offset)
}

// watchTables lists the captured tables for the stream every few seconds. It runs in its own
// goroutine, because a listing may take minutes: on MariaDB, it waits for a running CREATE TABLE
// ... SELECT.
func (m *monitor) watchTables(ctx context.Context) {
	lastWarning := ""
	var listings wait.DutyCycle

	for rest := time.Duration(0); wait.For(ctx, rest); {
		rest = listInterval
		if m.listing.Load() != nil {
			// Wait until the stream has processed the previous list. A list may include a table
			// that has since been dropped. The stream filters out such a table, but remembers the
			// DROP TABLE only until it has processed one list. A second outdated list would bring
			// the dropped table back.
			continue
		}

		began := time.Now()
		err := m.sendTableListToStream(ctx)
		if ctx.Err() != nil {
			return
		}
		if err != nil && err.Error() != lastWarning {
			m.log.WarnContext(ctx, "the tables of the database cannot be listed; retrying", "err", err)
			lastWarning = err.Error()
		}

		rest = min(max(listInterval, listings.NextPause(time.Since(began))), maxListInterval)
	}
}

// sendTableListToStream lists the captured tables, and passes the list to the stream. It connects
// each time, because a connection keeps the global privileges that its user had when it was opened.
func (m *monitor) sendTableListToStream(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()

	c, err := m.server.Connect(ctx)
	if err != nil {
		return err
	}
	defer c.Close()

	return redial.WhileBusy(ctx, m.dialer.Pin(c).IsRunningQuery, func(ctx context.Context) error {
		l, err := capture.List(ctx, c, m.selector)
		if err == nil {
			m.listing.Store(l)
			wait.Notify(m.listed)
		}
		return err
	})
}

// checkServerRole checks whether the server is writable and whether it waits for a replica. If the
// server is read-only or cut off and the URL lists others, checkServerRole ends the stream: another
// server may have been promoted, and this binlog may never grow again. It also ends the stream if
// the server can no longer log any changes.
func (m *monitor) checkServerRole(ctx context.Context, c *server.Session) (server.Role, error) {
	r, err := m.dialer.QueryRoleAmongHosts(ctx, c)
	if err != nil {
		return r, err
	}

	m.semiSync.setWaitsForReplica(r.SemiSync)
	if r.CutOff == "" {
		m.marks.record(r.Galera.MarkIfNeeded(), time.Now())
	}

	switch {
	case r.IsReadOnlyNonLoggingReplica():
		return r, m.endStreamWithFault(server.UnloggedChangesFault(c.Server.Host, r.DisabledLogVariable))
	case !r.IsPrimary() && len(m.dialer.Hosts) > 1:
		what := fmt.Sprintf("the server at %s no longer accepts writes: %s", c.Server.Host, cmp.Or(r.CutOff, "it is read-only"))
		return r, m.endStreamWithFault(&kafkasync.Fault{What: what})
	}

	m.warnIfChangesAreMissing(ctx, c.Server.Host, r)
	return r, nil
}

// endStreamWithFault ends the stream with the given fault, and returns a separate error with the
// same text. The fault itself is not returned, because the stream may modify it.
func (m *monitor) endStreamWithFault(fault *kafkasync.Fault) error {
	err := errors.New(fault.What)
	m.dump.Abort(fault)
	return err
}

// warnIfChangesAreMissing warns once if the server does not receive or log the changes of other
// servers, and saves the result for the pipeline's status. The stream continues, because the binlog
// may have unread transactions, and grows again once the server is repaired.
func (m *monitor) warnIfChangesAreMissing(ctx context.Context, host string, r server.Role) {
	why := m.dialer.RequireChanges(host, r)
	if warning := m.dialer.ReadOnlyPrimaryFault(host, r); warning != nil {
		why = warning
	}
	if r.AppliesUnlogged {
		why = m.dialer.WithPipelineName(server.UnloggedChangesFault(host, r.DisabledLogVariable))
	}

	if was := m.problems.replication.Swap(&why); why != nil && (was == nil || *was == nil || (*was).Error() != why.Error()) {
		m.log.WarnContext(ctx, "the changes of other servers do not reach the binlog", "err", why)
	}
}
