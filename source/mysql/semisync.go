package mysql

import (
	"context"
	"fmt"
	"strconv"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync/internal/gtid"
)

// semiSync holds a position back until the server has committed all transactions up to it. With semi-synchronous
// replication, a server sends us a transaction at once, but commits it only when a replica has acknowledged it. If the
// server fails before that, the replica that is promoted may lack the transaction, and a position that names it would
// be of no use there.
type semiSync struct {
	pending  chan struct{} // holds one element if a position waits
	released chan struct{} // holds one element if the position need not wait any more

	mu    sync.Mutex
	waits bool      // the server waits for a replica before it commits
	done  committed // as of the last look
	next  *end      // the end of a transaction whose position waits; nil: none
	since time.Time
}

// end is the end of a transaction: as a position, and in the server's log.
type end struct {
	at     place
	file   string
	offset uint64
}

// committed is how far a server has committed: a set of GTIDs for MySQL, and a place in the log for MariaDB, whose
// gtid_binlog_pos also has transactions that are not committed yet.
type committed struct {
	set    gtid.Set
	file   uint64
	offset uint64
}

func (s *committed) includes(e *end) bool {
	if e.at.kind == kindMySQL {
		return s.set.Contains(e.at.set)
	}
	_, file, err := splitFile(e.file)
	return err == nil && (file < s.file || file == s.file && e.offset <= s.offset)
}

func newSemiSync(waits bool) *semiSync {
	return &semiSync{waits: waits, pending: make(chan struct{}, 1), released: make(chan struct{}, 1)}
}

// take returns the end of the newest transaction whose position need not wait. latest returns the end of the last one that was read,
// false if there is no new one.
func (s *semiSync) take(latest func() (end, bool)) (newest end, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.next == nil {
		e, moved := latest()
		// kindFile need not wait, since it is of no use on another server. A place of a MariaDB without a file was not read in this stream, or
		// in a log that InnoDB writes with the commit.
		if !moved || !s.waits || e.at.kind == kindFile || e.at.kind == kindMariaDB && e.file == "" {
			return e, moved
		}
		e.at.set, e.at.maria = e.at.set.Clone(), e.at.maria.Clone() // the journal adds to them
		s.next, s.since = &e, time.Now()
	}
	if s.waits && !s.done.includes(s.next) {
		signal(s.pending)
		return end{}, false
	}
	newest, s.next = *s.next, nil
	return newest, true
}

// setWaits notes whether the server waits for a replica. If it does not any more, the position need not wait either.
func (s *semiSync) setWaits(replica bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.waits = replica; !replica && s.next != nil {
		signal(s.released)
	}
}

// learn notes how far the server has committed. It returns how long a position has been waiting that still has to wait.
func (s *semiSync) learn(done committed) (waited time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.done = done
	switch {
	case s.next == nil:
		return 0
	case done.includes(s.next):
		signal(s.released)
		return 0
	}
	signal(s.pending)
	return time.Since(s.since)
}

// askCommitted asks how far the server has committed, and passes that on to semiSync.
func (m *monitor) askCommitted(ctx context.Context, c *session) error {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	done, err := c.committed(ctx, m.server.source.mariaDB())
	if err != nil {
		return err
	}
	const long = time.Minute
	waited := m.semiSync.learn(done)
	if waited >= long && m.uncommitted < long {
		m.log.WarnContext(ctx, "the pipeline's binlog position cannot advance until a replica acknowledges the pending transactions, "+
			"or rpl_semi_sync_source_timeout expires", "since", waited.Round(time.Second))
	}
	m.uncommitted = waited
	return nil
}

// committed asks how far the server has committed.
func (c *session) committed(ctx context.Context, mariaDB bool) (committed, error) {
	const doing = "checking which transactions the server has committed"
	if !mariaDB {
		rows, err := c.askTexts(ctx, doing, "SELECT @@global.gtid_executed")
		if err != nil {
			return committed{}, err
		}
		set, err := gtid.ParseSet(rows[0][0])
		if err != nil {
			return committed{}, fmt.Errorf("%s: %w", doing, err)
		}
		return committed{set: set}, nil
	}
	rows, err := c.askTexts(ctx, doing, "SHOW GLOBAL STATUS WHERE Variable_name IN ('Binlog_snapshot_file', 'Binlog_snapshot_position')")
	if err != nil {
		return committed{}, err
	}
	var s committed
	for _, row := range rows {
		if row[0] == "Binlog_snapshot_file" {
			_, s.file, err = splitFile(row[1])
		} else {
			s.offset, err = strconv.ParseUint(row[1], 10, 64)
		}
		if err != nil {
			return committed{}, fmt.Errorf("%s: %w", doing, err)
		}
	}
	if s.file != c.logFile {
		// The server names a new file while the last transactions of the old one still wait for a replica. It answers
		// where the log ends only after they are committed.
		if _, _, err := c.logEnd(ctx, mariaDB); err != nil {
			return committed{}, err
		}
		c.logFile = s.file
	}
	return s, nil
}

func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default: // one is there already
	}
}
