package worker

import (
	"context"
	"encoding/json"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/api/client"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

// runStores runs all stores of cfg until ctx ends.
func (p *Process) runStores(ctx context.Context, cfg *config.Config) {
	node, log, process := p.node, p.log, p.name
	opened, err := open(cfg, p.Parts, log)
	if err != nil {
		log.ErrorContext(ctx, "some stores cannot be started", "err", err)
	}
	defer opened.Close(ctx)
	var running sync.WaitGroup
	var names []string
	for _, one := range cfg.Stores {
		names = append(names, one.Name)
	}
	for i := range opened.All {
		// Copy the client: it remembers which node answered, so goroutines must not share one.
		one, node := &opened.All[i], *node
		listener, waiter := node, node
		instance := store.New(store.Config{
			Cluster: cfg.Name, Name: one.Name, Process: process, Definition: one.Definition, Siblings: names,
			Brokers: cfg.Kafka.Brokers, Kafka: cfg.Kafka.Properties, Token: cfg.Kafka.Token, Client: p.Parts.Kafka,
			Documents: one.Loader.Documents, Encoding: one.Encoding, Target: one.Target, CheckQuery: one.checkQuery, Logger: log.With("store", one.Name),
			Trace: one.Loader.Trace, Columns: one.Loader.Columns, PassShare: one.PassShare, Budgets: one.budgets,
			Report: func(ctx context.Context, r *record.Report) (record.Answer, error) {
				if p.Warnings != nil {
					r.Warnings = slices.Concat(r.Warnings, p.Warnings())
				}
				return one.report(ctx, &node, r)
			},
			CatchUp: func(ctx context.Context) error {
				node := waiter // the fills of a store may call concurrently
				_, err := node.Execute(ctx, "/api/stores/"+url.PathEscape(one.Name)+"/wait", api.WaitStore{SkipPass: true})
				return err
			},
			Listen: func(ctx context.Context, news int64, timeout time.Duration) error {
				_, err := listener.Execute(ctx, "/api/stores/"+url.PathEscape(one.Name)+"/listen", api.ListenStore{News: news, Timeout: timeout})
				return err
			},
		})
		running.Go(func() { _ = instance.Run(ctx) }) // returns only when ctx ends
	}
	for i, err := range opened.setupErrors {
		one, node := &Store{Store: cfg.Stores[i]}, *node
		running.Go(func() { one.reportSetupError(ctx, &node, process, err) })
	}
	running.Wait()
}

// reportSetupError reports why a store cannot be set up until ctx ends, so that the status shows
// the error. The other stores keep running.
func (o *Store) reportSetupError(ctx context.Context, node *client.Client, process string, why error) {
	lastError := api.LastErrorOf(why).Fault
	lastError.Fix = strings.TrimPrefix(lastError.Fix+"; then run 'kafkasync reload', or send SIGHUP to a separate 'kafkasync stores' process", "; then ")
	for wait.For(ctx, record.ReportEvery) {
		// The error is already logged, so a failed report can be ignored.
		_, _ = o.report(ctx, node, &record.Report{Process: process, Definition: record.Definition{Pipeline: o.Pipeline}, LastError: lastError})
	}
}

// ErrNoToken returns the error of a config file that has stores and no http.token.
func ErrNoToken() error {
	return &kafkasync.Fault{Class: kafkasync.Stop, What: "stores need http.token, which the config " +
		"file does not set", Fix: "set http.token to a long random string, and restart the nodes"}
}

// report sends a store's report to a node, which forwards it to the leader.
func (o *Store) report(ctx context.Context, node *client.Client, r *record.Report) (answer record.Answer, err error) {
	text, err := json.Marshal(r)
	if err != nil {
		return answer, fmt.Errorf("encoding the store's status report: %w", err)
	}
	result, err := node.Execute(ctx, "/api/stores/"+url.PathEscape(o.Name)+"/report", api.ReportStore{Report: text})
	if err != nil {
		return answer, err
	}
	if err := json.Unmarshal(result.Answer, &answer); err != nil {
		return answer, fmt.Errorf("decoding the leader's response: %w", err)
	}
	if answer.Position != "" && o.Source != nil {
		o.checkpoint.Store(&answer.Position)
	}
	return answer, nil
}
