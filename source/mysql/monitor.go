package mysql

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/gtid"
	"github.com/kafkasync/kafkasync/internal/wait"
)

const (
	checkInterval   = time.Second
	askEvery        = 100 * time.Millisecond
	queryTimeout    = 10 * time.Second
	listEvery       = 5 * time.Second  // pause between two listings of the tables
	maxListInterval = 10 * time.Minute // the longest pause, however long the listings take
	listTimeout     = 2 * time.Minute  // a server with very many tables needs long to list them
)

// monitor watches the server beside the stream, over an ordinary connection: how far its log reaches, whether it still
// takes writes, which transactions it has committed, and which tables it shows. Nothing is lost if it fails: it logs the
// error once, and tries again.
type monitor struct {
	server    lookup
	log       *slog.Logger
	semiSync  *semiSync
	onAnswer  func()      // called when the server has answered
	endStream func(error) // ends the stream
	done      chan struct{}

	listing atomic.Pointer[listing] // the last one; nil once the stream has taken it
	listed  chan struct{}           // filled with each listing

	purged atomic.Pointer[purged] // as of the last look; nil once the stream has taken it

	uncommitted time.Duration // how long a position had waited for the server's commit at the last look

	mu         sync.Mutex
	file       string // the log file that the stream reads
	at         uint64
	read       gtid.MariaPosition // how far the stream is, if it does not know its file
	files      []logFile          // of the server, oldest first
	caughtUpAt time.Time          // when the stream was last seen at the end of the log; at first, the time of the first look
}

// purged is what a MySQL had executed and had in no log, and where its log ended after that.
type purged struct {
	set     gtid.Set
	known   end
	applies bool // role.applies
}

type logFile struct {
	name string
	size uint64
}

func newMonitor(server lookup, log *slog.Logger, semiSync *semiSync, onAnswer func(), endStream func(error)) *monitor {
	return &monitor{server: server, log: log, semiSync: semiSync, onAnswer: onAnswer, endStream: endStream, done: make(chan struct{}), listed: make(chan struct{}, 1)}
}

// wait returns when run has ended.
func (m *monitor) wait() { <-m.done }

// reached notes how far the stream is. If it does not know its file, locate finds that by the position.
func (m *monitor) reached(file string, at uint64, position place) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if file == "" {
		m.read = position.maria.Clone()
		return
	}
	m.file, m.at = file, at
}

// locate takes the end of a log of InnoDB for the stream's place, if the stream has read all its transactions. Until it has again, all that is
// written since counts as not read.
func (m *monitor) locate(last end) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.read.Reached(last.at.maria) {
		m.file, m.at = last.file, last.offset
	}
}

// place returns how far the stream is.
func (m *monitor) place() end {
	m.mu.Lock()
	defer m.mu.Unlock()
	return end{file: m.file, offset: m.at}
}

// behind returns how many bytes of the log are known to follow the stream's place; -1 while that is not known.
func (m *monitor) behind() int64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.bytesBehind()
}

func (m *monitor) bytesBehind() int64 {
	if m.file == "" || len(m.files) == 0 {
		return -1
	}
	left, found := int64(0), false
	for _, f := range m.files {
		switch {
		case found:
			left += int64(f.size)
		case f.name == m.file:
			left, found = max(0, int64(f.size)-int64(m.at)), true
		}
	}
	return left // 0 if the file is newer than the last look
}

// since returns when the stream was last seen at the end of the log. It cannot have been behind for longer.
func (m *monitor) since() time.Time {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.caughtUpAt
}

