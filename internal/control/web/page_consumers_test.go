package web_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
)

// busyConsumers is a node with a rebuild, paused backfills, dead letters, withheld deletes of each
// kind, and over 200 tables.
func busyConsumers() *reporter {
	s := firstStartStatus()
	s.Gaps = nil
	p := &s.Pipelines[0]

	indexer := api.Consumer{
		Group: "the-search-indexer-of-the-shop", Running: true, Lag: 2992, LagSeconds: new(75.0), Rebuild: "running", IdleSeconds: 30,
		Topics:      []api.ConsumerTopic{{Topic: "products", Lag: 2900}, {Topic: "orders", Lag: 92}},
		DeadLetters: []api.DeadLetters{{Topic: "indexer-dead", Open: 2, Since: time.Now()}},
		Stalled:     &api.StalledMessage{Topic: "orders", Partition: 1, Offset: 77, Failing: true, Table: "public.orders", Key: "4711"},
	}
	for i := range 250 {
		topic := fmt.Sprintf("a_table_with_a_long_name_%03d", i)
		p.Tables = append(p.Tables, "public."+topic)
		p.Topics["public."+topic] = topic
		indexer.Topics = append(indexer.Topics, api.ConsumerTopic{Topic: topic})
	}
	s.Consumers = []api.Consumer{indexer, {Group: "cache", Running: true, Topics: []api.ConsumerTopic{{Topic: "orders"}}}}

	order := api.Backfill{Pipeline: "shop", Table: "public.products", Why: "order", State: "running", Rows: 40_000, Total: 200_000}
	s.Backfills = slices.Repeat([]api.Backfill{order}, 6)
	for i := range s.Backfills {
		s.Backfills[i].ID = uint64(i + 1)
		if i >= 2 {
			s.Backfills[i].Table, s.Backfills[i].State = p.Tables[i+1], "paused"
		}
	}
	s.Backfills[0].For, s.Backfills[0].RowsPerSecond = indexer.Group, 4000
	s.Backfills[1].Where, s.Backfills[1].RowsPerSecond = "owner = 'ann'", 500

	s.WithheldDeletes = []api.WithheldDeletes{
		{ID: "aa-900", Kind: api.DeletesOfSweep, Pipeline: "shop", Tables: []string{"public.orders"}, Deletes: 900, Of: 1000, Why: "its rows have vanished"},
		{ID: "bb", Kind: api.DeletesOfDrop, Pipeline: "shop", Tables: []string{"public.carts"}, Deletes: -1, Of: -1, Why: "most tables were gone"},
		{ID: "cc-70", Kind: api.DeletesOfStore, Pipeline: "shop", Store: "search", Deletes: 70, Of: 100, Why: "the query no longer returns them"},
	}

	letter := api.DeadLetter{Topic: "indexer-dead", Source: "products", Table: "public.products", Error: "the price of ann's cup is negative", At: time.Now()}
	return &reporter{
		status:  s,
		letters: []api.DeadLetter{letter.WithKey("42", false), letter.WithKey("\xff", false)},
		result:  api.Result{Done: true, Text: "Done."},
	}
}

func TestPages_DescribeBackfillsAndWithheldDeletes(t *testing.T) {
	for path, wants := range map[string][]string{
		"/": {
			"is rebuilding the-search-indexer-of-the-shop with the rows of public.products: 40,000 of about 200,000 rows (backfill 1) about 40 s left",
			"public.products where owner = 'ann': 40,000 rows (backfill 2) Pause",
			"has 3 more paused backfills",
			"is being rebuilt; is consuming; 2 open dead letters",
			"900 of 1,000 rows of public.orders", "all rows of the dropped public.carts", "70 of 100 documents of store search",
		},
		"/tables": {"backfill 3 is paused: 40,000 of about 200,000 rows", "it has shrunk"},
	} {
		got := textOf(pageAt(t, path, busyConsumers()).body)
		for _, want := range wants {
			if !strings.Contains(got, want) {
				t.Errorf("%s: got %s, want %q in it", path, between(t, got, "Overview", "JSON"), want)
			}
		}
	}
}

func TestPage_IsNotWellWhileBackfillsArePausedOrRebuild(t *testing.T) {
	r := busyConsumers()
	r.status.Consumers[0].DeadLetters = nil

	for _, want := range []string{"4 backfills are paused", "consumer the-search-indexer-of-the-shop is being rebuilt"} {
		if got := between(t, pageAt(t, "/", r).body, "<title>", "</title>"); !strings.Contains(got, want) {
			t.Errorf("got the headline %q, want %q in it", got, want)
		}
		r.status.Backfills = r.status.Backfills[:2]
	}
}

func TestPage_NamesEachShrunkenTableAndOneCommand(t *testing.T) {
	s := firstStartStatus()
	s.Backfills = nil
	for i, table := range []string{"public.orders", "public.products"} {
		why := lastError(fmt.Sprintf("%s has shrunk from 1,000 to %d rows", table, 50+i), "kafkasync deletes")
		s.Backfills = append(s.Backfills, api.Backfill{
			ID: uint64(i + 1), Pipeline: "shop", Table: table, State: "running", Withheld: true, LastError: why,
		})
	}

	got := textOf(between(t, pageAt(t, "/", &reporter{status: s}).body, `<section id="verdict"`, "</section>"))
	for _, want := range []string{"The deletes of 2 tables of pipeline shop are waiting for your approval", "to 50 rows", "to 51 rows", "kafkasync deletes"} {
		if strings.Count(got, want) != 1 {
			t.Errorf("got %q, want %q once in it", got, want)
		}
	}
}
