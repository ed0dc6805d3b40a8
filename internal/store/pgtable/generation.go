package pgtable

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/internal/store/target"
)

// generationRow is the only row of the state table NAME_fill. It describes the latest initial
// load or reindex of the target table.
type generationRow struct {
	Name    string // "" if there is no row
	Owner   target.Owner
	Mark    int64
	Columns []string // the fields of the documents; see also chunksMarker and resetMarker
	// Identity is the result of tableFingerprint at the last call of Create or Watch.
	Identity string
}

// readGenerationRow returns the state of the latest initial load or reindex. The result is
// zero if there was none, or a state table is missing.
func (t *tableTarget) readGenerationRow(ctx context.Context, conn *session) (generation generationRow, err error) {
	var owner []byte
	err = conn.QueryRow(ctx, "SELECT name, owner, mark, columns, identity FROM "+t.generationTableName()+" WHERE to_regclass($1) IS NOT NULL",
		t.versionsTable()).Scan(&generation.Name, &owner, &generation.Mark, &generation.Columns, &generation.Identity)
	if errors.Is(err, pgx.ErrNoRows) || sqlState(err) == undefinedTable {
		return generationRow{}, nil
	}
	_ = json.Unmarshal(owner, &generation.Owner) // a corrupt value counts as no owner
	return generation, err
}

// requireCurrentGeneration returns an error unless the caller's generation is the one stored in the
// database. Generation names sort by start time. If the stored one is older, the database has lost
// data; if it is newer, the caller is outdated.
func (t *tableTarget) requireCurrentGeneration(callerLoad, storedLoad string) error {
	switch {
	case storedLoad == callerLoad:
		return nil
	case storedLoad < callerLoad:
		return t.dataLostError()
	}
	return target.NewerGenerationError("the table belongs", storedLoad, callerLoad, "share the table: give each store its own table")
}

func (t *tableTarget) dataLostError() error {
	return fmt.Errorf("checking %s: %w", t.generationTableName(), target.ErrDataLost)
}

// Create implements target.DataLossDetector. It records the start of an initial load or reindex in
// kafkasync's metadata tables, and creates those if necessary. The target table keeps its rows, but
// writes for any earlier load are rejected from now on.
func (t *tableTarget) Create(ctx context.Context, generation string, owner target.Owner) error {
	const doing = "starting a reindex in"
	l, err := t.checkSchema(ctx)
	if err != nil {
		return t.wrapWithRemedy(doing, err)
	}

	l, err = t.reloadLayoutAfter(ctx, func(ctx context.Context, conn *session) error {
		if err := t.createStateTables(ctx, conn); err != nil {
			return err
		}
		identity, err := t.tableFingerprint(ctx, conn, l)
		if err != nil {
			return err
		}
		columns, err := t.columnsToRecord(ctx, conn, l, owner)
		if err != nil {
			return err
		}

		return conn.Exec(ctx, "INSERT INTO "+t.generationTableName()+` AS f SELECT $1, $2, $3, 0, 0, $4, $5 FROM pg_advisory_xact_lock($6::bigint)
			ON CONFLICT (target) DO UPDATE SET name = $2, owner = $3, mark = 0, columns = $4, identity = $5 WHERE f.name < $2`,
			t.table, generation, owner.JSON(), columns, identity, t.lockID)
	})

	switch {
	case err != nil:
	case l.generation.Name == generation && l.generation.Owner.IsKnownToDifferFrom(owner):
		err = t.dataLostError()
	default:
		err = t.requireCurrentGeneration(generation, l.generation.Name)
	}
	return t.wrapWithRemedy(doing, err)
}

