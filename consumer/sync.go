package consumer

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"time"

	"golang.org/x/text/collate"
	"golang.org/x/text/language"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/bisect"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

// Sync is a Handler that keeps a store in sync with one table: it loads the rows of a batch from
// the primary, upserts those that exist and deletes those that do not. Sync acts on the row's
// current state, not on the operation in the message, so duplicate and reordered messages do no
// harm.
//
// Each row comes with the version of the message that made Sync load it. The store should reject
// lower versions (see Version). Otherwise a process could load a row, stall, and later overwrite a
// newer row that another process wrote in the meantime.
//
// A Sync takes all its messages for those of one database, whatever their pipeline. With several
// databases, such as shards, give each its own Sync in Pipelines. Otherwise a truncate or a sweep
// in one database can delete the rows of all.
type Sync[K comparable, Row any] struct {
	Table string // an exact name such as "public.products", not a pattern; other tables' messages fail

	// Load reads the rows with these ids from the primary, and returns those that exist. The map
	// keys must be the ids exactly as requested. If the table does not exist, return TableGone.
	Load func(ctx context.Context, ids []K) (map[K]Row, error)
	// Upsert and Delete write to the store. If the store rejects a write because it has a newer
	// version of the row, the row counts as done. Do not return an error for it.
	Upsert func(ctx context.Context, found []Item[K, Row]) error
	Delete func(ctx context.Context, missing []Ref[K]) error
	// Truncate handles a TRUNCATE of the table. It must delete all stored rows whose version is
	// lower than the argument. It is called once for each partition of the topic. If Truncate is
	// nil, Sync reports every TRUNCATE message as failed.
	Truncate func(ctx context.Context, version int64) error
	// Stale returns the ids of stored rows whose version is lower than the argument, a few thousand
	// at a time. At the end of a backfill, Sync reloads these rows and upserts or deletes them,
	// which removes rows that were deleted without a message. Sync repeats this until Stale returns
	// no new id. Its result must reflect earlier Upsert and Delete calls: a row that is still stale
	// after its write fails the backfill's last message.
	Stale func(ctx context.Context, version int64) ([]K, error)
	// KeepStale declines the removal of those rows, as for a store whose rows expire. Either Stale
	// or KeepStale must be set.
	KeepStale bool

	// Isolate keeps one bad row from failing its batch or ending the process. If Load fails, or if
	// Load, Upsert or Delete panics, Sync repeats the call with each half of the rows. A row that
	// fails alone is reported with Failed. An outage fails no row: Load's error counts against a
	// row only while Load still returns another one. A panic in Truncate or Stale fails the batch.
	Isolate bool
}

// Item is a row that Sync found in the database, and passes to Upsert.
type Item[K comparable, Row any] struct {
	ID      K
	Row     Row
	Version int64 // the version to store with the row
	// Message is the Kafka message that caused this upsert. To report that this row failed while
	// the others succeeded, return Failed(Message, err) from Upsert. During the cleanup after a
	// backfill (see Sync.Stale), Message is the backfill's last message, and Version is the version
	// at which the backfill started.
	Message kafkasync.Message
}

// Ref identifies a row that Sync did not find in the database, and passes to Delete.
type Ref[K comparable] struct {
	ID      K
	Version int64
	// Message is the Kafka message that caused this delete. To report that this row failed while
	// the others succeeded, return Failed(Message, err) from Delete. During the cleanup after a
	// backfill (see Sync.Stale), Message is the backfill's last message.
	Message kafkasync.Message
}

const (
	// reloadAfter is the wait before a missing row is loaded a second time. Databases send a commit
	// to WAL and binlog readers slightly before other sessions can see it.
	reloadAfter = 100 * time.Millisecond
	// If the row of an update message is not found, and the update is younger than recentUpdate,
	// Sync loads the row a second time. The updating transaction may also have inserted the row,
	// and its commit may not be visible yet.
	recentUpdate = time.Minute
)

// Validate returns an error if a required field is not set or K cannot be the type of an id.
func (s Sync[K, Row]) Validate() error {
	_, err := idDecoderFor[K]()
	errs := []error{err}

	for name, set := range map[string]bool{
		"Table":  s.Table != "",
		"Load":   s.Load != nil,
		"Upsert": s.Upsert != nil,
		"Delete": s.Delete != nil,
	} {
		if !set {
			errs = append(errs, fmt.Errorf("consumer: Sync.%s must be set", name))
		}
	}
	return errors.Join(append(errs, s.validateStale())...)
}

// Handle implements Handler.
func (s Sync[K, Row]) Handle(ctx context.Context, batch []kafkasync.Message) error {
	if s.Isolate {
		return markPassable(bisect.Catch(func() error { return s.handle(ctx, batch) }))
	}
	return markPassable(s.handle(ctx, batch))
}

