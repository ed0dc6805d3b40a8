package pgtable

import (
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/store/target"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/tenant"
)

// writeBody is the body of the PL/pgSQL function that writes a batch of documents. $1 names the
// caller's initial load or reindex, and the other parameters hold the documents (see batchArgs). A
// batch takes a single call, so a frozen client holds no locks.
//
// The function first upserts each document's version into the versions table, which locks the keys
// in order. It skips a document if the stored version is newer. It then upserts or deletes the rows
// of the other documents in the target table.
//
// The DELETE must be a separate statement, so that it gets a new snapshot. Otherwise it would miss
// rows that a concurrent writer committed while this call waited for the locks. The upsert needs no
// new snapshot, because ON CONFLICT also sees such rows.
//
// ON CONFLICT nearly doubles the cost of an insert. So a large batch whose first and last documents
// are new, as in an initial load, first tries the same statement without it. If a key exists after
// all, the primary keys undo the attempt.
const writeBody = `#variable_conflict use_column
<<f>> DECLARE name text; floor bigint; gone text[]; fresh boolean := cardinality($2) >= 50;
BEGIN
	PERFORM pg_advisory_xact_lock_shared({lock});
	SELECT s.name, s.floor INTO f.name, f.floor FROM {fill} s;
	IF f.name IS DISTINCT FROM $1 THEN RETURN coalesce(f.name, ''); END IF;
	IF f.fresh THEN
		f.fresh := NOT EXISTS (SELECT FROM (VALUES {ends}) d ({aliases})
			WHERE EXISTS (SELECT FROM {versions} s WHERE s.key = {key} OFFSET 0) OR EXISTS (SELECT FROM {table} t WHERE {same} OFFSET 0));
	END IF;
	IF f.fresh THEN
		BEGIN
			` + insertVersions + ` RETURNING s.key, s.hash),
			inserted AS ({insert})
			SELECT array_agg(won.key) INTO f.gone FROM won WHERE won.hash IS NULL;
		EXCEPTION WHEN unique_violation THEN f.fresh := false;
		END;
	END IF;
	IF NOT f.fresh THEN
		` + insertVersions + `
			ON CONFLICT (key) DO UPDATE SET id = excluded.id, version = excluded.version, hash = excluded.hash,
				digest = excluded.digest, deleted = excluded.deleted, sources = excluded.sources, pending = excluded.pending
			WHERE s.version <= excluded.version
			RETURNING s.key, s.hash),
		upserted AS ({upsert})
		SELECT array_agg(won.key) INTO f.gone FROM won WHERE won.hash IS NULL;
	END IF;
	IF f.gone IS NOT NULL THEN
		DELETE FROM {table} t USING ROWS FROM ({keys}) d ({aliases}) WHERE {key} = ANY (f.gone) AND {same};
	END IF;
	{chunks}RETURN f.name;
END`

// insertVersions begins both write statements of writeBody.
const insertVersions = `WITH d AS MATERIALIZED ({documents} WHERE d.hash IS NULL OR d.version >= f.floor),
		won AS (
			INSERT INTO {versions} AS s (key, id, version, hash, digest, deleted, sources, pending)
			SELECT d.key, nullif(d.id, d.key), d.version, d.hash, {digest}, CASE WHEN d.hash IS NULL THEN now() END, d.sources, d.pending
			FROM d ORDER BY d.key`

// intendedValueSQL returns a document's value as column c stores it, unless c rounds the value.
// The digest of a rounded row therefore never matches, so a verification reports the row, and a
// pass rewrites it once the column is wider.
func intendedValueSQL(i int, c column) string {
	if c.Type != c.Unlimited && roundingType.MatchString(c.Type) {
		return fmt.Sprintf("CASE WHEN d.c%d::%s = d.c%[1]d THEN d.c%[1]d::%[2]s ELSE d.c%[1]d END", i, c.Type)
	}
	return fmt.Sprintf("d.c%d::%s", i, c.Type)
}

var roundingType = regexp.MustCompile(`^(numeric|time|timestamp|interval)[( ]`)