// CheckAndRaiseDataLossCounter implements target.DataLossDetector. It checks a counter in the
// metadata table that only ever grows. If the counter is below minValue, the database was restored
// from a backup, and the error is target.ErrDataLost. Otherwise the counter is raised to newValue.
//
// Raising the counter also removes the tombstones of rows that were deleted over an hour ago. A
// tombstone only has to stop a delayed older write, and no write arrives an hour late.
func (t *tableTarget) CheckAndRaiseDataLossCounter(ctx context.Context, generation string, minValue, newValue int64) error {
	l, err := t.reloadLayout(ctx)
	if err == nil {
		err = t.requireCurrentGeneration(generation, l.generation.Name)
	}

	switch {
	case err != nil:
	case l.generation.Mark < minValue:
		err = t.dataLostError()
	case l.generation.Mark < newValue:
		err = t.exec(ctx, fmt.Sprintf(`WITH expired AS (DELETE FROM %[1]s WHERE ctid = ANY (ARRAY(
				SELECT ctid FROM %[1]s WHERE deleted < now() - interval '1 hour' LIMIT 200000 FOR UPDATE SKIP LOCKED)))
			UPDATE %s SET mark = greatest(mark, $3) WHERE name = $1 AND mark >= $2`,
			t.versionsTable(), t.generationTableName()), generation, minValue, newValue)
	}
	return t.wrapWithRemedy("checking for lost writes in", err)
}

func (t *tableTarget) exec(ctx context.Context, sql string, args ...any) error {
	return t.withConn(ctx, func(ctx context.Context, conn *session) error {
		return conn.Exec(ctx, sql, args...)
	})
}

// ListOwners implements target.OwnerRegistry. It returns which store and installation own the
// target table. A table that has rows but no kafkasync metadata counts as another program's.
func (t *tableTarget) ListOwners(ctx context.Context) (claims []target.Ownership, err error) {
	err = t.withConn(ctx, func(ctx context.Context, conn *session) error {
		// Check for rows first, and read the metadata second. In the other order, an initial load
		// could start in between: its rows would be seen without its metadata, and be mistaken for
		// another program's.
		var hasRows bool
		if err := conn.QueryRow(ctx, "SELECT EXISTS (SELECT FROM "+t.table+")").Scan(&hasRows); err != nil && sqlState(err) != undefinedTable {
			return err
		}

		generation, err := t.readGenerationRow(ctx, conn)
		if generation.Name != "" || hasRows {
			claims = []target.Ownership{{Generation: generation.Name, Owner: generation.Owner, Live: true}}
		}
		return err
	})
	return claims, t.wrapWithRemedy("reading the owner of", err)
}

// SetOwnerIfUnset implements target.OwnerRegistry. It records the table's owner, unless one is
// recorded already.
func (t *tableTarget) SetOwnerIfUnset(ctx context.Context, generation string, owner target.Owner) error {
	err := t.exec(ctx, "UPDATE "+t.generationTableName()+" SET owner = $2 WHERE name = $1 AND owner = ''", generation, owner.JSON())
	if sqlState(err) == undefinedTable { // CheckAndRaiseDataLossCounter reports the loss
		return nil
	}
	return t.wrapWithRemedy("recording the owner of", err)
}

// tableFingerprint returns a hash that changes when the table's rows may have changed without a
// write by the store. It covers the written columns, the table's files (replaced by TRUNCATE or a
// restore), and the server's start time. A new start time reveals a failover or point-in-time
// recovery, which can lose writes too recent for CheckAndRaiseDataLossCounter to notice.
//
// A second hash, after a space, covers the columns' numbers, which reveal a replaced column.
func (t *tableTarget) tableFingerprint(ctx context.Context, conn *session, l *columnLayout) (string, error) {
	const numbersSQL = "ARRAY(SELECT attnum FROM pg_attribute " +
		"WHERE attrelid = to_regclass($1::text) AND attname = ANY ($2::text[]) ORDER BY attname)::text"

	var files, numbers string
	err := conn.QueryRow(ctx, `SELECT concat(pg_postmaster_start_time(), pg_relation_filenode($1::text), ' ', pg_relation_filenode($3::text),
		ARRAY(SELECT pg_relation_filenode(relid) FROM pg_partition_tree($1::text) ORDER BY 1)), `+numbersSQL,
		t.table, l.generation.Columns, t.versionsTable()).Scan(&files, &numbers)

	for _, field := range l.generation.chunkFields() {
		if err == nil {
			err = conn.QueryRow(ctx, "SELECT concat($3::text, ' ', pg_relation_filenode(to_regclass($1::text))), $4::text || "+numbersSQL,
				t.chunkTable(field), []string{"chunk_index", "chunk_start", "chunk_text", "chunk_hash", field}, files, numbers).
				Scan(&files, &numbers)
		}
	}

	types := joinFormatted(l.columns, func(_ int, c column) string { return quoteName(c.Name) + c.Type })
	return shortHash(files+types) + " " + shortHash(numbers), err
}