// run watches the server until ctx ends.
func (m *monitor) run(ctx context.Context) {
	defer close(m.done)
	var lists sync.WaitGroup
	lists.Go(func() { m.watchTables(ctx) })
	defer lists.Wait()
	lastWarning := ""
	for ctx.Err() == nil {
		err := m.watch(ctx)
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

// watch watches the server over one connection, until that fails.
func (m *monitor) watch(ctx context.Context) error {
	c, err := m.server.connect(ctx)
	if err != nil {
		return err
	}
	defer c.close()
	for {
		if err := m.inspect(ctx, c); err != nil {
			return err
		}
		if err := m.rest(ctx, c); err != nil {
			return err
		}
	}
}

// rest waits until the next look is due. If a position waits for the server's commit meanwhile, it asks which
// transactions are committed.
func (m *monitor) rest(ctx context.Context, c *session) error {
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
		if err := m.askCommitted(ctx, c); err != nil {
			return err
		}
		if !wait.For(ctx, askEvery) {
			return ctx.Err()
		}
	}
}

func (m *monitor) inspect(ctx context.Context, c *session) error {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	r, err := m.watchRole(ctx, c)
	if err != nil {
		return err
	}
	m.onAnswer() // before the next questions, which wait while a large transaction is written to the log
	read := m.place()
	gone, err := c.purged(ctx, m.server.source.mariaDB())
	if err != nil {
		return err
	}
	file, at, err := c.logEnd(ctx, m.server.source.mariaDB())
	if err != nil {
		return err
	}
	if endsBefore(file, at, read) { // the server goes on sending the old file, in which nothing comes any more
		return m.end(&kafkasync.Fault{What: fmt.Sprintf("the binlog of %s was reset: it ends in %s at offset %d, but the pipeline had read up to %s at offset %d", c.server.host, file, at, read.file, read.offset)})
	}
	m.purged.Store(&purged{gone, end{file: file, offset: at}, r.applies})
	files, err := m.filesUpTo(ctx, c, file, at)
	if err != nil {
		return err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.files = files
	if m.caughtUpAt.IsZero() || m.bytesBehind() == 0 {
		m.caughtUpAt = time.Now()
	}
	return nil
}

// filesUpTo returns at least the files from the stream's place to an end of the log.
func (m *monitor) filesUpTo(ctx context.Context, c *session, file string, at uint64) ([]logFile, error) {
	if inEngine(file) {
		last, err := c.end(ctx, true)
		if err != nil {
			return nil, err
		}
		m.locate(end{last, file, at})
	}
	if m.place().file == file {
		return []logFile{{file, at}}, nil
	}
	files, err := c.logFiles(ctx)
	if i := slices.IndexFunc(files, func(f logFile) bool { return f.name == file }); i >= 0 && inEngine(file) {
		files = append(files[:i], logFile{file, at}) // InnoDB makes its files in advance, in their full size
	}
	return files, err
}

// endsBefore reports whether a log ends before a place that was read.
func endsBefore(file string, at uint64, read end) bool {
	_, last, err := splitFile(file)
	_, number, unread := splitFile(read.file) // "" at first
	return err == nil && unread == nil && (last < number || last == number && at < read.offset)
}

// watchTables shows the stream the captured tables every few seconds. It has a goroutine of its own, because a listing
// may take minutes: on MariaDB, it waits for a running CREATE TABLE ... SELECT.
func (m *monitor) watchTables(ctx context.Context) {
	lastWarning := ""
	var listings wait.Share
	for rest := time.Duration(0); wait.For(ctx, rest); {
		rest = listEvery
		if m.listing.Load() != nil {
			continue // a second listing could hold a table whose removal the coverage forgets when it gets the first
		}
		began := time.Now()
		err := m.list(ctx)
		if ctx.Err() != nil {
			return
		}
		if err != nil && err.Error() != lastWarning {
			m.log.WarnContext(ctx, "the tables of the database cannot be listed; retrying", "err", err)
			lastWarning = err.Error()
		}
		rest = min(max(listEvery, listings.Pause(time.Since(began))), maxListInterval)
	}
}

// list connects each time, because a connection keeps the global privileges that its user had when it was opened.
func (m *monitor) list(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	c, err := m.server.connect(ctx)
	if err != nil {
		return err
	}
	defer c.close()
	l, err := m.server.source.list(ctx, c)
	if err != nil {
		return err
	}
	m.listing.Store(l)
	signal(m.listed)
	return nil
}

// watchRole asks whether the server takes writes, and whether it waits for a replica. If it takes none any more and the
// URL names other servers, it ends the stream: one of them may have been promoted, and this one's log may have ended
// for good. It also ends the stream if nothing can come any more.
func (m *monitor) watchRole(ctx context.Context, c *session) (role, error) {
	r, err := c.role(ctx, m.server.source.mariaDB())
	if err != nil {
		return r, err
	}
	m.semiSync.setWaits(r.semiSync)
	switch {
	case r.idle():
		return r, m.end(unloggedFault(c.server.host, r.unlogged))
	case r.readOnly && len(m.server.source.to.hosts) > 1:
		return r, m.end(&kafkasync.Fault{What: fmt.Sprintf("the server at %s no longer accepts writes", c.server.host)})
	}
	m.server.source.notePartly(ctx, c.server.host, r)
	return r, nil
}

// end ends the stream, which owns the fault from then on. So the error that it returns is another one.
func (m *monitor) end(why *kafkasync.Fault) error {
	err := errors.New(why.What)
	m.endStream(why)
	return err
}

// logFiles lists the files of the log with their sizes.
func (c *session) logFiles(ctx context.Context) ([]logFile, error) {
	rows, err := c.askTexts(ctx, "listing the binlog files", "SHOW BINARY LOGS")
	if err != nil {
		return nil, err
	}
	files := make([]logFile, len(rows))
	for i, row := range rows {
		size, err := strconv.ParseUint(row[1], 10, 64)
		if err != nil {
			return nil, fmt.Errorf("listing the binlog files: %w", err)
		}
		files[i] = logFile{row[0], size}
	}
	return files, nil
}
