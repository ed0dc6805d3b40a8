package web_test

import (
	"fmt"
	"net"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/store/condition"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

// healthyStores returns a node with n stores that are in sync, an hour of history and some events.
func healthyStores(n int) *reporter {
	subjects := []string{
		"products", "orders", "customers", "articles", "invoices",
		"reviews", "sellers", "shipments", "tickets", "users",
	}
	kinds := []string{"opensearch", "redis", "postgres", "http"}
	now := time.Now().UTC()

	shop := api.Pipeline{
		Name: "shop", State: "streaming", MessagesPerSecond: new(310.0), ChangesPerSecond: map[string]float64{},
	}
	r := &reporter{hours: map[string][]api.Minute{"shop": hourOfWrites(3)}}

	for i := range n {
		subject, kind := subjects[i%len(subjects)], kinds[i/len(subjects)]
		s := api.Store{
			Name:     subject + []string{"", "_cache", "_report", "_hook"}[i/len(subjects)],
			Pipeline: "shop", Table: "public." + subject,
			Kind: kind, Target: subject, Generation: "20261121-103000",
			State: api.StoreFollowing, Updates: record.UpdatesContinue, Processes: 1,
			Documents: int64(1200 + 97_531*i*i), WritesPerSecond: new(float64(i*37%90) + 0.5),
			StaleSeconds: 0.2, StaleBoundSeconds: 60,
			Query: "SELECT t.id, t.name, b.name AS brand\nFROM " + subject +
				" t\nJOIN brands b ON b.id = t.brand_id\nWHERE t.tenant <> 'confidential'",
			Cost: exampleStores()[0].Cost, SpotChecks: &api.SpotChecks{AgeSeconds: 4, Sampled: 64},
			Tables: []api.StoreTable{
				{Name: "public." + subject, Mode: api.TableTraced, Updates: 900, DelaySeconds: new(0.2)},
				{Name: "public.brands", Mode: api.TableTraced, Updates: 100, DelaySeconds: new(0.4)},
			},
			Reconciliation: &api.Reconciliation{AgeSeconds: 1400, DurationSeconds: 310, Checked: 1200},
		}
		r.status.Stores = append(r.status.Stores, s)
		r.hours[api.ChartKeyForStore(s.Name)] = hourOfWrites(i)

		if i < len(subjects) {
			shop.Tables = append(shop.Tables, s.Table)
			shop.ChangesPerSecond[s.Table] = *s.WritesPerSecond
		}
	}

	slices.SortFunc(r.status.Stores, func(a, b api.Store) int { return strings.Compare(a.Name, b.Name) })
	shop.Tables = append(shop.Tables, "public.brands")
	r.status.Pipelines = []api.Pipeline{shop}
	r.status.Cluster = firstStartStatus().Cluster
	r.status.ConsumersKnown = true

	r.events = []api.Event{
		{Time: now.Add(-30 * time.Hour), Kind: api.EventLeader, Text: "Node a became the leader"},
		{
			Time:  now.Add(-50 * time.Minute),
			Kind:  api.EventCommand,
			Store: "products",
			Text:  "An operator ran: kafkasync store rebuild products",
		},
		{
			Time:  now.Add(-41 * time.Minute),
			Kind:  api.EventLoad,
			Store: "products",
			Text:  "Store products has finished its reindex",
		},
	}
	return r
}

func hourOfWrites(seed int) (minutes []api.Minute) {
	for ago := api.ChartMinutes - 1; ago >= 0; ago-- {
		at := time.Now().UTC().Truncate(time.Minute).Add(-time.Duration(ago) * time.Minute)
		m := api.Minute{Start: at, Messages: uint64(60 * (20 + (ago+seed)%17*(ago+3*seed)%23)), Seconds: 60, Lag: 0.3}

		if seed%7 == 0 && ago/5 == 9 { // a bulk change
			m.Messages, m.Lag = 4*m.Messages, 25
		}
		minutes = append(minutes, m)
	}
	return minutes
}

// troubledStores is healthyStores with every kind of trouble for which there are enough stores.
func troubledStores(n int) *reporter {
	r := healthyStores(n)
	began := time.Now().UTC().Add(-12 * time.Minute)

	const doing = "writing to Redis at cache.internal:6379"
	refused := &net.OpError{Op: "dial", Net: "tcp", Err: syscall.ECONNREFUSED}
	away := func(s *api.Store) {
		s.SetConditions(condition.Of("", &kafkasync.Fault{
			What:      doing,
			Operation: doing,
			Cause:     refused.Error(),
			Err:       refused,
			Fix:       "start Redis, or correct the store's url in the config file",
		}))
		s.State, s.Updates = api.StoreWaiting, record.UpdatesStopped
		s.StaleSeconds, s.StaleStage = 720, api.StageBacklog
		s.WritesPerSecond = new(0.0)
	}

	troubles := map[string]func(*api.Store){
		"orders_cache": away, "users_cache": away,
		"products": func(s *api.Store) {
			s.Damage = &api.Damage{
				Since: began, Missing: 13, Sampled: 64, State: api.DamageRepairing, Examples: []string{"7", "81"},
			}
			s.Rejected = []record.Rejection{
				{ID: "12", Why: "12.50 is out of range"},
				{ID: "14", Why: "the field tags is too long"},
			}
		},
		"reviews": func(s *api.Store) { s.StaleSeconds, s.StaleBoundSeconds, s.StaleStage = 46, 200, api.StagePass },
		"sellers": func(s *api.Store) { s.StaleSeconds, s.StaleStage = 95, api.StageLookup },
		"tickets": func(s *api.Store) {
			s.State = api.StoreLoading
			s.Loading = &api.StoreLoadProgress{Why: "its query has changed", Documents: 5000, Total: 20000}
		},
		"users": func(s *api.Store) {
			s.State, s.Updates = api.StoreWaiting, record.UpdatesAsBefore
			s.LastError = lastError("the query cannot be used: no column nickname", "correct the query")
		},
	}
	for i := range r.status.Stores {
		if s := &r.status.Stores[i]; troubles[s.Name] != nil {
			troubles[s.Name](s)
		}
	}

	for _, id := range []string{
		"orders_cache/error", "users/error", "sellers/lag", "products/damage", "products/rejected",
	} {
		r.status.Problems = append(r.status.Problems, api.Problem{ID: "store/" + id, Since: began})
	}
	r.events = append(r.events,
		api.Event{
			Time:   began,
			Kind:   api.EventProblem,
			Store:  "products",
			Text:   "Store products has rejected 2 documents",
			Detail: "12.50 is out of range",
		},
		api.Event{
			Time:  began.Add(time.Minute),
			Kind:  api.EventResolved,
			Store: "articles",
			Text:  "Store articles is no longer waiting",
		},
	)
	return r
}

// storeRows returns the text of each row in the overview's table of stores, without its chart.
func storeRows(t *testing.T, r *reporter) (rows []string) {
	t.Helper()
	table := between(t, between(t, pageAt(t, "/", r).body, `<table class="stores">`, "</table>"), "<tbody>", "</tbody>")

	for _, row := range strings.Split(table, "<tr>")[1:] {
		row, _, _ = strings.Cut(row, "<svg")
		rows = append(rows, textOf(row))
	}
	return rows
}

func TestOverview_ListsStoresWithTheWorstFirst(t *testing.T) {
	rows := storeRows(t, troubledStores(40))
	if len(rows) != 40 {
		t.Fatalf("got %d rows, want one for each of 40 stores", len(rows))
	}

	for i, want := range []string{
		"orders_cache redis waiting not updated 12.0 min exceeds 1.0 min, waits for the store's queries and writes ",
		"products opensearch damaged 0.2 s 1,200 0.5",
		"users_cache redis waiting not updated ",
		"sellers opensearch following 1 problem 1.6 min exceeds 1.0 min, waits for a lookup ",
		"users opensearch waiting still updated 0.2 s ",
		"tickets opensearch reindexing 0.2 s ",
		"articles opensearch following in sync 878,979 22",
	} {
		if !strings.HasPrefix(rows[i], want) {
			t.Errorf("row %d: got %q, want it to begin with %q", i, rows[i], want)
		}
	}

	const withinBound = "reviews opensearch following 46 s of up to 3.3 min, waits for a pass"
	if !slices.ContainsFunc(rows, func(row string) bool { return strings.HasPrefix(row, withinBound) }) {
		t.Errorf("got %q, want %q among them", rows, withinBound)
	}
}

func TestOverview_DoesNotCallAStoreOfUnknownStalenessInSync(t *testing.T) {
	r := healthyStores(1)
	r.status.Stores[0].StaleSeconds = -1

	if got, want := storeRows(t, r)[0], "products opensearch following not known 1,200 0.5"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestOverview_ChartsWritesAndShadesMinutesWithLag(t *testing.T) {
	r := healthyStores(1)
	minute := func(ago int, messages uint64, lag float64) api.Minute {
		return api.Minute{
			Start:    time.Now().Add(-time.Duration(ago) * time.Minute).Truncate(time.Minute),
			Messages: messages,
			Seconds:  60,
			Lag:      lag,
		}
	}
	r.hours[api.ChartKeyForStore("products")] = []api.Minute{minute(20, 6000, 45), minute(10, 3000, 2)}

	got := regexp.MustCompile(`M\d+ `).ReplaceAllString(between(t, pageAt(t, "/", r).body, "<svg", "</svg>"), "")
	const want = `the peak rate was 100 documents/s, and the peak lag 45 s</title>` +
		`<path class="behind" d="30v-30"/><path d="30v-3030v-15"/>`
	if !strings.HasSuffix(got, want) {
		t.Errorf("got %s, want it to end with %s", got, want)
	}
}

func TestOverview_SaysSinceWhenAProblemHasLasted(t *testing.T) {
	r := troubledStores(40)
	began := r.status.Problems[0].Since

	got := textOf(between(t, pageAt(t, "/", r).body, `<section id="verdict"`, "</section>"))
	for _, want := range []string{
		`Store orders_cache is waiting: writing to Redis at cache.internal:6379 failed (connection refused)`,
		fmt.Sprintf("%s UTC (12.", began.Format(time.TimeOnly)), "Also affects store users_cache",
		"At risk the documents of stores orders_cache and users_cache are not being updated",
	} {
		if !strings.Contains(got, want) {
			t.Errorf("got %q, want %q in it", got, want)
		}
	}
}
