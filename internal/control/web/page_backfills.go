package web

import (
	"cmp"
	"net/http"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/status/health"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// rowsPerPage is the length of a page whose rows have buttons.
const rowsPerPage = 100

// backfillsPage is the data of the page that lists and starts backfills.
type backfillsPage struct {
	pageLayout
	listPage
	Search    string
	Pipelines []string
	Found     int
	Rows      []backfillRow
}

type backfillRow struct {
	*api.Backfill
	Left    string
	Note    string // why it does not advance; "" if it does, or has ended well
	Tone    string
	Buttons []health.StatusPageButton
}

func (h *handlers) serveBackfillsPage(w http.ResponseWriter, r *http.Request) {
	status := h.statusFor(r)
	p := &backfillsPage{pageLayout: h.newPageLayout(r, "backfills", &status), Search: strings.TrimSpace(r.URL.Query().Get("q"))}
	p.Title = "Backfills · kafkasync"
	for i := range status.Pipelines {
		if one := &status.Pipelines[i]; !one.Removed {
			p.Pipelines = append(p.Pipelines, one.Name)
		}
	}

	matches := searchFor(p.Search)
	var found []*api.Backfill
	for i := range status.Backfills {
		if b := &status.Backfills[i]; matches(b.Pipeline + " " + b.Table + " " + b.For + " " + b.Shown()) {
			found = append(found, b)
		}
	}
	slices.SortFunc(found, func(a, b *api.Backfill) int {
		return cmp.Or(cmp.Compare(rankOfBackfill(a), rankOfBackfill(b)), cmp.Compare(b.ID, a.ID))
	})

	p.Found = len(found)
	found, p.listPage = pageOf(found, rowsPerPage, "backfills", r.URL.Query())
	p.Rows = slicesx.Map(found, newBackfillRow)
	h.writeHTML(w, http.StatusOK, "backfills", p)
}

// rankOfBackfill puts first what may need an operator. A pause leaves a backfill in its place, so
// that another one's buttons do not move under the pointer.
func rankOfBackfill(b *api.Backfill) int {
	switch {
	case b.Error != "":
		return 0
	case !b.IsUnfinished():
		return 3
	case b.Why == "refresh":
		return 2
	}
	return 1
}

func newBackfillRow(b *api.Backfill) backfillRow {
	const maxNoteRunes = 500
	row := backfillRow{Backfill: b, Left: health.BackfillTimeLeft(b), Buttons: health.BackfillButtons(b)}
	row.Tone = map[string]string{"running": toneBusy, "done": toneGood, "failed": toneBad}[b.Shown()]

	switch {
	case b.Withheld:
		row.Note = "the delete guard withholds its deletes"
	case b.Error != "":
		row.Note = human.Abbreviate(b.Error, maxNoteRunes)
	case b.AwaitsPipeline:
		row.Note = "its pipeline is not running"
	}
	return row
}
