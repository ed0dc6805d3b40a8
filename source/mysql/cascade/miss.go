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
	"github.com/kafkasync/kafkasync/source/mysql/server"
)

// A cascade whose rows cannot be found leaves stale rows in consumers and stores. Every captured
// table that it could reach then gets a gap, and its stores get a pass. That suits a transient
// cause, such as a restart. With a permanent cause, such as a missing privilege, every delete would
// start a pass. Such cascades are only detected: their gaps wait longer, and the stores rely on
// their periodic passes.

// permanentError is a permanent cause of a miss: it holds for every such cascade, until somebody
// changes a setting, a privilege or a table.
type permanentError string

func (e permanentError) Error() string { return string(e) }

func isPermanent(err error) bool { return errors.As(err, new(permanentError)) }

// misses holds the cascades that could not be followed, until they are reported.
type misses struct {
	effects map[missedEffect]bool
	tables  map[string]error // each with its first cause, but a transient one before a permanent one

	// These are set if some foreign keys are unknown, and any table at all has had such a change.
	anyDelete, anyUpdate bool

	// detectsFrom is the time from which misses with a permanent cause are left to the periodic
	// passes of the stores. It is zero while the status shows no such cause.
	detectsFrom time.Time
}

type missedEffect struct {
	effect

	isPermanent bool
}

func (m *misses) empty() bool { return len(m.tables) == 0 && !m.anyUpdate }

func (m *misses) add(why error, tables ...string) {
	if m.tables == nil {
		m.tables = map[string]error{}
	}

	for _, table := range tables {
		known := m.tables[table]
		isMoreUrgent := isPermanent(known) && !isPermanent(why)
		if known == nil || isMoreUrgent {
			m.tables[table] = why
		}
	}
}

// miss notes that some cascades with the same effect are not followed.
func (f *Follower) miss(ctx context.Context, e effect, why error, count int) {
	f.Status.missed.Add(uint64(count))

	if key := (missedEffect{e, isPermanent(why)}); !f.misses.effects[key] {
		if f.misses.effects == nil {
			f.misses.effects = map[missedEffect]bool{}
		}
		f.misses.effects[key] = true
		f.misses.add(why, e.reach()...)
	}

	// The children may now have a foreign key that neither the views nor the delta know.
	if !e.deletes && e.onUpdate == cascades {
		f.forget(ctx, e.from.component, errNoView)
	}
}

// permanentDelay is how long a new permanent cause counts as transient. It gives the stores time to
// learn that they need periodic passes, and keeps a brief outage from waiting a day for its repair.
const permanentDelay = time.Minute

// notePermanentCauses updates misses.detectsFrom.
func (f *Follower) notePermanentCauses() {
	switch {
	case f.Insists || !f.Status.isIncomplete():
		f.misses.detectsFrom = time.Time{}
	case f.misses.detectsFrom.IsZero():
		f.misses.detectsFrom = time.Now().Add(permanentDelay)
	}
}

// reportMisses gives the stores of the missed tables a pass, and their consumers a gap.
func (f *Follower) reportMisses(ctx context.Context, b *source.Batch) error {
	f.notePermanentCauses()
	detects := !f.misses.detectsFrom.IsZero() && !time.Now().Before(f.misses.detectsFrom)
	commit := cmp.Or(f.commit, source.Commit{At: time.Now()})
	f.detectThroughUnknownKeys(ctx)

	for _, table := range slices.Sorted(maps.Keys(f.misses.tables)) {
		switch why := f.misses.tables[table]; {
		case !f.Coverage.Publishes(table):
		case detects && isPermanent(why):
			f.recordDetected(ctx, table, why)
		default:
			b.Altered = append(b.Altered, source.Alteration{Table: table, Cascaded: true, Commit: commit})
			f.record(ctx, source.GapCascade, table, why)
		}
	}

	f.misses = misses{detectsFrom: f.misses.detectsFrom}
	return f.storeNotices(ctx)
}

// detectThroughUnknownKeys records a gap for the tables that unknown foreign keys can reach.
func (f *Follower) detectThroughUnknownKeys(ctx context.Context) {
	if !f.misses.anyUpdate {
		return
	}

	for t := range f.schema.graph.unknownKeys {
		why := permanentError("the foreign keys of " + t.name + " are unknown, so any change may have cascaded")
		if t.mayHaveParents() {
			f.recordDetected(ctx, t.name, why)
		}

		for _, e := range t.allEffects() {
			if e.deletes && !f.misses.anyDelete {
				continue
			}
			for _, table := range e.reach() {
				f.recordDetected(ctx, table, why)
			}
		}
	}
}

// recordDetected records a cascade of which the stores need not learn.
func (f *Follower) recordDetected(ctx context.Context, table string, why error) {
	if !f.NoBackfills && f.Coverage.Publishes(table) {
		f.record(ctx, source.GapUnfollowed, table, why)
	}
}

// record queues a gap, unless the table is large and its rule asks for less.
func (f *Follower) record(ctx context.Context, kind source.GapKind, table string, why error) {
	cause := source.CauseCascade + describeMiss(why)

	switch policy := f.Selector.NoticePolicy(table); {
	case !f.Coverage.IsStored(table): // the gap takes the place of the table's first one
		f.Coverage.QueueGapOfKind(ctx, source.GapMissed, cause, table)
	case f.Selector.IsCapturedOnlyForStores(table): // it has no messages
	case policy == source.ShowNotices && f.isLarge(table):
		f.notices.add(source.Notice{Table: table, Cause: cause, Since: time.Now().UTC()})
	case policy == source.OmitNotices && f.Selector.HasConsumers(table) && f.isLarge(table):
	default:
		f.Coverage.QueueGapOfKind(ctx, kind, cause, table)
	}
}

// isLarge goes by the server's estimate when the table was last read. In doubt it returns false.
func (f *Follower) isLarge(name string) bool {
	e := f.schema.entries[name]
	return e != nil && e.table != nil && e.table.Rows > f.Limits.NoticeRows
}

func (f *Follower) storeNotices(ctx context.Context) error {
	if len(f.notices.pending) == 0 {
		return nil
	}

	if err := f.Notices.AddNotices(ctx, f.notices.pending); err != nil {
		return fmt.Errorf("storing the notices of missed cascades: %w", err)
	}
	f.notices.pending = nil
	return nil
}

// notices holds the notices that are not stored yet.
type notices struct {
	pending []source.Notice
	addedAt map[string]time.Time // by table
}

// noticeInterval keeps steady deletes from renewing a notice many times a second.
const noticeInterval = time.Minute

func (n *notices) add(notice source.Notice) {
	maps.DeleteFunc(n.addedAt, func(_ string, at time.Time) bool { return time.Since(at) >= noticeInterval })

	if _, isRecent := n.addedAt[notice.Table]; !isRecent {
		n.addedAt[notice.Table] = time.Now()
		n.pending = append(n.pending, notice)
	}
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
