package resume

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/redial"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source/faults"
	"github.com/kafkasync/kafkasync/source/mysql/binlog"
	"github.com/kafkasync/kafkasync/source/mysql/dump"
	"github.com/kafkasync/kafkasync/source/mysql/server"
)

// Chooser finds the server of a URL whose binlog continues a position. It remembers nothing.
type Chooser struct {
	dialer *server.Dialer
	dumps  *dump.Dumper
}

// NewChooser returns a chooser among the dialer's hosts.
func NewChooser(d *server.Dialer, dumps *dump.Dumper) *Chooser { return &Chooser{d, dumps} }

// Connect connects to a server on which reading can resume at the given position. That is
// usually the first writable server, unless it is an old primary that was restarted. An old primary
// is writable if its option file does not set read_only, but lacks the transactions read since the
// failover.
func (ch *Chooser) Connect(ctx context.Context, at binlog.Position) (*server.Session, error) {
	if len(ch.dialer.Hosts) == 1 {
		return ch.connectToBestServer(ctx, at)
	}

	c, err := ch.dialer.Connect(ctx)
	if err != nil {
		return nil, err
	}

	err = Verify(ctx, c, at)
	if err == nil {
		return c, nil
	}
	defer c.Close()

	if kafkasync.ClassOf(err) != kafkasync.Stop || !c.Server.GTID {
		return nil, err
	}

	return ch.connectToNewPrimary(ctx, c, at, err)
}

// connectToBestServer is Connect for a single host, which may alternate between servers.
// A writable server decides, even with an error: redial.Watch would end a stream from any other.
func (ch *Chooser) connectToBestServer(ctx context.Context, at binlog.Position) (best *server.Session, refused error) {
	bestRank := -1

	for n := 0; n < redial.Attempts && (best == nil || best.Server.ReadOnly); n++ {
		c, err := ch.dialer.Connect(ctx)
		if err != nil && best == nil {
			return nil, err
		} else if err != nil {
			break // repeating a failed login could lock the account
		}

		r, err := c.QueryRole(ctx)
		c.Server.ReadOnly = !r.IsPrimary() // a server that is cut off counts as read-only
		if err == nil {
			err = Verify(ctx, c, at)
		}

		rank := resumeRank(c.Server, err)
		if err != nil {
			c.Close()
			c = nil
		}

		if rank > bestRank {
			best, c = c, best
			bestRank = rank
			refused = err
		}
		if c != nil {
			c.Close()
		}
	}

	return best, refused
}

// resumeRank orders servers by whether they accept writes, and then by the result of Verify.
func resumeRank(found server.Info, err error) (rank int) {
	switch {
	case err == nil:
		rank = 2
	case kafkasync.ClassOf(err) != kafkasync.Stop || errors.As(err, new(*BehindError)):
		rank = 1 // may still become usable
	}

	if !found.ReadOnly {
		rank += 3
	}
	return rank
}

// connectToNewPrimary connects to the server that replaced an old primary. The new server's binlog
// must be readable from the position, and contain all of the old primary's binlog.
//
// The argument refused says why the old primary was rejected, and is returned if no server
// qualifies. If a server is still catching up, that server's error is returned instead.
func (ch *Chooser) connectToNewPrimary(ctx context.Context, old *server.Session, at binlog.Position, refused error) (*server.Session, error) {
	// The hosts before the old primary were tried already, but may only have timed out.
	others := slicesx.Without(ch.dialer.Hosts, old.Server.Host)

	for _, host := range others {
		c, err := wait.RetryOnTimeout(ctx, ch.dialer.TimeoutPerHost(), func(ctx context.Context) (*server.Session, error) {
			return ch.dialer.ConnectIfPrimary(ctx, host)
		})
		if err != nil {
			continue // unreachable or read-only
		}

		if err := Verify(ctx, c, at); err != nil {
			c.Close()
			if errors.As(err, new(*BehindError)) {
				refused = err // unlike the old primary, this server may still catch up
			}
			continue
		}

		holds, err := supersedes(ctx, c, old)
		if err == nil && holds {
			return c, nil
		}

		c.Close()
		if err == nil {
			err = ch.splitBrainFault(old.Server.Host, host)
		}
		return nil, err
	}

	return nil, refused
}