// buildWriteFunction returns the name and the CREATE FUNCTION statement of the PL/pgSQL function
// that writes a batch to the columns in l. The name contains a hash of the body, so processes with
// different columns or releases never replace each other's function.
func (t *tableTarget) buildWriteFunction(l *columnLayout) (name, definition string) {
	keyAt := func(index string) string {
		return "(" + joinFormatted(l.key, func(i int, _ column) string { return fmt.Sprintf("$%d[%s]", 6+i, index) }) + ")"
	}

	body := strings.NewReplacer(
		"{lock}", fmt.Sprint(t.lockID),
		"{fill}", t.generationTableName(),
		"{versions}", t.versionsTable(),
		"{table}", t.table,
		"{documents}", l.batchAsRowsSQL(2),
		"{upsert}", t.upsertSQL(l, "JOIN won ON won.key = d.key WHERE d.hash IS NOT NULL"),
		"{digest}", l.rowDigestSQL(intendedValueSQL),
		"{ends}", keyAt("1")+", "+keyAt("cardinality($2)"),
		"{insert}", t.insertSQL(l, "WHERE d.hash IS NOT NULL"),
		"{keys}", l.unnestKeysSQL(6),
		"{aliases}", columnAliases(l.key),
		"{key}", l.keyAsTextSQL(documentColumnSQL),
		"{same}", l.joinOnKeySQL(),
		"{chunks}", t.writeChunksSQL(l),
	).Replace(writeBody)
	name = t.prefix + "_write_" + shortHash(body)

	// Force custom plans: a generic plan that was cached while the table was empty would keep
	// scanning the whole table.
	return name, fmt.Sprintf(`CREATE OR REPLACE FUNCTION %s(text, text[], bigint[], bigint[], json%s) RETURNS text
		LANGUAGE plpgsql SECURITY INVOKER SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_custom_plan AS %s`,
		name, strings.Repeat(", text[]", len(l.key)), quoteText(body))
}

// batchAsRowsSQL returns a query that turns the SQL parameters built by batchArgs into one
// typed row per document. firstParam is the number of the first placeholder, such as 2 for $2.
func (l *columnLayout) batchAsRowsSQL(firstParam int) string {
	typed := joinFormatted(l.columns, func(i int, c column) string {
		// A deleted document has no fields, so its key columns fall back to the values from its ID.
		if c.KeyOrder > 0 {
			return fmt.Sprintf("coalesce(d.field%d, d.c%[1]d)::%s AS c%[1]d", i, c.Unlimited)
		}
		return fmt.Sprintf("d.field%d::%s AS c%[1]d", i, c.Unlimited)
	})

	return fmt.Sprintf(`SELECT d.id COLLATE "C" AS id, d.version, d.hash, d.sources, d.pending, %s AS key, %s
		FROM ROWS FROM (unnest($%d::text[]), unnest($%d::bigint[]), unnest($%d::bigint[]), %s, json_to_recordset($%d::json) AS (%s, `+
		sourcesField+` text, `+pendingField+` boolean))
		d (id, version, hash, %s, %s, sources, pending)`,
		l.keyAsTextSQL(documentColumnSQL), typed, firstParam, firstParam+1, firstParam+2, l.unnestKeysSQL(firstParam+4), firstParam+3,
		joinFormatted(l.columns, func(_ int, c column) string { return quoteName(c.Name) + " text" }),
		columnAliases(l.key), joinFormatted(l.columns, func(i int, _ column) string { return fmt.Sprint("field", i) }))
}

func columnNameSQL(_ int, c column) string { return quoteName(c.Name) }

// insertSQL returns the statement that inserts documents into the target table. It reads them from
// a CTE named d, which the caller must define.
func (t *tableTarget) insertSQL(l *columnLayout, filter string) string {
	return fmt.Sprintf("INSERT INTO %s AS t (%s) SELECT %s FROM d %s", t.table, joinFormatted(l.columns, columnNameSQL),
		joinFormatted(l.columns, func(i int, _ column) string { return fmt.Sprint("d.c", i) }), filter)
}

// upsertSQL is like insertSQL, but also updates the existing rows that differ.
func (t *tableTarget) upsertSQL(l *columnLayout, filter string) string {
	excluded := func(_ int, c column) string { return "excluded." + quoteName(c.Name) }
	return fmt.Sprintf("%s ON CONFLICT (%s) DO UPDATE SET (%s) = ROW(%s) WHERE %s <> %s", t.insertSQL(l, filter),
		joinFormatted(l.key, columnNameSQL), joinFormatted(l.columns, columnNameSQL), joinFormatted(l.columns, excluded),
		l.rowAsTextSQL(tableColumnSQL), l.rowAsTextSQL(excluded))
}

