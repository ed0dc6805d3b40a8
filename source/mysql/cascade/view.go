package cascade

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/source/mysql/binlog"
	"github.com/kafkasync/kafkasync/source/mysql/server"
)

// The children of a deleted parent exist only in InnoDB's undo log, which only a transaction with
// an older snapshot can read. An open transaction has its price: it delays the purge, and its
// metadata locks block DDL, behind which all other queries then queue. So each read view sets
// timeouts by which the server ends it, even if this process hangs.

// viewLifetime is how long a view may be used. The server ends it a second or two later.
const viewLifetime = 25 * time.Second

var errLockExpired = errors.New("the lookups took longer than a table's lock may be held")

// view is an InnoDB read view: a transaction that only reads.
//
// A view that has read a table holds up its DDL. It runs statements for at most lockTime, and with
// a wait_timeout of as long, so the server frees the lock within twice that time whatever becomes
// of this process. MySQL frees the lock after each statement, by a rollback to a savepoint. MariaDB
// does not, so there a view ends with its first round, or as soon as another one is ready.
type view struct {
	connection

	lockTime time.Duration
	opened   time.Time
	seen     uint64          // it sees the row changes up to this number
	end      binlog.Position // it sees no transaction beyond this position

	// These belong to whoever holds the pool's mutex, or has taken the view.
	expires     time.Time // it must not be taken after this
	lockedSince time.Time // zero if it holds no lock
	taken       bool
	rests       bool // it holds a lock, but the round that has used it is over
}

// begin opens the read view.
func (v *view) begin(ctx context.Context) error {
	return v.use(ctx, func(c *server.Session) error {
		const operation = "opening a read view"
		v.opened = time.Now()
		v.expires = v.opened.Add(viewLifetime)

		timeouts := fmt.Sprintf("%s, net_write_timeout = %d", v.idleTimeoutSetting(), wholeSeconds(v.lockTime))
		if c.MariaDB { // these would override wait_timeout
			timeouts += ", idle_transaction_timeout = 0, idle_readonly_transaction_timeout = 0"
		}

		err := c.Set(ctx, operation, timeouts, "SESSION TRANSACTION ISOLATION LEVEL REPEATABLE READ")
		if err == nil {
			err = c.Exec(ctx, operation, "START TRANSACTION WITH CONSISTENT SNAPSHOT, READ ONLY")
		}
		if err == nil && !c.MariaDB {
			err = c.Exec(ctx, operation, "SAVEPOINT unlocked")
		}
		return err
	})
}

// idleTimeoutSetting makes the server end the view if nobody else has done so in time.
func (v *view) idleTimeoutSetting() string {
	return fmt.Sprintf("wait_timeout = %d", wholeSeconds(time.Until(v.expires))+1)
}

func wholeSeconds(d time.Duration) int { return max(1, int(d/time.Second)) }

// finish ends the read view, and keeps the connection if it can.
func (v *view) finish(ctx context.Context) {
	if v.session == nil {
		return
	}

	err := v.session.Exec(ctx, "ending a read view", "ROLLBACK AND NO CHAIN NO RELEASE")
	if err == nil {
		err = v.session.Set(ctx, "ending a read view", "wait_timeout = 60")
	}
	if err != nil {
		v.close()
	}
}

// children implements oldRows.
func (v *view) children(ctx context.Context, l *link, values []row, b *budget) (all []row, err error) {
	for some := range slices.Chunk(values, maxValuesPerStatement) {
		if err := v.lock(ctx); err != nil {
			return nil, err
		}

		found, err := l.child.selectRows(ctx, v.session, l.child.selectSQL(l.childSlots, some, b.rows+1), b)
		if err != nil {
			return nil, err
		}
		all = append(all, found...)

		if err := v.unlock(ctx); err != nil {
			return nil, err
		}
	}

	return all, nil
}

// lock sets the timeouts for a statement that reads a table.
func (v *view) lock(ctx context.Context) error {
	if v.lockedSince.IsZero() {
		v.lockedSince = time.Now()
	}

	left := v.lockTime - time.Since(v.lockedSince)
	if left < time.Millisecond || time.Since(v.opened) > viewLifetime {
		return errLockExpired
	}

	timeout := v.session.Server.StatementTimeoutSetting(left.Truncate(time.Millisecond))
	return v.session.Set(ctx, "limiting a read view", fmt.Sprintf("wait_timeout = %d, %s", wholeSeconds(v.lockTime), timeout))
}

func (v *view) unlock(ctx context.Context) error {
	if v.session.MariaDB {
		v.expires = slices.MinFunc([]time.Time{v.expires, v.lockedSince.Add(v.lockTime / 2)}, time.Time.Compare)
		return nil
	}

	const operation = "releasing the locks of a read view"
	if err := v.session.Exec(ctx, operation, "ROLLBACK TO SAVEPOINT unlocked"); err != nil {
		return err
	}

	v.lockedSince = time.Time{}
	return v.session.Set(ctx, operation, v.idleTimeoutSetting())
}

// survives reports whether the view is still open after a lookup has failed. Other tables can then
// use it, as when only one was altered.
func (v *view) survives(ctx context.Context, err error) bool {
	return isRefusal(err) && v.unlock(ctx) == nil &&
		v.session.Exec(ctx, "checking a read view", "DO 0") == nil && v.session.Conn.IsInTransaction()
}

// collations implements weigher on a connection that has no view, and so holds no lock longer.
type collations struct{ *connection }

func (c collations) weigh(ctx context.Context, texts []text) (weights []string, err error) {
	err = c.use(ctx, func(session *server.Session) error {
		found, err := session.QueryStrings(ctx, "comparing foreign keys", weightsSQL(texts))
		hasAllWeights := len(found) == 1 && len(found[0]) == len(texts)
		if err == nil && !hasAllWeights {
			return errors.New("comparing foreign keys: the server returned a result of the wrong size")
		}

		weights = slices.Concat(found...)
		return err
	})
	return weights, err
}
