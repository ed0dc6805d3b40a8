package web_test

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/status/diagnosis/diagnosistest"
	"github.com/kafkasync/kafkasync/internal/control/web"
)

const largeConsumers, largeTables, largeLetters = 1000, 40_000, 100_000

// largeCluster is a reporter whose status is complete, so that a request does not diagnose it.
type largeCluster struct{ reporter }

func (c *largeCluster) Status(context.Context) api.Status { return c.status }

func (c *largeCluster) Summary(context.Context) api.Status { return c.status.Summarized() }

// newLargeCluster returns a bad day. No two tables have one name, so the summary folds nothing.
// Each is being rebuilt for the first consumer, and a tenth has a notice and withheld deletes.
func newLargeCluster() *largeCluster {
	s := firstStartStatus()
	s.Gaps, s.Backfills = nil, nil
	p := &s.Pipelines[0]
	p.Tables, p.Topics = nil, map[string]string{}

	for i := range largeConsumers {
		s.Consumers = append(s.Consumers, api.Consumer{
			Group: fmt.Sprintf("indexer-%04d", i), Running: true, Lag: int64(i),
			DeadLetters: []api.DeadLetters{{Topic: "dead", Open: largeLetters / largeConsumers, Since: time.Now()}},
		})
	}

	for i := range largeTables {
		topic := fmt.Sprintf("a_table_with_a_long_name_%05d", i)
		table := "public." + topic
		p.Tables = append(p.Tables, table)
		p.Topics[table] = topic

		for _, c := range []int{0, 1 + i%(largeConsumers-1)} {
			s.Consumers[c].Topics = append(s.Consumers[c].Topics, api.ConsumerTopic{Topic: topic, Lag: int64(i % 7)})
		}
		s.Backfills = append(s.Backfills, api.Backfill{
			ID: uint64(i + 1), Pipeline: p.Name, Table: table, For: s.Consumers[0].Group, Why: "order", State: "running", Rows: 5, Total: 10,
		})

		if i%10 == 0 {
			s.Notices = append(s.Notices, api.Notice{Pipeline: p.Name, Table: table, Cause: "a partition was dropped", Fix: "kafkasync backfill start"})
			s.WithheldDeletes = append(s.WithheldDeletes, api.WithheldDeletes{
				Kind: api.DeletesOfSweep, Pipeline: p.Name, Tables: []string{table}, Deletes: 9, Of: 10, Why: "it has shrunk",
			}.WithID())
		}
	}

	c := &largeCluster{}
	c.status = *diagnosistest.Status(s)
	for range 40 { // as many and as long as the leader lists them
		c.letters = append(c.letters, api.DeadLetter{
			Topic: "dead", Source: "items", Table: "public.items", Key: strings.Repeat(`"`, 200), Error: strings.Repeat("<", 500),
		})
	}
	return c
}

// largePages are the pages that grow with consumers, tables or dead letters.
var largePages = []string{"/", "/tables", "/consumers", "/consumer?name=indexer-0000", "/backfills", "/deletes", "/events"}

// serveLargeCluster returns a function that fetches a page, and returns its size.
func serveLargeCluster(tb testing.TB) func(path string, loggedIn bool) int64 {
	tb.Helper()
	c := newLargeCluster()
	server, err := web.New(web.Config{Listen: "127.0.0.1:0", Token: "s3cret"}, c, c, prometheus.NewRegistry(), slog.New(slog.DiscardHandler))
	if err != nil {
		tb.Fatal(err)
	}
	ln, err := server.Listen(tb.Context())
	if err != nil {
		tb.Fatal(err)
	}

	done := make(chan error, 1)
	go func() { done <- server.Serve(tb.Context(), ln) }()
	tb.Cleanup(func() { _ = <-done })

	return func(path string, loggedIn bool) int64 {
		req, err := http.NewRequestWithContext(tb.Context(), http.MethodGet, "http://"+ln.Addr().String()+path, http.NoBody)
		if err != nil {
			tb.Fatal(err)
		}
		if loggedIn {
			req.SetBasicAuth("", "s3cret")
		}

		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			tb.Fatal(err)
		}
		defer resp.Body.Close()

		size, err := io.Copy(io.Discard, resp.Body)
		if err != nil || resp.StatusCode != http.StatusOK {
			tb.Fatalf("%s: got %d and %v, want 200", path, resp.StatusCode, err)
		}
		return size
	}
}

func TestPages_StaySmallInLargeCluster(t *testing.T) {
	fetch := serveLargeCluster(t)

	for _, path := range largePages {
		if got := fetch(path, true); got > 500_000 {
			t.Errorf("%s: got %d bytes, want at most 500 KB", path, got)
		}
	}
}

func BenchmarkPages_InLargeCluster(b *testing.B) {
	fetch := serveLargeCluster(b)

	for _, path := range largePages {
		for _, loggedIn := range []bool{true, false} {
			b.Run(fmt.Sprintf("%s,token=%t", path, loggedIn), func(b *testing.B) {
				var size int64
				for b.Loop() {
					size = fetch(path, loggedIn)
				}
				b.ReportMetric(float64(size)/1000, "KB")
			})
		}
	}
}
