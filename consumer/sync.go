package consumer

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"reflect"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/text/collate"
	"golang.org/x/text/language"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/wait"
)

// Sync is a Handler that keeps a store in sync with one table: it loads the rows of a batch from the primary, upserts those
// that exist and deletes those that do not. The current row on the primary decides, not the operation in the message, so duplicate and
// reordered messages do no harm.
//
// Each row comes with the version of the message that made Sync load it. A store that rejects lower versions (see Version) never
// replaces a newer row with a row that a process loaded before it was frozen.
type Sync[K comparable, Row any] struct {
	Table string // as the source names it: "public.products". A message of another table fails

	// Load returns the rows of ids that exist, from the primary, by their ids as they are in the messages.
	Load func(ctx context.Context, ids []K) (map[K]Row, error)
	// Upsert and Delete write to the store. A row whose version the store rejects counts as done and is not an error: the store has a
	// newer version.
	Upsert func(ctx context.Context, found []Item[K, Row]) error
	Delete func(ctx context.Context, missing []Ref[K]) error
	// Truncate deletes the rows that are stored with a lower version. It is called once for each partition of the topic. Without
	// it, the message of a truncate fails.
	Truncate func(ctx context.Context, version int64) error
	// Stale returns ids that are stored with a lower version, a few thousand at a time. At the end of a backfill, Sync loads
	// these rows and upserts or deletes them, and calls Stale again until it returns no new id: it must see what Upsert and
	// Delete have written. This removes rows that were deleted without a message. Without Stale these rows stay, and Sync logs a warning.
	Stale func(ctx context.Context, version int64) ([]K, error)
}

// Item is a row that exists.
type Item[K comparable, Row any] struct {
	ID      K
	Row     Row
	Version int64             // that of Message; for a row from Stale, the one with which the backfill began
	Message kafkasync.Message // the row's newest message, or the one that ended a backfill; to be passed to Failed
}

// Ref is the id of a row that does not exist.
type Ref[K comparable] struct {
	ID      K
	Version int64
	Message kafkasync.Message // the row's newest message, or the one that ended a backfill; to be passed to Failed
}

const (
	// reloadAfter is when a row that was not there is loaded once more: databases send a commit to the readers of their log
	// a moment before other sessions see it.
	reloadAfter = 100 * time.Millisecond
	// recentUpdate is how old an update may be for its row to be loaded once more: the same transaction may have created it.
	recentUpdate = time.Minute
)

// Validate returns an error if a required field is not set or K cannot be the type of an id.
func (s Sync[K, Row]) Validate() error {
	_, err := planOf[K]()
	errs := []error{err}
	for name, set := range map[string]bool{"Table": s.Table != "", "Load": s.Load != nil, "Upsert": s.Upsert != nil, "Delete": s.Delete != nil} {
		if !set {
			errs = append(errs, fmt.Errorf("consumer: Sync.%s must be set", name))
		}
	}
	return errors.Join(errs...)
}

// Handle implements Handler.
func (s Sync[K, Row]) Handle(ctx context.Context, batch []kafkasync.Message) error {
	plan, err := planOf[K]()
	if err != nil {
		return err
	}
	var failed []error // of single messages
	rows := newRows[K]()
	for i := range batch {
		m := &batch[i]
		switch {
		case m.Table != s.Table:
			failed = append(failed, Failed(*m, fmt.Errorf("the message is for the table %s, but Sync.Table is %s", m.Table, s.Table)))
			continue
		case m.Op != kafkasync.Truncated:
			id, err := readID[K](plan, m)
			if err != nil {
				failed = append(failed, Failed(*m, err))
				continue
			}
			rows.add(id, m)
			continue
		case s.Truncate == nil:
			failed = append(failed, Failed(*m, fmt.Errorf("table %s was truncated, but Sync.Truncate is not set", m.Table)))
			continue
		}
		// The store gets the messages before the truncate first.
		err := s.apply(ctx, rows)
		if onlyFailed(err) {
			err = errors.Join(err, s.Truncate(ctx, Version(m)))
		}
		if failed = append(failed, err); !onlyFailed(err) {
			return errors.Join(failed...)
		}
		rows = newRows[K]()
	}
	return errors.Join(append(failed, s.apply(ctx, rows))...)
}