// Watch implements target.Watcher. It requests a full comparison of the table with the query if,
// since the last call, the table was truncated, altered or restored, or its server has restarted.
func (t *tableTarget) Watch(ctx context.Context, generation string, requestPass func(why string) error) error {
	const doing = "checking for a TRUNCATE of"
	l, err := t.reloadLayout(ctx)
	// Ignore a generation mismatch, which CheckAndRaiseDataLossCounter reports.
	if err != nil || l.generation.Name != generation {
		return t.wrapWithRemedy(doing, err)
	}

	var identity string
	err = t.withConn(ctx, func(ctx context.Context, conn *session) (err error) {
		if !t.shared.Load() { // existing state tables may lack the grants
			if err := t.shareState(ctx, conn); err != nil {
				return err
			}
		}
		identity, err = t.tableFingerprint(ctx, conn, l)
		return err
	})
	if err != nil {
		return t.wrapWithRemedy(doing, err)
	}

	// If the address has moved away and back, the server lacks writes but has its own identity.
	last := t.watched.Load()
	moved := last != nil && last.Name == generation && last.Identity != identity
	if moved || !strings.HasPrefix(identity+" ", l.generation.Identity+" ") { // a stored identity may have only the first hash
		if err := requestPass("the target table was truncated, altered or restored, or its server has restarted"); err != nil {
			return err
		}
	}

	t.watched.Store(&generationRow{Name: generation, Identity: identity})
	if identity == l.generation.Identity {
		return nil
	}
	return t.wrapWithRemedy(doing, t.exec(ctx, "UPDATE "+t.generationTableName()+" SET identity = $2 WHERE name = $1", generation, identity))
}

// registerNewDocumentFields adds any unknown fields of the document body to the columns that the
// store writes. Such a field appears when the query uses SELECT * and the source table gains a
// column. Watch then notices the changed columns, and requests a pass that fills the new column in
// the other rows.
func (t *tableTarget) registerNewDocumentFields(
	ctx context.Context, l *columnLayout, generation string, body []byte,
) (*columnLayout, error) {
	var fields map[string]json.RawMessage
	_ = json.Unmarshal(body, &fields) // the server rejects a malformed document
	for name := range fields {
		if findColumn(l.columns, name) != nil {
			continue
		}

		if !slices.Contains(l.generation.Columns, name) {
			err := t.exec(ctx, "UPDATE "+t.generationTableName()+" SET columns = columns || $2::text WHERE name = $1 AND $2 <> ALL (columns)",
				generation, name)
			if err != nil && sqlState(err) != undefinedTable { // reloadLayout reports the loss
				return nil, err
			}
		}

		var err error
		if l, err = t.reloadLayout(ctx); err == nil {
			err = t.requireCurrentGeneration(generation, l.generation.Name)
		}
		if err != nil {
			return nil, err
		}

		if findColumn(l.columns, name) == nil {
			return nil, t.schemaMismatchError(ctx, "the table has no column "+quoteName(name))
		}
	}
	return l, nil
}
