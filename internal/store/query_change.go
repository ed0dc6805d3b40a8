package store

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/source"
)

// queryTrial is the result of comparing a new query with the existing documents that it would
// overwrite.
type queryTrial struct {
	against string // the hash of that generation's definition
	at      time.Time
	hold    error // nil if the new query has passed
}

// generationToOverwrite returns the generation whose documents the configured query would overwrite
// without an operator's consent, or nil.
func (s *Store) generationToOverwrite(known *record.Record) *record.Generation {
	own, newest := &s.cfg.Definition, known.NewestGeneration()
	if !own.InPlace || own.Queue || newest == nil || known.Adopted == own.Hash || s.isEphemeral() {
		return nil
	}
	if d := &newest.Definition; d.Place != own.Place || d.Query == own.Query && d.Table == own.Table {
		return nil
	}
	return newest
}

// mayStartNewQuery reports whether the leader may start a reindex with the configured query, and
// whether the mass-delete guard is blocking that reindex. The caller holds s.mu.
func (s *Store) mayStartNewQuery() (may, held bool) {
	answer := s.answer.Load()
	if s.cfg.Definition.InPlace && answer.Now.IsZero() { // the record is not known yet
		return false, false
	}
	if s.checkModelChange(&answer.Record) != nil {
		return false, false
	}
	former := s.generationToOverwrite(&answer.Record)
	if former == nil {
		return true, false
	}
	compared := s.queryTrial.against == former.Definition.Hash
	return compared && s.queryTrial.hold == nil, compared && s.queryTrial.hold != nil
}

// guardQueryChange prevents a wrong WHERE clause from emptying a target that is reindexed in place.
// There, a reindex deletes documents from its first page on, so the new query's documents are
// counted before the reindex starts. Meanwhile the previous query keeps the target up to date.
func (s *Store) guardQueryChange(ctx context.Context) error {
	known := &s.answer.Load().Record
	if err := s.checkModelChange(known); err != nil {
		return err
	}
	former := s.generationToOverwrite(known)
	// If the query is blocked, checkQuery reports why.
	if mayRun := s.whyQueryBlocked(s.cfg.Definition.Query) == nil; former == nil || !mayRun {
		return nil
	}
	s.mu.Lock()
	last := s.queryTrial
	s.mu.Unlock()
	if last.against != former.Definition.Hash || last.hold != nil && time.Since(last.at) >= checkQueryInterval {
		hold, err := s.checkNewQueryCount(ctx, former, known.Rows)
		if err != nil {
			return fmt.Errorf("counting the documents of the new query: %w", err)
		}
		last = queryTrial{against: former.Definition.Hash, at: time.Now(), hold: hold}
		s.mu.Lock()
		s.queryTrial = last
		s.mu.Unlock()
	}
	return last.hold
}

// checkNewQueryCount checks that the new query would not delete most of the documents. rows is the
// table's last known size.
func (s *Store) checkNewQueryCount(ctx context.Context, former *record.Generation, rows int64) (hold, err error) {
	had, reader := rows, s.cfg.Target.Reader
	if reader != nil {
		if had, err = reader.Count(ctx, former.Name); err != nil && !errors.Is(err, ErrLost) {
			return nil, err
		}
	}
	has, err := s.countDocuments(ctx, s.cfg.Definition, (had+1)/2)
	if err == nil && reader == nil && (has == 0 || record.WouldDeleteMost(had, has, 0)) {
		// The target holds what the previous query returns. If a migration has broken that query,
		// the size of the table is the best estimate.
		had, err = s.countDocuments(ctx, former.Definition, 2*has+1)
		if _, broken := errors.AsType[*source.QueryError](err); broken {
			had, err = rows, nil
		}
	}
	if err != nil || !record.WouldDeleteMost(had, has, 0) {
		return nil, err
	}
	return record.NewDeleteGuardError(s.cfg.Name, fmt.Sprintf("the previous query stays in use, because the new query returns only %d documents", has)), nil
}

// countDocuments counts the documents of a definition. It stops after the page on which the count
// reaches enough, and at least 1.
func (s *Store) countDocuments(ctx context.Context, d record.Definition, enough int64) (n int64, err error) {
	pace := newRatePacer(requestedRate)
	counter := scan{generation: newGeneration(s, &record.Generation{Definition: d}, nil), pacer: func() *pacer { return pace }}
	for cursor := ""; ; {
		page := counter.loadPage(ctx, cursor)
		for _, p := range page.pairs {
			if p.want.exists && p.want.hash != rejectedHash {
				n++
			}
		}
		if cursor = page.next; page.err != nil || cursor == "" || n >= max(enough, 1) {
			return n, page.err
		}
	}
}

// fieldNames returns the sorted field names of a definition's documents.
func (s *Store) fieldNames(ctx context.Context, d *record.Definition) ([]string, error) {
	columns, err := s.cfg.Columns(ctx, source.Query{Table: d.Table, SQL: d.Query})
	names := make([]string, len(columns))
	for i := range columns {
		names[i] = columns[i].Name
	}
	slices.Sort(names)
	return names, err
}

// replaceBrokenQuery keeps the served index up to date after a migration has broken its query, such
// as by renaming a column. If the next generation's query has the same fields, the served
// generation switches to that query. The fields are recorded while the previous query still works.
func (f *generation) replaceBrokenQuery(ctx context.Context, answer *record.Answer, known *record.Generation) error {
	s, next := f.store, answer.Record.Next
	own := &s.cfg.Definition
	replaced := next != nil && next != known && next.Definition.Hash == own.Hash && f.def.Query != own.Query && f.def.Table == own.Table
	if f.def.InPlace || s.cfg.Columns == nil || known.Fields != nil && !replaced {
		return nil
	}
	fields, err := s.fieldNames(ctx, &f.def)
	var queryError *source.QueryError
	switch {
	case err == nil && known.Fields == nil:
		return s.sendEvent(ctx, record.Event{Generation: f.name, Fields: fields})
	case !errors.As(err, &queryError):
		return err
	case !replaced || s.whyQueryBlocked(own.Query) != nil:
		return nil //nolint:nilerr // the consumer reports the query's error
	}
	if fields, err = s.fieldNames(ctx, own); err != nil || !slices.Equal(fields, known.Fields) {
		return err
	}
	s.cfg.Logger.InfoContext(ctx, "the previous query fails, so the new query updates the live index until the reindex is complete",
		"fill", f.name)
	return s.sendEvent(ctx, record.Event{Generation: f.name, TakeOver: own.Hash})
}
