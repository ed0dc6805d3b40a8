package store

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/internal/store/compare"
	"github.com/kafkasync/kafkasync/internal/store/condition"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/target"
	"github.com/kafkasync/kafkasync/source"
)

// queryChangeCheck records whether a changed query returns enough documents to be allowed to
// overwrite the existing ones.
type queryChangeCheck struct {
	previousHash string // the hash of the definition that produced the existing documents
	at           time.Time
	blockedErr   error // nil if the new query has passed
}

// findGenerationToBeOverwritten returns the existing generation if a change of the store's query or
// table in the config file would overwrite it. That happens in a target without aliases, where a
// reindex writes in place. It returns nil if nothing would be overwritten, or if an operator has
// approved the change with 'store adopt'.
func (s *Store) findGenerationToBeOverwritten(known *record.Record) *record.Generation {
	own := &s.cfg.Definition
	newest := known.NewestGeneration()
	if !own.InPlace || own.Queue || newest == nil || known.Adopted == own.Hash || s.isEphemeral() {
		return nil
	}
	if d := &newest.Definition; d.Place != own.Place || d.Query == own.Query && d.Table == own.Table && d.Document == own.Document {
		return nil
	}
	return newest
}

// mayReindexWithNewQuery reports whether the leader may start a reindex with the config file's
// query. wouldDeleteMost is set if the query is blocked because it would delete more than half of
// the documents. The caller holds s.mu.
func (s *Store) mayReindexWithNewQuery() (allowed, wouldDeleteMost bool) {
	answer := s.leader.CachedState()
	if s.cfg.Definition.InPlace && answer.Now.IsZero() { // the record is not known yet
		return false, false
	}
	if s.checkEmbeddingModelChange(&answer.Record) != nil {
		return false, false
	}

	former := s.findGenerationToBeOverwritten(&answer.Record)
	if former == nil {
		return true, false
	}

	compared := s.queryChangeCheck.previousHash == former.Definition.Hash
	return compared && s.queryChangeCheck.blockedErr == nil, compared && s.queryChangeCheck.blockedErr != nil
}

// blockDestructiveQueryChange blocks a changed query that returns too few documents, for example
// because of a wrong WHERE clause. An in-place reindex starts to delete documents right away, so
// this function counts the new query's results beforehand. If it returns an error, the previous
// query keeps the target up to date.
func (s *Store) blockDestructiveQueryChange(ctx context.Context) error {
	known := &s.leader.CachedState().Record
	if err := s.checkEmbeddingModelChange(known); err != nil {
		return err
	}

	former := s.findGenerationToBeOverwritten(known)
	// There is nothing to count if no documents would be overwritten, or if checkQuery has
	// forbidden the query to run. checkQuery reports that error itself.
	mayRun := s.whyQueryMustNotRun(s.cfg.Definition.Query) == nil
	if former == nil || !mayRun {
		return nil
	}

	s.mu.Lock()
	last := s.queryChangeCheck
	s.mu.Unlock()
	if last.previousHash != former.Definition.Hash || last.blockedErr != nil && time.Since(last.at) >= checkQueryInterval {
		hold, err := s.checkNewQueryKeepsMostDocs(ctx, former, known.Rows)
		if err != nil {
			return fmt.Errorf("counting the documents of the new query: %w", err)
		}
		last = queryChangeCheck{previousHash: former.Definition.Hash, at: time.Now(), blockedErr: hold}

		s.mu.Lock()
		s.queryChangeCheck = last
		s.mu.Unlock()
	}
	return last.blockedErr
}

// checkNewQueryKeepsMostDocs counts the results of the changed query. tooFew is non-nil if the
// change would delete more than half of the existing documents; err means that counting failed.
// tableRows is the source table's last known row count.
func (s *Store) checkNewQueryKeepsMostDocs(ctx context.Context, former *record.Generation, tableRows int64) (tooFew, err error) {
	had := tableRows
	reader := s.cfg.Target.Reader
	if reader != nil {
		if had, err = reader.Count(ctx, former.Name); err != nil && !errors.Is(err, target.ErrDataLost) {
			return nil, err
		}
	}

	has, err := s.countDocuments(ctx, s.cfg.Definition, (had+1)/2)
	if err == nil && reader == nil && (has == 0 || record.HoldQuery.Withholds(had, has)) {
		// The target is write-only, so count its documents by running the query that produced them.
		// If a schema migration has broken that query, assume one document for each row of the
		// source table.
		had, err = s.countDocuments(ctx, former.Definition, 2*has+1)
		if _, broken := errors.AsType[*source.QueryError](err); broken {
			had, err = tableRows, nil
		}
	}

	if err != nil || !record.HoldQuery.Withholds(had, has) {
		return nil, err
	}
	what := fmt.Sprintf("the previous query stays in use, because the new query returns only %d documents", has)
	if reader == nil { // the count of the former query has stopped early
		had = max(had, tableRows)
	}
	return record.NewDeleteGuardError(condition.HeldQuery, condition.LossOf(had, has), what), nil
}

// documentFieldNames returns the sorted field names of a definition's documents.
func (s *Store) documentFieldNames(ctx context.Context, d *record.Definition) ([]string, error) {
	columns, err := s.cfg.Columns(ctx, d.SourceQuery())
	names := source.ColumnNames(columns)
	slices.Sort(names)
	return names, err
}

// replaceBrokenQuery keeps the live generation up to date after a migration has broken its query,
// such as by renaming a column. If the running reindex has a new query with the same fields, the
// live generation switches to that query. A broken query no longer reveals its fields, so this
// function also records them in Raft while the query still works.
func (a *analyzer) replaceBrokenQuery(ctx context.Context, answer *record.Answer, known *record.Generation) error {
	s := a.gen.store
	next := answer.Record.Next
	own := &s.cfg.Definition
	replaced := next != nil && next != known && next.Definition.Hash == own.Hash &&
		a.gen.def.Query != own.Query && a.gen.def.Table == own.Table
	if a.gen.def.InPlace || s.cfg.Columns == nil || known.Fields != nil && !replaced {
		return nil
	}

	fields, err := s.documentFieldNames(ctx, &a.gen.def)
	var queryError *source.QueryError
	switch {
	case err == nil && known.Fields == nil:
		return s.leader.Send(ctx, record.Event{Generation: a.gen.name, Fields: fields})
	case !errors.As(err, &queryError):
		return err
	case !replaced || s.whyQueryMustNotRun(own.Query) != nil:
		return nil //nolint:nilerr // the consumer reports the query's error
	}

	if fields, err = s.documentFieldNames(ctx, own); err != nil || !slices.Equal(fields, known.Fields) {
		return err
	}

	s.cfg.Logger.InfoContext(ctx, "the previous query fails, so the new query updates the live index until the reindex is complete",
		"fill", a.gen.name)
	return s.leader.Send(ctx, record.Event{Generation: a.gen.name, NextQuery: own.Hash})
}

// countDocuments counts the documents that d's query returns, up to about stopAt.
func (s *Store) countDocuments(ctx context.Context, d record.Definition, stopAt int64) (int64, error) {
	return compare.Count(ctx, newGeneration(s, &record.Generation{Definition: d}, nil).loader, s.leader, stopAt)
}