// onlyFailed reports whether err is nil or made only of marks of Failed, so that the other messages can go on.
func onlyFailed(err error) bool { return err == nil || failuresOf(err) != nil }

// sync loads rows from the primary, and upserts or deletes them in the store.
func (s Sync[K, Row]) sync(ctx context.Context, rows *rows[K]) error {
	if len(rows.ids) == 0 {
		return nil
	}
	loaded, err := s.load(ctx, rows, rows.ids)
	if err != nil {
		return err
	}
	if again := rows.notYetVisible(func(id K) bool { _, ok := loaded[id]; return ok }); len(again) > 0 {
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
		case ok:
			found = append(found, Item[K, Row]{id, row, Version(m), *m})
		case rows.strange != nil: // it may be this row
			err = errors.Join(err, Failed(*m, fmt.Errorf("no row has the id %v: %w", id, rows.strange)))
		default:
			missing = append(missing, Ref[K]{id, Version(m), *m})
		}
	}
	if len(found) > 0 {
		err = errors.Join(err, s.Upsert(ctx, found))
	}
	if len(missing) > 0 && onlyFailed(err) {
		err = errors.Join(err, s.Delete(ctx, missing))
	}
	return err
}

// load calls Load. A row with an id that was not asked for is an error, because it would be ignored silently.
//
// A text may be spelled differently. To many collations Bob and bob are one, so after an update from one to the other Load finds bob for Bob.
// To Kafka and most stores they are two rows, and a message of its own deletes Bob. Until that one comes, the row is stored under both: if
// it was Load that changed the spelling, there is no such message, and nothing may get lost.
func (s Sync[K, Row]) load(ctx context.Context, rows *rows[K], ids []K) (map[K]Row, error) {
	loaded, err := s.Load(ctx, ids)
	if err != nil {
		return nil, err
	}
	all := make(map[K]Row, len(loaded)) // a copy, because sync adds to it and the application may keep its map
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
	same, asked := newSpellings[K](), map[K][]K{}
	for _, id := range ids {
		asked[same.of(id)] = append(asked[same.of(id)], id)
	}
	for _, other := range others {
		spelled := asked[same.of(other)]
		for _, id := range spelled {
			if _, ok := all[id]; !ok && !rows.stale && rows.newest[id].Op != kafkasync.Deleted {
				all[id] = loaded[other]
			}
		}
		if len(spelled) > 0 {
			continue
		}
		rows.strange = fmt.Errorf("consumer: Sync.Load returned a row with the id %v, which was not requested: "+
			"Load must return the requested ids unchanged", other)
		if len(textsOf(&other)) == 0 {
			return nil, rows.strange
		}
	}
	return all, nil
}

// rows holds the ids of a batch, each once, with their newest messages.
type rows[K comparable] struct {
	ids    []K
	newest map[K]*kafkasync.Message
	sweep  *kafkasync.Message // the message that ends a backfill, or nil
	stale  bool               // the ids are from Stale, and no message may come that deletes one of them

	strange error // Load returned a row that is none of these; its text id may be one of them in another form
}

func newRows[K comparable]() *rows[K] { return &rows[K]{newest: map[K]*kafkasync.Message{}} }

