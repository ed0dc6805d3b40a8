package main_test

import (
	"bytes"
	"context"
	"encoding/json"
	"net/http"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"

	main "github.com/kafkasync/kafkasync/cmd/kafkasync"
	"github.com/kafkasync/kafkasync/internal/control/api"
)

// writerFunc is an io.Writer that passes each write to a function.
type writerFunc func(text string)

func (f writerFunc) Write(text []byte) (int, error) {
	f(string(text))
	return len(text), nil
}

func TestRebuildCommand_WatchesUntilConsumerCatchesUp(t *testing.T) {
	t.Parallel()

	cluster, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.SeedTopics(1, "products"))
	if err != nil {
		t.Fatalf("starting a Kafka: %v", err)
	}
	t.Cleanup(cluster.Close)
	broker := cluster.ListenAddrs()[0]
	publish(t, broker, messages()[:4])

	sent := []api.Backfill{{ID: 1, Pipeline: "shop", Table: "public.products", Why: "order", State: "done", Rows: 4}}
	address := serveNode(t, func(w http.ResponseWriter, r *http.Request) {
		var answer any = api.Result{Done: true, Backfills: sent}
		if r.Method == http.MethodGet {
			answer = api.Status{
				Cluster:   api.Cluster{Leader: "a"},
				Pipelines: []api.Pipeline{{Name: "shop", Tables: []string{"public.products"}}},
				Backfills: sent,
			}
		}
		if err := json.NewEncoder(w).Encode(answer); err != nil {
			t.Errorf("answering: %v", err)
		}
	})
	path := writeTempFile(t, "kafkasync.yaml", "http: {listen: '"+address+"', token: s3cret}\n"+
		"kafka: {brokers: ['"+broker+"']}\n"+
		"pipelines:\n"+
		"  - {name: shop, source: {postgres: {url: 'postgres://cdc@127.0.0.1/shop'}}, "+
		"tables: [{match: public.products}]}\n")

	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	var out, errs bytes.Buffer
	args := []string{"consumer", "rebuild", "indexer", "--topic", "products", "--watch", "-c", path}
	exit := main.Run(ctx, args, writerFunc(func(text string) {
		out.WriteString(text)
		switch {
		case strings.Contains(text, "4 messages left"): // the consumer reads them, and newer changes come
			got := runCommand(ctx, "consumer", "reset", "indexer", "--brokers", broker,
				"--new", "--topic", "products", "--to", "latest", "--yes")
			if got.exit != 0 {
				t.Errorf("moving the consumer: got %+v", got)
				interrupt()
			}
			publish(t, broker, messages()[4:6])
		case strings.Contains(text, "messages left"):
			interrupt()
		}
	}), &errs)

	got := out.String()
	if exit != 0 || !strings.Contains(got, "indexer has 4 messages left to read.\n") ||
		!strings.HasSuffix(got, "indexer has read all resent rows.\n") {
		t.Errorf("got exit status %d and %s%s, want the consumer's lag, then its completion", exit, got, &errs)
	}
}