// supersedes reports whether a server has all transactions of another, or will get them because
// both are in the same Galera cluster.
func supersedes(ctx context.Context, c, other *server.Session) (bool, error) {
	own, err := c.QueryRole(ctx)
	theirs, otherErr := other.QueryRole(ctx)
	if err := cmp.Or(err, otherErr); err != nil || own.Galera.IsInTouchWith(theirs.Galera) {
		return err == nil, err
	}

	end, err := other.CurrentPosition(ctx)
	if err != nil {
		return false, err
	}
	return c.BinlogContains(ctx, end)
}

// splitBrainFault returns the fault for two writable servers that each have transactions that the
// other lacks, so that the current primary cannot be determined.
func (ch *Chooser) splitBrainFault(one, other string) error {
	return faults.NewRetryableFault(
		fmt.Sprintf("the servers at %s and %s both accept writes, and each has transactions that the other lacks", one, other),
		fmt.Sprintf("make the old primary read-only (SET GLOBAL read_only = ON), or remove it from source.%s.url", ch.dialer.Flavour),
	)
}

// CatchUpTimeout is how long to wait for a server that lacks transactions that the pipeline has
// read, if the server makes no progress in applying them.
const CatchUpTimeout = 30 * time.Second

// BehindError is the error for a server that lacks transactions that were already read, but may
// still be applying them.
type BehindError struct {
	error

	Host          string
	missing       uint64          // number of transactions, estimated from their sequence numbers
	fork          binlog.Position // the position without those transactions; zero if unknown
	hasReplicated bool            // false for a server that has only ever been a primary
}

func (e *BehindError) Unwrap() error { return e.error }

// Is lets a stopped pipeline resume once its address leads to a server that has the transactions.
func (*BehindError) Is(target error) bool { return target == redial.ErrOtherServer }

// CatchUpTimer distinguishes a server that is still applying transactions from one that has lost
// them. After a failover under load, the new primary may accept writes before it has applied its
// relay log. A replica may lag, too.
type CatchUpTimer struct {
	Limit time.Duration

	mu    sync.Mutex
	least uint64    // number of missing transactions when the server last made progress
	since time.Time // time of that progress; zero if nothing is missing
	last  time.Time // when the timer was last consulted
}

// catchUpTimerExpiry is how long a CatchUpTimer may go unused before it resets. The Raft leader
// uses its timer more often than this, even for a paused pipeline. So if the timer was unused for
// longer, another node was the leader meanwhile, and the timer's state may date from an earlier
// database failover.
const catchUpTimerExpiry = 5 * time.Minute

// asRetryableIfCatchingUp makes the error of Verify retryable if the server lacks
// transactions but may still be applying them. It returns err unchanged for any other error, or
// once the server has made no progress for t.limit.
func (t *CatchUpTimer) asRetryableIfCatchingUp(err error) error {
	t.mu.Lock()
	defer t.mu.Unlock()

	pause := time.Since(t.last)
	t.last = time.Now()

	behind, ok := errors.AsType[*BehindError](err)
	if !ok {
		t.since = time.Time{}
		return err
	}

	if t.since.IsZero() || pause > catchUpTimerExpiry || behind.missing < t.least {
		t.least = behind.missing
		t.since = time.Now()
	}
	if time.Since(t.since) >= t.Limit {
		return err
	}

	return faults.NewRetryableFault(
		fmt.Sprintf("the server at %s does not yet have all transactions that the pipeline has read", behind.Host),
		"no action is needed if the server is still applying the transactions: reading resumes as soon as the server has them",
	)
}
