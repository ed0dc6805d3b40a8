package pgtable

import (
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/store/target"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/tenant"
)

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
			switch {
			case d.Body == nil && isBadValueError(why): // deleting an invalid key is a no-op
			case mayHaveOtherCause(why):
				rejected[d.ID] = blame.reason(ctx, &d, why)
			default:
				rejected[d.ID] = target.ContentError{Err: blame.reason(ctx, &d, why)}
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

// mayHaveOtherCause reports whether a bad row's error may be due to another row, as with a unique
// or a foreign key, or to a fault of the server.
func mayHaveOtherCause(err error) bool {
	return slices.Contains([]string{"21000", "23503", "23505", "23P01", "XX000"}, sqlState(err))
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