// add adds a message. A batch may have several of one row, if their payloads differ in columns beside the id.
func (r *rows[K]) add(id K, m *kafkasync.Message) {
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

// notYetVisible returns the ids that were not loaded although their rows may exist: see reloadAfter.
func (r *rows[K]) notYetVisible(loaded func(id K) bool) []K {
	var ids []K
	for _, id := range r.ids {
		m := r.newest[id]
		recent := m.Op == kafkasync.Updated && m.Delayed == 0 && time.Since(m.Committed) < recentUpdate
		if !loaded(id) && (m.Op == kafkasync.Created || recent) {
			ids = append(ids, id)
		}
	}
	return ids
}

// staleRows is how many stale rows are loaded at once.
const staleRows = 1000

// apply syncs the rows of messages and, at the end of a backfill, those that the store holds from before it.
func (s Sync[K, Row]) apply(ctx context.Context, rows *rows[K]) error {
	err := s.sync(ctx, rows)
	if rows.sweep == nil || !onlyFailed(err) {
		return err
	}
	if s.Stale == nil {
		warnUnswept(ctx, s.Table)
		return err
	}
	return errors.Join(err, s.sweep(ctx, *rows.sweep))
}

// unswept warns once for each table that its store may keep deleted rows. Sync finds it in the context of Run, because it has no logger.
type unswept struct {
	log    *slog.Logger
	tables sync.Map // those that it has warned of
}

type unsweptKey struct{}

func warnUnswept(ctx context.Context, table string) {
	u, ok := ctx.Value(unsweptKey{}).(*unswept)
	if !ok { // no consumer has called Sync
		return
	}
	if _, warned := u.tables.LoadOrStore(table, true); !warned {
		u.log.WarnContext(ctx, "stale rows cannot be removed after a backfill, because Sync.Stale is not set. "+
			"Rows whose delete message was missed stay in the consumer's copy. Set Sync.Stale, or rebuild the copy from scratch", "table", table)
	}
}

// sweep syncs every row that is stored with a version from before the backfill that m ends. It deletes only rows that the primary
// does not have, so it may run before the messages of the same backfill in other partitions are handled.
func (s Sync[K, Row]) sweep(ctx context.Context, m kafkasync.Message) error {
	// fold may have moved the Sweep to a message that created or updated its row: sync would load missing rows twice.
	m.Op = kafkasync.Refreshed
	// The rows get the version with which the backfill began. They are stale no more, and every message since then still replaces them:
	// such a message may wait in another partition, and the row that is loaded now may come from a replica that does not show its change.
	m.Seq = m.Sweep
	before := map[K]bool{}
	var failed error // marks of Failed: the other rows go on
	for {
		stale, err := s.Stale(ctx, 2*m.Sweep)
		if err != nil {
			return fmt.Errorf("consumer: listing stale rows after a backfill of %s: %w", m.Table, err)
		}
		fresh := slices.DeleteFunc(slices.Clone(stale), func(id K) bool { return before[id] })
		if len(fresh) == 0 {
			return failed
		}
		if failed == nil { // rows that were refused stay stale, and are asked for only once more
			clear(before)
		}
		for _, id := range stale {
			before[id] = true
		}
		for some := range slices.Chunk(fresh, staleRows) {
			rows := newRows[K]()
			rows.stale = true
			for _, id := range some {
				rows.add(id, &m)
			}
			err := s.sync(ctx, rows)
			failed = errors.Join(failed, err)
			if !onlyFailed(err) {
				return failed
			}
		}
	}
}

// spellings tells which ids a database may take for the same. To many collations Bob and bob are one text, also with other accents or
// more blanks at the end.
type spellings[K comparable] struct{ order *collate.Collator }

func newSpellings[K comparable]() spellings[K] {
	return spellings[K]{collate.New(language.Und, collate.Loose)}
}

// of returns an id with the sort keys of its texts in their place, which are equal for equal texts.
func (s spellings[K]) of(id K) K {
	for _, text := range textsOf(&id) {
		text.SetString(string(s.order.KeyFromString(&collate.Buffer{}, strings.TrimRight(text.String(), " "))))
	}
	return id
}

// textsOf returns the texts in an id, which may be one itself.
func textsOf[K comparable](id *K) (texts []reflect.Value) {
	value := reflect.ValueOf(id).Elem()
	if value.Kind() == reflect.String {
		return []reflect.Value{value}
	}
	if value.Kind() != reflect.Struct {
		return nil
	}
	for _, f := range value.Fields() {
		if f.Kind() == reflect.String && f.CanSet() {
			texts = append(texts, f)
		}
	}
	return texts
}
