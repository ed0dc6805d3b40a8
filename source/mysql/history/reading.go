package history

import (
	"cmp"
	"context"
	"maps"
	"reflect"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/source/mysql/binlog"
	"github.com/kafkasync/kafkasync/source/mysql/migration"
)

const (
	// maxTablesPerReading is how many tables are looked up together. The stream waits meanwhile.
	maxTablesPerReading = 500
	// maxAwaitedTables bounds the results that wait for the stream.
	maxAwaitedTables = 10 * maxTablesPerReading

	// A server with many tables opens them again all the time, which makes them suspects. So checks
	// are small, and take a fiftieth of the time at most.
	maxTablesPerCheck = 100
	pausePerCheck     = 50
	// pauseAfterFailure keeps an unreachable catalog from delaying every batch.
	pauseAfterFailure = 10 * time.Second
)

// agenda holds the tables that the catalog has yet to show, and what it has shown too early.
type agenda struct {
	due map[string]bool // to be read at once
	// suspects may have been changed by DDL that is not in the binlog. They are read at leisure.
	suspects  map[string]bool
	nextCheck time.Time
	lastTaken string // the next reading continues after this table, so that each gets its turn

	readings []*reading          // whose positions the stream has not reached, oldest first
	awaiting map[string]*reading // by table
}

func newAgenda() agenda {
	return agenda{due: map[string]bool{}, suspects: map[string]bool{}, awaiting: map[string]*reading{}, nextCheck: time.Now()}
}

func (a *agenda) remove(matches func(table string) bool) {
	maps.DeleteFunc(a.due, func(table string, _ bool) bool { return matches(table) })
	maps.DeleteFunc(a.suspects, func(table string, _ bool) bool { return matches(table) })
	maps.DeleteFunc(a.awaiting, func(table string, _ *reading) bool { return matches(table) })
}

// reading is what the catalog has shown at one position of the binlog.
type reading struct {
	at binlog.Position
	// results holds the outcome of each table's migration. It is nil for a table's first
	// definition, which counts at once. A result is void unless agenda.awaiting names the reading.
	results map[string]*migration.Judge
	// suspects are the tables to check once the stream has come this far.
	suspects []string
}

// suspect has a table's definition compared with the catalog, which finds DDL that is not logged.
func (t *Tables) suspect(table string) {
	if t.definitions.Get(table) != nil {
		t.suspects[table] = true
	}
}

// SuspectAll has all definitions compared with the catalog, in the background. Another server's
// tables may differ by DDL that was not replicated.
func (t *Tables) SuspectAll() {
	for table := range t.definitions.All() {
		t.suspects[table] = true
	}
}

// Advance reads the catalog for the tables that need it. Call it before the changes that were read
// are published. If the catalog fails, the stream continues, and the next listing retries.
func (t *Tables) Advance(ctx context.Context) {
	t.forgetProvenGuesses()
	t.readings = slices.DeleteFunc(t.readings, t.isVoid)

	t.ReadNewTables(ctx)
	t.logFailure(ctx, t.confirm(ctx, t.take(t.due, maxAwaitedTables)))

	if deadline := t.checkDeadline(); !deadline.IsZero() && !time.Now().Before(deadline) {
		t.checkSuspects(ctx)
	}
}

// ReadNewTables reads the first definitions of the tables that were observed.
func (t *Tables) ReadNewTables(ctx context.Context) {
	t.logFailure(ctx, t.define(ctx, t.takeUndefined(), true))
}

func (t *Tables) logFailure(ctx context.Context, err error) {
	if err != nil && ctx.Err() == nil {
		t.Log.WarnContext(ctx, "the definitions of new or altered tables cannot be read; retrying", "err", err)
	}
}

// checkDeadline returns when suspects are due to be checked, or else the zero time.
func (t *Tables) checkDeadline() time.Time {
	if len(t.suspects) == 0 || len(t.awaiting) >= maxAwaitedTables {
		return time.Time{}
	}
	return t.nextCheck
}

func (t *Tables) checkSuspects(ctx context.Context) {
	began := time.Now()
	tables := t.take(t.suspects, maxTablesPerCheck)

	err := t.confirm(ctx, tables)
	t.nextCheck = time.Now().Add(pausePerCheck * time.Since(began))
	if err == nil {
		return
	}

	t.logFailure(ctx, err)
	t.nextCheck = time.Now().Add(pauseAfterFailure)
	for _, table := range tables {
		t.suspects[table] = true
	}
}