// badKeyError is the error for an ID that no row of the table can have.
type badKeyError struct{ error }

// keyArgs returns one array for each key column, with the values in Postgres's text format.
func (t *tableTarget) keyArgs(l *columnLayout, docs []target.Document) ([]any, error) {
	// Parse every key column except binary ones as plain text, and let Postgres validate the
	// values. Postgres accepts more input formats than ParseKey does.
	kinds := slices.Clone(l.kinds)
	for i := range kinds {
		if kinds[i] != source.Binary {
			kinds[i] = source.Text
		}
	}

	arrays := make([][]string, len(l.key))
	var buffer source.Batch
	for i := range docs {
		values, err := t.cfg.Keys.ParseKey(&buffer, docs[i].ID, kinds)
		if err != nil {
			return nil, badKeyError{fmt.Errorf("the id does not fit the table's primary key: %w", err)}
		}
		for k, v := range values {
			if v.Kind == source.Binary {
				v.Bytes = hex.AppendEncode([]byte(`\x`), v.Bytes)
			}
			arrays[k] = append(arrays[k], string(v.Bytes))
		}
	}
	return slicesx.Map(arrays, func(array []string) any { return array }), nil
}

// batchArgs returns the IDs, versions, hashes, bodies and keys of documents. A delete has no hash.
func (t *tableTarget) batchArgs(l *columnLayout, docs []target.Document) ([]any, error) {
	size := len("[]")
	for i := range docs {
		size += len(",{}") + len(docs[i].Body)
		for _, v := range docs[i].Vectors {
			size += v.Size()
		}
	}
	bodies := make(json.RawMessage, 0, size) // growing would copy megabytes of chunks
	bodies = append(bodies, '[')

	ids := make([]string, len(docs))
	versions := make([]int64, len(docs))
	hashes := make([]*int64, len(docs))
	for i := range docs {
		d := &docs[i]
		ids[i] = d.ID
		versions[i] = d.Version

		if i > 0 {
			bodies = append(bodies, ',')
		}
		if d.Body == nil {
			bodies = append(bodies, "{}"...)
			continue
		}
		bodies = appendDocument(bodies, d)
		hashes[i] = new(int64(d.ContentHashForTarget()))
	}

	keys, err := t.keyArgs(l, docs)
	return append([]any{ids, versions, hashes, append(bodies, ']')}, keys...), err
}

// Write implements target.Writer.
func (t *tableTarget) Write(ctx context.Context, generation string, docs []target.Document) (map[string]error, error) {
	l, err := t.cachedLayout(ctx, generation)
	for _, d := range t.sampleDocuments(docs) {
		if err == nil {
			l, err = t.registerNewDocumentFields(ctx, l, generation, bodyWithVectors(d))
		}
	}

	rejected := map[string]error{}
	blame := columnFinder{t: t}
	if err == nil {
		write := func(l *columnLayout, docs []target.Document) error {
			return t.callWriteFunction(ctx, l, generation, docs)
		}
		err = t.runIsolatingBadRows(ctx, l, docs, write, func(d target.Document, why error) {
			if d.Body != nil || !isBadValueError(why) { // deleting an invalid key is a no-op
				rejected[d.ID] = blame.reason(ctx, &d, why)
			}
		})
	}
	return rejected, t.wrapWithRemedy("writing to", err)
}

// sampleDocuments returns documents that together have all fields of docs. One statement has loaded
// those of a tenant, but with SELECT * each tenant may have other columns.
func (t *tableTarget) sampleDocuments(docs []target.Document) (samples []*target.Document) {
	sampled := map[string]bool{}
	for i := range docs {
		var owner string
		if t.mayHaveTenants() {
			owner = tenant.Of(docs[i].ID)
		}

		if docs[i].Body != nil && !sampled[owner] {
			sampled[owner] = true
			samples = append(samples, &docs[i])
		}
	}
	return samples
}

// mayHaveTenants reports whether the query has a tenant column, or this process has not read the
// query's columns. A write does not read them, so that it does not depend on the source database.
func (t *tableTarget) mayHaveTenants() bool {
	query := t.query.Load()
	return query == nil || slices.ContainsFunc(*query, func(c source.ResultColumn) bool { return c.Tenant })
}

