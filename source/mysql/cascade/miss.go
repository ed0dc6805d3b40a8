package cascade

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql/catalog"
	"github.com/kafkasync/kafkasync/source/mysql/server"
)

// misses holds the cascades that could not be followed, until they are reported.
type misses struct {
	effects map[effect]bool
	tables  map[string]error // each with its first cause
}

func (m *misses) empty() bool { return len(m.tables) == 0 }

func (m *misses) add(why error, tables ...string) {
	if m.tables == nil {
		m.tables = map[string]error{}
	}

	for _, table := range tables {
		if m.tables[table] == nil {
			m.tables[table] = why
		}
	}
}

// miss notes that a cascade is not followed.
func (f *Follower) miss(ctx context.Context, e effect, why error) {
	f.Status.missed.Add(1)

	if !f.misses.effects[e] {
		if f.misses.effects == nil {
			f.misses.effects = map[effect]bool{}
		}
		f.misses.effects[e] = true
		f.misses.add(why, e.reach()...)
	}

	// The children may now have a foreign key that neither the views nor the memory know.
	if !e.deletes && e.onUpdate == cascades {
		f.forget(ctx)
	}
}

// reportMisses gives the stores of the missed tables a pass, and their consumers a gap. Resending a
// large table after each restart would cost too much, so that gets a notice.
func (f *Follower) reportMisses(ctx context.Context, b *source.Batch) error {
	var notices []source.Notice
	commit := cmp.Or(f.commit, source.Commit{At: time.Now()})

	for _, table := range slices.Sorted(maps.Keys(f.misses.tables)) {
		if !f.Coverage.Publishes(table) {
			continue
		}

		b.Altered = append(b.Altered, source.Alteration{Table: table, Cascaded: true, Commit: commit})
		cause := source.CauseCascade + describeMiss(f.misses.tables[table])

		switch policy := f.Selector.NoticePolicy(table); {
		case policy == source.ResendOnNotice || !f.isLarge(ctx, table):
			f.Coverage.QueueGapOfKind(ctx, source.GapCascade, cause, table)
		case policy == source.ShowNotices:
			notices = append(notices, source.Notice{Table: table, Cause: cause, Since: time.Now().UTC()})
		}
	}

	if len(notices) > 0 {
		if err := f.Notices.AddNotices(ctx, notices); err != nil {
			return fmt.Errorf("storing the notices of missed cascades: %w", err)
		}
	}

	f.misses = misses{}
	return nil
}

// describeMiss returns a cause that stays the same when it recurs.
func describeMiss(err error) string {
	refusal, isRefusal := errors.AsType[*mysql.MyError](err)

	switch {
	case errors.Is(err, errTooLarge):
		return errTooLarge.Error()
	case errors.Is(err, errTooSlow), server.IsStatementTimeout(err):
		return errTooSlow.Error()
	case isRefusal:
		return "the server has refused a lookup: " + refusal.Message
	}
	return err.Error()
}

// sizeLifetime is how long the estimated size of a table is cached.
const sizeLifetime = time.Minute

// isLarge reports whether the server estimates a table at more rows than a miss may resend. In
// doubt it is not.
func (f *Follower) isLarge(ctx context.Context, name string) bool {
	d := f.schema.definitions[name]
	if d == nil {
		return false
	}

	if time.Since(d.countedAt) >= sizeLifetime {
		ctx, cancel := context.WithTimeout(ctx, server.QueryTimeout)
		defer cancel()

		d.countedAt = time.Now()
		_ = f.connection.use(ctx, func(c *server.Session) error { // the last estimate stays
			estimates, err := server.Query[int64](ctx, c, "estimating the size of "+name,
				"SELECT TABLE_ROWS FROM information_schema.TABLES"+catalog.Where(name))
			if len(estimates) > 0 {
				d.rows = estimates[0]
			}
			return err
		})
	}

	return d.rows > f.Limits.ResendRows
}