// takeUndefined takes the due tables that have no definition.
func (t *Tables) takeUndefined() (tables []string) {
	for table := range t.due {
		if t.definitions.Get(table) == nil {
			tables = append(tables, table)
			delete(t.due, table)
		}
	}

	slices.Sort(tables) // one query serves the tables of a database
	return tables
}

// take takes up to limit tables out of a list. One that has a reading is left to that.
func (t *Tables) take(list map[string]bool, limit int) (tables []string) {
	limit = min(limit, maxAwaitedTables-len(t.awaiting))
	if limit <= 0 {
		return nil
	}

	names := slices.Sorted(maps.Keys(list)) // one query serves the tables of a database
	next, _ := slices.BinarySearch(names, t.lastTaken)

	for _, table := range slices.Concat(names[next:], names[:next]) {
		if len(tables) == limit {
			break
		}
		delete(list, table)
		t.lastTaken = table

		if r := t.awaiting[table]; r != nil {
			r.suspects = append(r.suspects, table)
			continue
		}
		delete(t.suspects, table)
		tables = append(tables, table)
	}

	return tables
}

// define reads first definitions.
func (t *Tables) define(ctx context.Context, tables []string, awaitDDL bool) error {
	for some := range slices.Chunk(tables, maxTablesPerReading) {
		shown, at, err := t.Catalog.ReadAtPosition(ctx, some, awaitDDL)
		if err != nil {
			return err
		}

		var r *reading
		if !t.Cursor.ReadPosition().HasReached(at) {
			r = t.addReading(at)
		}
		readAt := at.Encode()

		for table, now := range shown {
			j := t.newJudge(table)
			j.Define(now)

			if r != nil {
				j.Table.Binlog.ReadAt = readAt
				t.await(r, table, nil)
			}
			t.put(table, j.Table)
		}
	}

	return nil
}

// confirm compares definitions with the catalog. A difference counts once the stream has reached
// the reading, because until then a statement may explain it.
func (t *Tables) confirm(ctx context.Context, tables []string) error {
	for some := range slices.Chunk(tables, maxTablesPerReading) {
		shown, at, err := t.Catalog.ReadBeforePosition(ctx, some)
		if err != nil {
			return err
		}

		r := t.addReading(at)
		for table, now := range shown {
			j := t.newJudge(table)
			j.Confirm(now, t.sawNoNames || !t.sawNames)

			if j.Verdict.Cause != "" || !reflect.DeepEqual(j.Table, t.definitions.Get(table)) {
				t.await(r, table, j)
			}
		}
	}

	return nil
}

func (t *Tables) addReading(at binlog.Position) *reading {
	r := &reading{at: at, results: map[string]*migration.Judge{}}
	t.readings = append(t.readings, r)
	return r
}

func (t *Tables) await(r *reading, table string, result *migration.Judge) {
	r.results[table] = result
	t.awaiting[table] = r
}

// compareReadings orders readings by their positions. One that the server lacks comes first.
func compareReadings(a, b *reading) int {
	switch {
	case a.at.Kind != b.at.Kind:
		return cmp.Compare(a.at.Kind, b.at.Kind)
	case !a.at.HasReached(b.at):
		return -1
	case !b.at.HasReached(a.at):
		return 1
	}
	return 0
}

// isVoid reports whether statements have outdated all results of a reading.
func (t *Tables) isVoid(r *reading) bool {
	for table := range r.results {
		if t.awaiting[table] == r {
			return false
		}
	}
	return true
}

// Settle adopts the readings that the stream has reached. Call it between any two transactions. It
// returns the tables whose definitions the catalog has corrected.
func (t *Tables) Settle(ctx context.Context) (corrected []string, err error) {
	t.expireRevisions()
	if len(t.readings) == 0 {
		return nil, nil
	}

	position := t.Cursor.ReadPosition()
	for len(t.readings) > 0 && hasPassed(position, t.readings[0].at) {
		changed, err := t.finish(ctx, t.readings[0])
		if err != nil {
			return nil, err
		}

		corrected = append(corrected, changed...)
		t.readings = slices.Delete(t.readings, 0, 1)
	}

	return corrected, nil
}

func (t *Tables) finish(ctx context.Context, r *reading) (corrected []string, err error) {
	for table, result := range r.results {
		if t.awaiting[table] != r {
			continue
		}
		delete(t.awaiting, table)

		if result == nil {
			reached := t.definitions.Get(table).Clone()
			reached.Binlog.ReadAt = ""
			t.put(table, reached)
			continue
		}

		t.put(table, result.Table)
		corrected = append(corrected, table)
		if err := t.report(ctx, table, result.Verdict); err != nil {
			return nil, err
		}
	}

	for _, table := range r.suspects {
		t.suspect(table)
	}
	return corrected, nil
}