// callWriteFunction writes documents in one transaction.
func (t *tableTarget) callWriteFunction(ctx context.Context, l *columnLayout, generation string, docs []target.Document) error {
	args, err := t.batchArgs(l, docs)
	if err != nil {
		return err
	}

	args = append([]any{generation}, args...)
	sql := "SELECT " + l.function + "(" + joinFormatted(args, func(i int, _ any) string { return fmt.Sprint("$", i+1) }) + ")"

	return t.withConn(ctx, func(ctx context.Context, conn *session) error {
		var stored string
		err := conn.QueryRow(ctx, sql, args...).Scan(&stored)
		if sqlState(err) == undefinedFunction {
			if err = execDDL(ctx, conn, l.functionSQL); err == nil {
				err = conn.QueryRow(ctx, sql, args...).Scan(&stored)
			}
		}
		if err != nil {
			return err
		}
		return t.requireCurrentGeneration(generation, stored)
	})
}

// runIsolatingBadRows passes the documents to runStatement. One bad value fails the whole SQL
// statement. In that case runIsolatingBadRows splits the batch in halves recursively, and passes
// each document that fails on its own to the reject callback.
func (t *tableTarget) runIsolatingBadRows(
	ctx context.Context, l *columnLayout, docs []target.Document,
	runStatement func(*columnLayout, []target.Document) error, reject func(target.Document, error),
) error {
	if len(docs) == 0 {
		return nil
	}

	err := runStatement(l, docs)
	if !isBadRowError(err) && (sqlState(err) == "" || sqlState(err) == lockNotAvailable) {
		return err
	}
	if l, err = t.reloadLayout(ctx); err != nil { // the table may have been altered
		return err
	}

	// An error that needs no row, as from a statement trigger or a missing privilege, is no row's.
	if err := runStatement(l, nil); err != nil {
		return target.OutageError{Err: err}
	}

	var bisect func(docs []target.Document) error
	bisect = func(docs []target.Document) error {
		half := len(docs) / 2
		switch err := runStatement(l, docs); {
		case half > 0 && (isBadRowError(err) || sqlState(err) == canceled):
			if err := bisect(docs[:half]); err != nil {
				return err
			}
			return bisect(docs[half:])
		case isBadRowError(err):
			reject(docs[0], err)
			return nil
		default:
			return err
		}
	}
	return bisect(docs)
}

func isBadValueError(err error) bool {
	return strings.HasPrefix(sqlState(err), "22") || errors.As(err, new(badKeyError))
}

// isBadRowError reports whether an error can have been caused by a single document. Besides bad
// values, these SQLSTATEs count:
//
//	21            two IDs for one key
//	23            a constraint violation
//	P0            an exception from a trigger
//	54000         a value that is too large for an index
//	42601, XX000  input that tsvector or an extension such as PostGIS rejects
func isBadRowError(err error) bool {
	return isBadValueError(err) || slices.ContainsFunc([]string{"21", "23", "P0", "54000", "42601", "XX000"}, func(class string) bool {
		return strings.HasPrefix(sqlState(err), class)
	})
}

// DeleteBelowVersion implements target.Writer. Before it scans the table, it raises the floor, the
// lowest version that may be written. Otherwise a delayed older write could insert a row into the
// part of the table that was already scanned.
func (t *tableTarget) DeleteBelowVersion(ctx context.Context, generation string, version int64) error {
	l, err := t.reloadLayout(ctx)
	if err == nil {
		err = t.requireCurrentGeneration(generation, l.generation.Name)
	}
	if err == nil {
		err = t.exec(ctx, "UPDATE "+t.generationTableName()+" SET floor = $2 FROM pg_advisory_xact_lock($3::bigint) WHERE name = $1 AND floor < $2",
			generation, version, t.lockID)
	}
	if err != nil {
		return t.wrapWithRemedy("deleting stale rows from", err)
	}

	return target.NewView(t, generation).ListBelow(ctx, version, func(ids []string) error {
		rejected, err := t.Write(ctx, generation, target.NewDocuments(ids, version-1))
		for id, why := range rejected {
			return t.wrapWithRemedy("deleting a row from", fmt.Errorf("id %s: %w", id, why))
		}
		return err
	})
}
