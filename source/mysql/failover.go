package mysql

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/source"
)

// connectAt connects to the server whose log can be read on from a place. Usually that is the first one that accepts
// writes. But an old primary that comes back accepts them too, unless its file says read_only, and lacks what was read
// since it was replaced.
func (s *Source) connectAt(ctx context.Context, at place) (*session, error) {
	c, err := s.connect(ctx)
	if err != nil {
		return nil, err
	}
	err = s.continues(ctx, c, at)
	if err == nil {
		return c, nil
	}
	defer c.close()
	if kafkasync.ClassOf(err) != kafkasync.Stop || !c.server.gtid {
		return nil, err
	}
	return s.successor(ctx, c, at, err)
}

// successor connects to the server that has replaced an old primary: its log goes on from the place, and holds all that
// the old one's does. If none of the other servers goes on from there, successor returns refused, which is why the old
// one does not, or why another one does not yet.
func (s *Source) successor(ctx context.Context, old *session, at place, refused error) (*session, error) {
	others := s.to.hosts[slices.Index(s.to.hosts, old.server.host)+1:] // those before did not answer, or accept no writes
	if len(others) == 0 {
		return nil, refused
	}
	end, err := old.end(ctx, s.mariaDB())
	if err != nil {
		return nil, err
	}
	for _, host := range others {
		c, err := s.try(ctx, host)
		if err != nil {
			continue // it is down, or accepts no writes
		}
		if err := s.continues(ctx, c, at); err != nil {
			c.close()
			if errors.As(err, new(*behindError)) {
				refused = err // it may still be applying what it lacks, which the old one never gets
			}
			continue
		}
		holds, err := c.holds(ctx, s.mariaDB(), end)
		if err == nil && holds {
			return c, nil
		}
		c.close()
		if err == nil {
			err = s.dividedFault(old.server.host, host)
		}
		return nil, err
	}
	return nil, refused
}

// holds reports whether the log of a server has everything up to the end of another one's.
func (c *session) holds(ctx context.Context, mariaDB bool, end place) (bool, error) {
	if mariaDB {
		lacks, _, _, err := c.lacks(ctx, end.maria)
		return len(lacks) == 0, err
	}
	own, err := c.end(ctx, mariaDB)
	return own.reached(end), err
}

// dividedFault returns the fault for two servers that both accept writes, and of which neither has all transactions:
// that does not show which one is the primary now.
func (s *Source) dividedFault(one, other string) error {
	return &kafkasync.Fault{
		Class: kafkasync.Wait, What: fmt.Sprintf("the servers at %s and %s both accept writes, and each has transactions that the other lacks", one, other),
		Fix: fmt.Sprintf("make the old primary read-only (SET GLOBAL read_only = ON), or remove it from source.%s.url", s.cfg.Flavour),
	}
}

// catchUpTimeout is how long a server may go without applying any of the transactions that it lacks.
const catchUpTimeout = 30 * time.Second

// behindError is the fault of a server that lacks transactions that were read, and may still be applying them.
type behindError struct {
	error

	host  string
	lacks uint64 // how many transactions, as far as their numbers tell
	rest  place  // the position without them; the zero place if that is not known
}

func (e *behindError) Unwrap() error { return e.error }

// patience tells a server that is still applying transactions from one that has lost them. After a failover under load,
// the new primary may accept writes before it has applied all that it has received. A replica may be behind, too.
type patience struct {
	limit time.Duration

	mu    sync.Mutex
	least uint64    // how many transactions were lacking when the server last came closer
	since time.Time // when that was; zero: none is lacking
	last  time.Time // when judge was last called
}

// forgetAfter is longer than the pause between two looks of one run or pause of a pipeline. After a longer one, another node has led,
// and this may be another failover.
const forgetAfter = 5 * time.Minute

// judge returns err, the result of looking whether the log of a server can be read on. While a server may still be
// applying what it lacks, judge returns a fault of class Wait instead, and the next run looks again.
func (p *patience) judge(err error) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	pause := time.Since(p.last)
	p.last = time.Now()
	var behind *behindError
	if !errors.As(err, &behind) {
		p.since = time.Time{}
		return err
	}
	if p.since.IsZero() || pause > forgetAfter || behind.lacks < p.least {
		p.least, p.since = behind.lacks, time.Now()
	}
	if time.Since(p.since) >= p.limit {
		return err
	}
	return &kafkasync.Fault{
		Class: kafkasync.Wait, What: fmt.Sprintf("the server at %s does not yet have all transactions that the pipeline has read", behind.host),
		Fix: "no action is needed if the server is still applying the transactions: reading resumes as soon as the server has them",
	}
}

// passOver leads on after a failover to a server that lacks transactions which were read, and does not get them any more: it takes them out of
// the position. Messages that come again after their delay put right what consumers have of them. Tables without such messages get a gap. It
// returns err if the server is not known to be the successor, and if a person decides about that.
func (s *Source) passOver(ctx context.Context, err error, at place, memory source.Memory) (*session, place, error) {
	var behind *behindError
	if !s.skips || !errors.As(err, &behind) || kafkasync.ClassOf(err) != kafkasync.Stop || behind.rest.kind == "" {
		return nil, at, err
	}
	c, connectErr := s.connectAt(ctx, behind.rest)
	if connectErr != nil {
		return nil, at, connectErr
	}
	if s.requireHistory(ctx, c, memory.Earlier(), memory) != nil {
		c.close()
		return nil, at, err
	}
	s.log.WarnContext(ctx, "the server lacks transactions that were published before a failover; reading continues without them", "server", c.server.host, "lacks", behind.lacks, "from", string(behind.rest.position()))
	once := slices.DeleteFunc(memory.Covered(), func(known source.Coverage) bool { return known.Until != "" || source.Repeats(s.selector, known.Table) })
	if err := s.noteGaps(ctx, memory, once, at.position(), causeBehind); err != nil {
		c.close()
		return nil, at, err
	}
	return c, behind.rest, nil
}
