package worker

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/url"
	"os"
	"strings"
	"sync"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/api"
	"github.com/kafkasync/kafkasync/internal/api/client"
	"github.com/kafkasync/kafkasync/internal/store"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/wait"
)

// Run runs all stores of the file until ctx ends.
func Run(ctx context.Context, cfg *config.Config, node *client.Client, log *slog.Logger) error {
	switch {
	case cfg.StoresProblem != nil:
		return cfg.StoresProblem
	case len(cfg.Stores) == 0:
		return &kafkasync.Fault{What: "the file has no stores", Fix: "kafkasync init --store opensearch=URL --table TABLE # prints what to add"}
	case cfg.HTTP.Token == "":
		return ErrNoToken()
	}
	opened, err := Open(cfg, log)
	defer opened.Close(ctx)
	if err != nil {
		log.ErrorContext(ctx, "not every store can be kept", "err", err)
	}
	host, _ := os.Hostname() // only a help for people
	process := fmt.Sprintf("%s/%d/%s", host, os.Getpid(), rand.Text()[:4])
	var running sync.WaitGroup
	for i := range opened.All {
		one, node := &opened.All[i], *node // a client remembers which node has answered, so goroutines do not share one
		keeper := store.New(store.Config{
			Cluster: cfg.Name, Name: one.Name, Process: process, Definition: one.Definition, Brokers: cfg.Kafka.Brokers, Kafka: cfg.Kafka.Properties,
			Documents: one.Loader.Documents, Encoding: one.Encoding, Target: one.Target, Examine: one.examine, Logger: log.With("store", one.Name),
			Report: func(ctx context.Context, r *record.Report) (record.Answer, error) { return one.report(ctx, &node, r) },
		})
		running.Go(func() { _ = keeper.Run(ctx) }) // it ends only with ctx
	}
	for i, err := range opened.broken {
		one, node := &Store{Store: cfg.Stores[i]}, *node
		running.Go(func() { one.complain(ctx, &node, process, err) })
	}
	running.Wait()
	return nil
}

// complain reports until ctx ends why a store cannot be set up, so that the status says it. The other stores go on.
func (o *Store) complain(ctx context.Context, node *client.Client, process string, why error) {
	trouble := api.TroubleOf(why).Fault
	trouble.Fix = strings.TrimPrefix(trouble.Fix+"; then start 'kafkasync stores' again, or the node that has started it", "; then ")
	for wait.For(ctx, record.ReportEvery) {
		// The log has the reason already, whether or not a node answers.
		_, _ = o.report(ctx, node, &record.Report{Process: process, Definition: record.Definition{Pipeline: o.Pipeline}, Trouble: trouble})
	}
}

// ErrNoToken returns the error of a config file that has stores and no http.token.
func ErrNoToken() error {
	return &kafkasync.Fault{Class: kafkasync.Stop, What: "stores need http.token, which the file does not set", Fix: "set http.token to a long random text, and start the nodes again"}
}

// report sends the report of a store to a node, which passes it on to the leader.
func (o *Store) report(ctx context.Context, node *client.Client, r *record.Report) (answer record.Answer, err error) {
	text, err := json.Marshal(r)
	if err != nil {
		return answer, fmt.Errorf("encoding the report: %w", err)
	}
	result, err := node.Order(ctx, "/api/stores/"+url.PathEscape(o.Name)+"/report", api.ReportStore{Report: text})
	if err != nil {
		return answer, err
	}
	if err := json.Unmarshal(result.Answer, &answer); err != nil {
		return answer, fmt.Errorf("reading the answer: %w", err)
	}
	if answer.Position != "" && o.Source != nil {
		o.checkpoint.Store(&answer.Position)
	}
	return answer, nil
}
