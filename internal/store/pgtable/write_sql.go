package pgtable

import (
	"fmt"
	"regexp"
	"strings"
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
// different columns never replace each other's function.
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
