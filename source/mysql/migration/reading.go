package migration

import (
	"context"
	"slices"

	"github.com/kafkasync/kafkasync/source/mysql/binlog"
)

// maxTablesPerReading is how many tables are looked up together. Their results are held in memory.
const maxTablesPerReading = 500

// reading is what the catalog has shown at one position of the binlog.
type reading struct {
	at binlog.Position
	// results holds the outcome of each table's migration. It is nil for a table's first
	// definition, which counts at once. A result is void unless Follower.awaiting names the reading.
	results map[string]*judge
}

// Advance reads the catalog for the tables that need it, and judges the migrations whose readings
// the stream has reached. Call it before the changes that were read are published.
func (f *Follower) Advance(ctx context.Context) error {
	f.tryToRead(ctx, f.takeDue(true))
	return f.finishReadings(ctx)
}

// ReadNewTables reads the first definitions of the tables that were observed.
func (f *Follower) ReadNewTables(ctx context.Context) { f.tryToRead(ctx, f.takeDue(false)) }

// tryToRead lets the stream continue if the catalog fails, because the next listing retries.
func (f *Follower) tryToRead(ctx context.Context, tables []string) {
	if err := f.readCatalog(ctx, tables, true); err != nil && ctx.Err() == nil {
		f.Log.WarnContext(ctx, "the definitions of new or altered tables cannot be read; retrying", "err", err)
	}
}

// maxAwaitedTables bounds the results that wait for the stream.
const maxAwaitedTables = 10 * maxTablesPerReading

// takeDue returns the due tables that have no definition, and some others if confirming is true.
func (f *Follower) takeDue(confirming bool) (tables []string) {
	for table := range f.due {
		if f.definitions.Get(table) == nil || confirming && len(f.awaiting)+len(tables) < maxAwaitedTables {
			tables = append(tables, table)
			delete(f.due, table)
		}
	}

	slices.Sort(tables) // one query serves the tables of a database
	return tables
}

func (f *Follower) readCatalog(ctx context.Context, tables []string, awaitDDL bool) error {
	for some := range slices.Chunk(tables, maxTablesPerReading) {
		shown, at, err := f.Catalog.ReadAtPosition(ctx, some, awaitDDL)
		if err != nil {
			return err
		}

		r := f.addReading(at)
		readAt := at.Encode()
		if f.Cursor.ReadPosition().HasReached(at) {
			readAt = ""
		}

		for table, now := range shown {
			j := f.newJudge(table)
			if j.table != nil {
				j.confirm(now)
				f.await(r, table, j)
				continue
			}

			j.define(now)
			j.table.Binlog.ReadAt = readAt
			f.put(table, j.table)
			f.await(r, table, nil)
		}
	}

	return nil
}

func (f *Follower) addReading(at binlog.Position) *reading {
	r := &reading{at: at, results: map[string]*judge{}}
	f.readings = append(f.readings, r)
	return r
}

func (f *Follower) await(r *reading, table string, result *judge) {
	r.results[table] = result
	f.awaiting[table] = r
}

// finishReadings adopts the results of the readings that the stream has reached, and forgets the
// readings whose results are all void.
func (f *Follower) finishReadings(ctx context.Context) error {
	if len(f.readings) == 0 {
		return nil
	}

	var pending []*reading
	position := f.Cursor.ReadPosition()

	for _, r := range f.readings {
		if isComparable := r.at.Kind == position.Kind; isComparable && !position.HasReached(r.at) {
			if f.isAwaited(r) {
				pending = append(pending, r)
			}
			continue
		}

		for table, result := range r.results {
			if err := f.finish(ctx, r, table, result); err != nil {
				return err
			}
		}
	}

	f.readings = pending
	return nil
}

func (f *Follower) isAwaited(r *reading) bool {
	for table := range r.results {
		if f.awaiting[table] == r {
			return true
		}
	}
	return false
}

func (f *Follower) finish(ctx context.Context, r *reading, table string, result *judge) error {
	if f.awaiting[table] != r {
		return nil
	}
	delete(f.awaiting, table)

	if result == nil {
		reached := f.definitions.Get(table).Clone()
		reached.Binlog.ReadAt = ""
		f.put(table, reached)
		return nil
	}

	f.put(table, result.table)
	return f.report(ctx, result)
}