func (s Sync[K, Row]) handle(ctx context.Context, batch []kafkasync.Message) error {
	plan, err := idDecoderFor[K]()
	if err != nil {
		return err
	}
	s.warnIfPipelinesMix(ctx, batch)

	var failed []error // failures of individual messages
	rows := newChangedRows[K]()
	for i := range batch {
		m := &batch[i]
		if m.Table != s.Table {
			failed = append(failed, Failed(*m, fmt.Errorf("the message is for the table %s, but Sync.Table is %s", m.Table, s.Table)))
			continue
		}

		if m.Op != kafkasync.Truncated {
			if id, err := decodeRowID[K](plan, m); err != nil {
				failed = append(failed, Failed(*m, err))
			} else {
				rows.add(id, m)
			}
			continue
		}

		if s.Truncate == nil {
			failed = append(failed, Failed(*m, fmt.Errorf("table %s was truncated, but Sync.Truncate is not set", m.Table)))
			continue
		}

		// This message is a TRUNCATE. Write the rows collected so far, and then truncate.
		err := s.syncChangedAndStaleRows(ctx, rows)
		if isNilOrPerMessageFailure(err) {
			err = errors.Join(err, s.Truncate(ctx, Version(m)))
		}
		failed = append(failed, err)
		if !isNilOrPerMessageFailure(err) {
			return errors.Join(failed...)
		}
		rows = newChangedRows[K]()
	}

	return errors.Join(append(failed, s.syncChangedAndStaleRows(ctx, rows))...)
}

// isNilOrPerMessageFailure reports whether err is nil or consists only of Failed errors, so that
// the other messages can proceed.
func isNilOrPerMessageFailure(err error) bool { return err == nil || failedMessages(err) != nil }

// syncRows loads rows from the primary, and upserts or deletes them in the store. It passes them if
// their table is gone.
func (s Sync[K, Row]) syncRows(ctx context.Context, rows *changedRows[K]) error {
	if err := s.loadAndWrite(ctx, rows); !s.passesGoneTable(ctx, err) {
		return err
	}
	return nil
}

// passesGoneTable reports whether err says that the table is gone, and warns if so.
func (s Sync[K, Row]) passesGoneTable(ctx context.Context, err error) bool {
	isGone := failedMessages(err) == nil && isTableGone(err)
	if isGone {
		warnOnce(ctx, s.Table, "passing the messages of a table that does not exist", "err", err)
	}
	return isGone
}

func (s Sync[K, Row]) loadAndWrite(ctx context.Context, rows *changedRows[K]) error {
	if len(rows.ids) == 0 {
		return nil
	}

	loaded, err := s.load(ctx, rows, rows.ids)
	if err != nil {
		return err
	}

	again := rows.idsToLoadAgain(func(id K) bool {
		_, ok := loaded[id]
		return ok || rows.failed[id] != nil
	})
	if len(again) > 0 {
		if !wait.For(ctx, reloadAfter) {
			return context.Cause(ctx)
		}
		late, err := s.load(ctx, rows, again)
		if err != nil {
			return err
		}
		maps.Copy(loaded, late)
	}

	var found []Item[K, Row]
	var missing []Ref[K]
	for _, id := range rows.ids {
		m := rows.newest[id]
		row, ok := loaded[id]
		switch {
		case rows.failed[id] != nil:
			err = errors.Join(err, Failed(*m, fmt.Errorf("loading the row with the id %v: %w", id, rows.failed[id])))
		case ok:
			found = append(found, Item[K, Row]{id, row, Version(m), *m})
		case rows.unrequested != nil: // the unrequested row may be this one
			err = errors.Join(err, Failed(*m, fmt.Errorf("no row has the id %v: %w", id, rows.unrequested)))
		default:
			missing = append(missing, Ref[K]{id, Version(m), *m})
		}
	}

	if len(found) > 0 {
		err = errors.Join(err, writeRows(ctx, s.Isolate, found, s.Upsert, func(i Item[K, Row]) kafkasync.Message { return i.Message }))
	}
	if len(missing) > 0 && isNilOrPerMessageFailure(err) {
		err = errors.Join(err, writeRows(ctx, s.Isolate, missing, s.Delete, func(r Ref[K]) kafkasync.Message { return r.Message }))
	}
	return err
}

