package web

import (
	"cmp"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/status/health"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// tablesPerPage is how many tables one page lists.
const tablesPerPage = 200

// tablesPage is the data of the tables page.
type tablesPage struct {
	pageLayout
	listPage
	Search    string
	Pipeline  string   // the selected pipeline; "": all
	Pipelines []string // the choices for Pipeline
	ByRate    bool     // the busiest tables come first
	All       bool     // the tables of tenants are listed one by one
	Found     int
	Rows      []tableRow
}

// tableRow is a table with its state and its problems.
type tableRow struct {
	Pipeline, Table string
	State           string
	Bad             bool
	Notes           []problemView
	Rate            float64 // changes per second; -1 if unknown
	// fraction of rows backfilled; -1 without a running backfill of known size
	Share float64
	rank  int // sort order; tables with a problem come first

	backfills []*api.Backfill // the unfinished ones

	// List is the link to the tables of a row that stands for several; otherwise "".
	List string
}

// newTablesPage builds the page that lists the tables matching the search words. Tables with a
// problem come first.
func newTablesPage(layout pageLayout, s *api.Status, query url.Values) *tablesPage {
	t := &tablesPage{pageLayout: layout, Search: strings.TrimSpace(query.Get("q")), Pipeline: query.Get("pipeline")}
	t.Title = "Tables · kafkasync"
	for _, p := range s.Pipelines {
		t.Pipelines = append(t.Pipelines, p.Name)
	}

	matches := searchFor(t.Search)
	rows := slices.DeleteFunc(tableRows(s), func(r tableRow) bool {
		return t.Pipeline != "" && r.Pipeline != t.Pipeline || !matches(r.Table)
	})
	t.Found = len(rows)

	t.All = query.Get("tables") == "all"
	if !t.All {
		rows = api.FoldTenants(rows, describeTableRow, t.mergeRows)
	}

	t.ByRate = query.Get("sort") == "rate"
	if t.ByRate {
		slices.SortStableFunc(rows, func(a, b tableRow) int { return cmp.Compare(b.Rate, a.Rate) })
	}

	t.Rows, t.listPage = pageOf(rows, tablesPerPage, "tables", query)
	for i := range t.Rows {
		t.Rows[i].describeBackfills()
	}
	return t
}

// describeTableRow keeps tables with a problem or a backfill apart from their namesakes.
func describeTableRow(r *tableRow) (table string, kind [2]string) {
	return r.Table, [2]string{r.Pipeline, strconv.Itoa(r.rank)}
}

// mergeRows returns one row for many tables of the same name. It has the notes of the first.
func (t *tablesPage) mergeRows(pattern string, group []*tableRow) tableRow {
	first := group[0]
	sum := *first
	sum.Table = api.TableLabel(pattern, len(group))
	sum.State = api.CommonPattern(slicesx.Map(group, func(r *tableRow) string { return r.State }))
	sum.Share = -1
	sum.backfills = nil
	if len(first.backfills) > 0 {
		sum.State += "; they have unfinished backfills"
	}

	words := t.Search + " " + strings.ReplaceAll(pattern, "*", " ")
	sum.List = "tables?" + url.Values{"tables": {"all"}, "pipeline": {first.Pipeline}, "q": {strings.TrimSpace(words)}}.Encode()

	sum.Notes = slices.Clone(first.Notes)
	for i := range sum.Notes {
		sum.Notes[i].What = "for example, " + first.Table + ": " + sum.Notes[i].What
	}

	for _, r := range group[1:] {
		if r.Rate > 0 {
			sum.Rate = max(0, sum.Rate) + r.Rate
		}
	}
	return sum
}

// tableRows returns every table of the status, sorted by its problems, then by its name.
func tableRows(s *api.Status) []tableRow {
	type key struct{ pipeline, table string }
	rows := map[key]*tableRow{}
	at := func(pipeline, table string) *tableRow {
		k := key{pipeline, table}
		if rows[k] == nil {
			rows[k] = &tableRow{Pipeline: pipeline, Table: table, State: "not published", Rate: -1, Share: -1, rank: 1}
		}
		return rows[k]
	}

	for _, p := range s.Pipelines {
		for _, table := range p.Tables {
			r := at(p.Name, table)
			r.State = describeDestination(&p, table)
			r.rank = 3
			if p.ChangesPerSecond != nil {
				r.Rate = p.ChangesPerSecond[table]
			}
		}
		for _, u := range p.Uncaptured {
			at(p.Name, u.Table).addProblem(health.UncapturedTableProblem(u))
		}
	}

	for _, b := range health.UnfinishedBackfills(s, func(*api.Backfill) bool { return true }) {
		r := at(b.Pipeline, b.Table)
		r.backfills = append(r.backfills, b)
		r.rank = min(r.rank, 2)
	}

	for i := range s.WithheldDeletes {
		if d := &s.WithheldDeletes[i]; d.Kind == api.DeletesOfSweep {
			what := "it has shrunk, so the delete guard withholds the deletes of " + d.What()
			at(d.Pipeline, d.Tables[0]).addProblem(health.Problem{What: what})
		}
	}

	for _, g := range s.Gaps {
		from, to := cmp.Or(g.From, "the beginning"), cmp.Or(g.To, "now")
		note := health.Problem{What: "changes from " + from + " to " + to + " were not published: " + g.Cause}
		note.Fix, note.Steps = g.SuggestedRemedy().Fields()
		if g.IsInitialSnapshot() {
			note.What = "the initial backfill of the existing rows is not complete yet"
		}
		if r := at(g.Pipeline, g.Table); g.Closing || g.IsInitialSnapshot() {
			r.Notes = append(r.Notes, problemView{Problem: note})
			r.rank = min(r.rank, 2)
		} else {
			r.addProblem(note)
		}
	}

	failing := failingTenantTables(s.Stores)
	all := make([]tableRow, 0, len(rows))
	for _, r := range rows {
		failing.addProblemsTo(r)
		all = append(all, *r)
	}
	slices.SortFunc(all, func(a, b tableRow) int {
		return cmp.Or(cmp.Compare(a.rank, b.rank), cmp.Compare(a.Table, b.Table), cmp.Compare(a.Pipeline, b.Pipeline))
	})
	return all
}

// describeBackfills adds a table's first backfills to its state. Many consumers can have one each.
func (r *tableRow) describeBackfills() {
	const maxBackfills = 3

	listed, more := firstOf(r.backfills, maxBackfills)
	for _, b := range listed {
		doing := fmt.Sprintf("backfill %d is %s", b.ID, b.Shown())
		if b.Withheld {
			doing = "its rows were sent"
		} else if b.Shown() == "running" {
			doing = "its rows are being sent"
			r.Share = b.Share()
		}

		r.State += "; " + doing + strings.TrimPrefix(b.Label(), b.Table) + ": " + b.Progress()
	}
	if more > 0 {
		r.State += "; and " + human.Pluralize(more, "more backfill")
	}
}

// describeDestination says where the changes of a captured table go.
func describeDestination(p *api.Pipeline, table string) string {
	if touched, only := p.TouchesOnly[table]; only && len(touched) == 0 {
		return "captured only for stores"
	} else if only {
		return "each change publishes the ids of related rows in " + human.ListUpTo(touched, 3)
	}
	if topic := p.Topics[table]; topic != "" {
		return "published to " + topic
	}
	return "published"
}

func (r *tableRow) addProblem(p health.Problem) {
	r.Notes = append(r.Notes, problemView{Problem: p})
	r.Bad = true
	r.rank = 0
}
