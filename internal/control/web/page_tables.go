package web

import (
	"cmp"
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
	Search    string
	Pipeline  string   // the selected pipeline; "": all
	Pipelines []string // the choices for Pipeline
	ByRate    bool     // the busiest tables come first
	All       bool     // the tables of tenants are listed one by one
	Found     int
	Rows      []tableRow
	Range     string // the range of rows shown, if the result has several pages
	Back, On  string // links to the previous and next page; "" if there is none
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

	words := strings.Fields(strings.ToLower(t.Search))
	rows := slices.DeleteFunc(tableRows(s), func(r tableRow) bool {
		return t.Pipeline != "" && r.Pipeline != t.Pipeline ||
			slices.ContainsFunc(words, func(word string) bool { return !strings.Contains(strings.ToLower(r.Table), word) })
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

	number, err := strconv.Atoi(query.Get("page"))
	if err != nil {
		number = 1
	}
	number = min(max(number, 1), max(1, (len(rows)+tablesPerPage-1)/tablesPerPage))

	first := (number - 1) * tablesPerPage
	last := min(len(rows), first+tablesPerPage)
	t.Rows = rows[first:last]
	if len(t.Rows) < len(rows) {
		t.Range = human.WithCommas(first+1) + " to " + human.WithCommas(last)
	}

	if first > 0 {
		t.Back = t.pageURL(number - 1)
	}
	if last < len(rows) {
		t.On = t.pageURL(number + 1)
	}
	return t
}

func (t *tablesPage) pageURL(page int) string {
	query := url.Values{"page": {strconv.Itoa(page)}}
	if t.Search != "" {
		query.Set("q", t.Search)
	}
	if t.Pipeline != "" {
		query.Set("pipeline", t.Pipeline)
	}
	if t.ByRate {
		query.Set("sort", "rate")
	}
	if t.All {
		query.Set("tables", "all")
	}
	return "tables?" + query.Encode()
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

	for _, b := range s.Backfills {
		if b.State == "running" && b.Why != "refresh" {
			r := at(b.Pipeline, b.Table)
			r.State += "; its rows are being sent: " + b.Progress()
			r.Share = b.Share()
			r.rank = min(r.rank, 2)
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