// load calls Load. A returned row whose id was not requested is an error, because it would
// otherwise be silently ignored.
//
// The exception is a string id that differs only in spelling. Many collations treat Bob and bob as
// equal, so Load may return bob when asked for Bob. load then keeps the row under the requested id,
// Bob. There are two possible causes, and this is safe for both:
//
// An update changed the id from Bob to bob. To Kafka and most stores these are two rows, so a
// separate message will delete Bob. Until then, the row is stored under both ids.
//
// Or the id is still Bob, and Load itself changed the spelling. Then no message for bob will come,
// and treating Bob as missing would lose the row.
func (s Sync[K, Row]) load(ctx context.Context, rows *changedRows[K], ids []K) (map[K]Row, error) {
	loaded, err := s.loadRows(ctx, rows, ids)
	if err != nil {
		return nil, err
	}

	// Copy the map, because syncRows adds to it and the application may still use the original.
	all := make(map[K]Row, len(loaded))
	var others []K
	for id, row := range loaded {
		if rows.newest[id] != nil {
			all[id] = row
		} else {
			others = append(others, id)
		}
	}
	if len(others) == 0 {
		return all, nil
	}

	order := collate.New(language.Und, collate.Loose)
	asked := map[K][]K{}
	for _, id := range ids {
		key := collationKey(order, id)
		asked[key] = append(asked[key], id)
	}

	for _, other := range others {
		spelled := asked[collationKey(order, other)]
		for _, id := range spelled {
			if _, ok := all[id]; !ok && !rows.stale && rows.newest[id].Op != kafkasync.Deleted {
				all[id] = loaded[other]
			}
		}
		if len(spelled) > 0 {
			continue
		}

		rows.unrequested = fmt.Errorf("consumer: Sync.Load returned a row with the id %v, which was not requested: "+
			"Load must return the requested ids unchanged", other)
		if len(stringFields(&other)) == 0 {
			return nil, rows.unrequested
		}
	}
	return all, nil
}

// changedRows holds the distinct ids of a batch, with their newest messages.
type changedRows[K comparable] struct {
	ids    []K
	newest map[K]*kafkasync.Message
	failed map[K]error        // the rows that cannot be loaded: see Sync.Isolate
	sweep  *kafkasync.Message // the message that ends a backfill, or nil
	stale  bool               // the ids are from Stale; expect no delete message

	// unrequested is set if Load returned a string id that was not requested. That id may be a
	// requested id in another spelling. So the rows that seem to be missing are not deleted; their
	// messages fail instead.
	unrequested error
}

func newChangedRows[K comparable]() *changedRows[K] {
	return &changedRows[K]{newest: map[K]*kafkasync.Message{}, failed: map[K]error{}}
}

// add records m as the newest message for id, unless a newer message is already recorded. A batch
// may have several messages for one row if their payloads differ in non-id columns.
func (r *changedRows[K]) add(id K, m *kafkasync.Message) {
	other := r.newest[id]
	if other == nil {
		r.ids = append(r.ids, id)
	}
	if other == nil || other.Pipeline != m.Pipeline || Version(other) <= Version(m) {
		r.newest[id] = m
	}
	if m.Sweep > 0 && (r.sweep == nil || r.sweep.Sweep <= m.Sweep) {
		r.sweep = m
	}
}

// idsToLoadAgain returns the ids of inserted or recently updated rows that Load did not
// find. These rows may exist after all, because a commit can reach WAL and binlog readers slightly
// before other sessions see it.
func (r *changedRows[K]) idsToLoadAgain(loaded func(id K) bool) []K {
	var ids []K
	for _, id := range r.ids {
		m := r.newest[id]
		updated := m.Op == kafkasync.Updated && m.Delayed == 0
		if !loaded(id) && (m.Op == kafkasync.Created || updated && mayBeRecent(m)) {
			ids = append(ids, id)
		}
	}
	return ids
}

// mayBeRecent reports whether a commit may be younger than recentUpdate. On MariaDB, the commit can
// be any time after Message.Committed.
func mayBeRecent(m *kafkasync.Message) bool {
	return time.Since(m.Committed) < recentUpdate || mariaDBPos.MatchString(m.Pos)
}

// warnIfPipelinesMix warns if a batch has messages of several pipelines. Sync cannot refuse them:
// the messages of two shards look like those of one database whose pipeline was renamed.
func (s Sync[K, Row]) warnIfPipelinesMix(ctx context.Context, batch []kafkasync.Message) {
	for i := range batch {
		if batch[i].Pipeline != batch[0].Pipeline {
			warnOnce(ctx, s.Table, "one Sync gets the messages of several pipelines, so a truncate or a sweep in one database can delete "+
				"the rows of all. Use consumer.Pipelines, unless a pipeline was renamed", "pipelines", batch[0].Pipeline+", "+batch[i].Pipeline)
			return
		}
	}
}

// warnOnce logs a warning once for each table, if Sync was called by a Consumer.
func warnOnce(ctx context.Context, table, warning string, attrs ...any) {
	r, ok := ctx.Value(runKey{}).(*run)
	if !ok {
		return
	}

	if _, warned := r.warned.LoadOrStore([2]string{table, warning}, true); !warned {
		r.log.With("table", table).WarnContext(ctx, warning, attrs...) //nolint:sloglint // callers pass constants
	}
}
