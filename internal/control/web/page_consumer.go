package web

import (
	"cmp"
	"net/http"
	"slices"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/status/health"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// consumerPage is the data of one consumer's page.
type consumerPage struct {
	pageLayout
	listPage // of Tables
	Name     string
	Consumer *consumerView // nil if the status lacks it
	Known    bool          // the leader has read the consumer groups
	Problems []problemView
	Skip     []health.StatusPageButton

	Backfills []backfillRow // the unfinished ones for this consumer
	// MoreBackfills counts those that are not listed.
	MoreBackfills int
	Rebuild       []health.StatusPageButton

	LetterTopics []letterTopicView
	Letters      []letterView
	LettersError string

	Tables     []consumerTable
	CanExplain bool
}

type letterTopicView struct {
	api.DeadLetters
	Buttons []health.StatusPageButton
}

type letterView struct {
	api.DeadLetter
	When    string
	Buttons []health.StatusPageButton
}

type consumerTable struct {
	api.ReadTable
	Lag int64 // of its topic
}

func (h *handlers) serveConsumerPage(w http.ResponseWriter, r *http.Request) {
	status := h.statusFor(r)
	p := &consumerPage{pageLayout: h.newPageLayout(r, "consumer", &status), Name: r.URL.Query().Get("name"), Known: status.ConsumersKnown}
	p.Title = "Consumer " + p.Name + " · kafkasync"
	p.Live = true

	own := slicesx.Filter(p.Verdict.Problems, func(one health.Problem) bool {
		return one.Consumer == p.Name && p.Name != "" || status.Cluster.Leader == ""
	})
	own, _ = firstOf(own, maxProblems)
	p.Problems = p.viewProblems(own)

	// A group whose offsets have expired, or that an ACL hides, has only its problem.
	c := status.Consumer(p.Name)
	if c == nil && p.Known && len(own) == 0 {
		h.writeHTML(w, http.StatusNotFound, "consumer", p)
		return
	}

	p.CanExplain = p.TakesOrders && (c != nil || !p.Known) // an election must not discard the reader's input
	p.addBackfills(&status)
	p.Tables, p.listPage = pageOf(consumerTables(&status, p.Name), tablesPerPage, "consumer", r.URL.Query())

	if c != nil {
		p.Consumer = new(newConsumerView(*c))
		p.Rebuild = health.RebuildButtons(c)
		p.Skip = health.SkipButtons(c)
		h.addDeadLetters(r, p, c)
	}
	h.writeHTML(w, http.StatusOK, "consumer", p)
}

func (p *consumerPage) addBackfills(s *api.Status) {
	unfinished := health.UnfinishedBackfills(s, func(b *api.Backfill) bool { return b.For == p.Name && p.Name != "" })
	unfinished, p.MoreBackfills = firstOf(unfinished, maxListed)
	p.Backfills = slicesx.Map(unfinished, newBackfillRow)
}

func (h *handlers) addDeadLetters(r *http.Request, p *consumerPage, c *api.Consumer) {
	for _, topic := range c.DeadLetters {
		if topic.HasOpenRows() {
			p.LetterTopics = append(p.LetterTopics, letterTopicView{topic, health.AllLettersButtons(c.Group, topic.Topic)})
		}
	}
	if len(p.LetterTopics) == 0 || !p.Authorized {
		return
	}

	letters, err := h.report.DeadLetters(r.Context(), c.Group)
	if err != nil {
		p.LettersError = err.Error()
	}
	p.Letters = slicesx.Map(letters, func(d api.DeadLetter) letterView {
		return letterView{DeadLetter: d, When: p.formatTime(d.At), Buttons: health.LetterButtons(c.Group, &d)}
	})
}

// consumerTables returns the tables that a consumer reads, those with the largest lag first.
func consumerTables(s *api.Status, group string) []consumerTable {
	lags := map[string]int64{}
	for _, t := range cmp.Or(s.Consumer(group), &api.Consumer{}).Topics {
		lags[t.Topic] = t.Lag
	}

	tables := slicesx.Map(s.TablesReadBy(group), func(t api.ReadTable) consumerTable { return consumerTable{t, lags[t.Topic]} })
	slices.SortStableFunc(tables, func(a, b consumerTable) int { return cmp.Compare(b.Lag, a.Lag) })
	return tables
}
