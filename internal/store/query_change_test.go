package store

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/store/condition"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/source"
)

// nextReport sends a report, and returns the report that would follow.
func (f *fixture) nextReport() (report record.Report) {
	f.t.Helper()
	if _, err := f.generation.store.leader.report(f.t.Context(), record.Report{}); err != nil {
		f.t.Fatal(err)
	}
	f.generation.store.populateStatusReport(&report)
	return report
}

func TestQueryChange_IsBlockedIfItWouldEmptyTarget(t *testing.T) {
	for name, test := range map[string]struct {
		http          bool
		before, after int // documents, of 3000 rows
		held          bool
	}{
		"redis, none":           {before: 3000, after: 0, held: true},
		"redis, less than half": {before: 3000, after: 1499, held: true},
		"redis, half":           {before: 3000, after: 1500},
		"http, none":            {http: true, before: 3000, after: 0, held: true},
		"http, less than half":  {http: true, before: 100, after: 49, held: true},
		"http, as few as ever":  {http: true, before: 100, after: 100},
	} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, 3000, func(t *testing.T, r *fixture) {
				changed := newFixture(t, 3000)
				s := r.generation.store
				r.SetRows(0, 3000-test.before, "hidden")
				// The documents are at the end of the table, where sampling would miss them.
				changed.SetRows(0, 3000-test.after, "hidden")

				r.Record.Rows = 3000
				s.targetOK = true
				s.cfg.Definition.Query, s.cfg.Definition.Hash, s.cfg.Definition.InPlace = "new", "new", true
				r.Record.Live.Definition.Hash = "former"
				s.cfg.Documents = func(q source.Query) source.Documents {
					return map[string]*fixture{"": r, "new": changed}[q.SQL]
				}
				if test.http {
					s.cfg.Target.Reader = nil
				}

				var first record.Report
				s.populateStatusReport(&first)
				if first.Ready || r.nextReport().Ready {
					t.Fatal("got a ready process, want it not ready before the trial")
				}

				err := s.blockDestructiveQueryChange(t.Context())
				got := r.nextReport()
				suggestsAdopt := strings.Contains(fmt.Sprint(err), "kafkasync deletes")
				shrinks := got.Conditions.OfKind(condition.HeldQuery) != nil
				if got.Ready == test.held || shrinks != test.held || suggestsAdopt != test.held {
					t.Fatalf("got %v and %+v, want held: %t", err, got, test.held)
				}

				r.Record.Adopted = "new"
				if got := r.nextReport(); !got.Ready || s.blockDestructiveQueryChange(t.Context()) != nil {
					t.Errorf("got %+v after the adoption, want a ready process", got)
				}

				r.Record.StartReindexIfNeeded(s.cfg.Definition, time.Now())
				if r.Record.Adopted != "" || !r.Record.Next.Adopt {
					t.Errorf("got %+v, want the adoption used up by one reindex", r.Record)
				}
			})
		})
	}
}

func TestReindex_LiveIndexUsesNewQueryWhenOldQueryFails(t *testing.T) {
	for fields, want := range map[string]string{"name id": "new", "id title": ""} {
		r := newFixture(t, 0)
		migrated := false
		s := r.generation.store
		s.cfg.Columns = func(_ context.Context, q source.Query) ([]source.ResultColumn, error) {
			switch {
			case q.SQL == "new":
				first, second, _ := strings.Cut(fields, " ")
				return []source.ResultColumn{{Name: first}, {Name: second}}, nil
			case migrated:
				return nil, &source.QueryError{Err: errors.New("column name does not exist")}
			}
			return []source.ResultColumn{{Name: "id"}, {Name: "name"}}, nil
		}

		step := func(want string) {
			t.Helper()
			err := r.run(t.Context(), (&analyzer{gen: r.generation}).replaceBrokenQuery)
			if err != nil || r.Record.Live.Definition.Query != want {
				t.Errorf("%s: got %v and %+v, want the query %q", fields, err, r.Record.Live, want)
			}
		}

		step("")

		s.cfg.Definition.Query, s.cfg.Definition.Hash = "new", "new"
		r.Record.StartReindexIfNeeded(s.cfg.Definition, time.Now())
		step("")

		migrated = true
		step(want)
	}
}
