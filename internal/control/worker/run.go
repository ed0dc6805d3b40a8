package worker

import (
	"context"
	"encoding/json"
	"fmt"
	"net/url"
	"os"
	"reflect"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/api/client"
	"github.com/kafkasync/kafkasync/internal/lib/format"
	"github.com/kafkasync/kafkasync/internal/lib/step"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store"
	"github.com/kafkasync/kafkasync/internal/store/condition"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/write"
)

// storeRunner starts and stops the stores of a process to match the config file.
type storeRunner struct {
	*Process

	set     *Set // holds only the shared connections
	poller  *leaderPoller
	running map[string]*runningStore
	memory  store.Memory
}

// runningStore is a store that the runner has started. If the store could not be set up, only a
// task that reports the error is running.
type runningStore struct {
	settings settings
	store    *store.Store // nil after a setup error
	stop     func()
}

// settings holds everything that a store was built from.
type settings struct {
	entry config.Store
	files []string // the contents of the files that entry names
}

func readStoreSettings(entry config.Store) settings {
	s := settings{entry: entry}
	s.entry.QueryAt = config.Place{} // ignore the query's location, which other edits shift

	for _, path := range entry.ReferencedFilePaths() {
		content, _ := os.ReadFile(path) // building the store reports errors
		s.files = append(s.files, string(content))
	}
	for _, e := range entry.Embed {
		content, _ := os.ReadFile(e.CA) // likewise
		s.files = append(s.files, string(content))
	}
	return s
}

// applyConfig starts the stores that are new in entries, stops the removed ones, and restarts the
// changed ones. Unchanged stores keep running.
func (r *storeRunner) applyConfig(ctx context.Context, entries []config.Store) {
	var names []string
	wanted := map[string]settings{}
	for _, entry := range entries {
		names = append(names, entry.Name)
		wanted[entry.Name] = readStoreSettings(entry)
	}

	r.stopChangedOrRemovedStores(wanted)
	for _, entry := range entries {
		if one := r.running[entry.Name]; one != nil {
			one.store.RecordConfigReload(names)
			continue
		}
		r.running[entry.Name] = r.start(ctx, entry, names)
		r.running[entry.Name].settings = wanted[entry.Name]
	}
}

// stopChangedOrRemovedStores stops each store that is not running with the settings in wanted.
func (r *storeRunner) stopChangedOrRemovedStores(wanted map[string]settings) {
	var stopping sync.WaitGroup
	defer stopping.Wait()
	for name, one := range r.running {
		if one.store == nil || !reflect.DeepEqual(one.settings, wanted[name]) {
			delete(r.running, name)
			stopping.Go(one.stop)
		}
	}
}

func (r *storeRunner) start(ctx context.Context, entry config.Store, siblings []string) *runningStore {
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	started := &runningStore{stop: func() {
		cancel()
		running.Wait()
	}}

	one, err := r.set.buildStore(&r.cfg, entry, r.Parts, r.log)
	if err != nil {
		r.log.ErrorContext(ctx, "a store cannot be started", "store", entry.Name, "err", err)
		failed := &Store{Store: entry}
		node := *r.node
		running.Go(func() { failed.reportSetupError(ctx, &node, r.name, err) })
		return started
	}

	subscription := r.poller.subscribe(one)
	started.store = store.New(r.storeConfig(one, siblings, subscription))
	running.Go(func() {
		defer one.close()
		defer subscription.close()
		_ = started.store.Run(ctx) // returns only when ctx ends
	})
	return started
}

func (r *storeRunner) storeConfig(one *Store, siblings []string, subscription *subscription) store.Config {
	// Copy the client: it remembers which node answered, so goroutines must not share one.
	cfg := &r.cfg
	node, waiter := *r.node, *r.node
	await := func(ctx context.Context, request api.WaitForStore) error {
		node := waiter // the tasks of a store may call concurrently
		_, err := node.Execute(ctx, "/api/stores/"+url.PathEscape(one.Name)+"/wait", request)
		return err
	}

	return store.Config{
		Cluster:         cfg.Name,
		Name:            one.Name,
		Process:         r.name,
		Definition:      one.Definition,
		Siblings:        siblings,
		Memory:          &r.memory,
		Brokers:         cfg.Kafka.Brokers,
		Kafka:           cfg.Kafka.Properties,
		Token:           cfg.Kafka.Token,
		Client:          r.Parts.Kafka,
		Documents:       one.documentLoaderFor,
		Encoding:        one.DocumentEncoding(),
		Target:          one.Target,
		CheckQuery:      one.checkQuery,
		Logger:          r.log.With("store", one.Name),
		Trace:           one.Loader.AnalyzeDependencies,
		CatalogVersion:  one.analyzer.catalogVersion,
		Columns:         one.Loader.ResultColumns,
		PassShare:       one.PassShare,
		Budgets:         one.budgets,
		Listen:          subscription.awaitStoreStateChange,
		Conditions:      r.conditionsOf(one),
		Connections:     one.pipeline.StoreConnections,
		ReplicaLoads:    replicaLoadsOf(one.pipeline),
		DroppedLogLines: r.DroppedLogLines,
		Report: func(ctx context.Context, r *record.Report) (record.Answer, error) {
			return one.sendReportToLeader(ctx, &node, r)
		},
		CatchUp: func(ctx context.Context) error { return await(ctx, api.WaitForStore{SkipPass: true}) },
		AwaitMessages: func(ctx context.Context, since time.Time) error {
			return await(ctx, api.WaitForStore{SkipPass: true, OnlyMessages: true, WaitedSeconds: time.Since(since).Seconds()})
		},
	}
}

func replicaLoadsOf(p config.Pipeline) write.ReplicaLoads {
	switch {
	case p.AllReplicaLoads:
		return write.AllBatches
	case p.ReplicaLoads:
		return write.LargeBatches
	}
	return write.NoBatches
}

// conditionsOf returns the function that lists the conditions of a store's place in the config
// file.
func (r *storeRunner) conditionsOf(one *Store) func() condition.Set {
	return func() condition.Set {
		all := condition.Warnings(condition.Overlap, "", one.overlapWarnings()...)
		if r.Warnings != nil {
			all = all.With(condition.Warnings(condition.PendingConfig, "", r.Warnings()...)...)
		}
		return all
	}
}

// reportSetupError repeatedly tells the leader why the store could not be set up, so that the
// status shows the error. It returns when ctx ends. The other stores keep running.
func (s *Store) reportSetupError(ctx context.Context, node *client.Client, process string, why error) {
	failed := condition.Of("", why)
	const reload = "run 'kafkasync reload', or send SIGHUP to a separate 'kafkasync stores' process"
	failed[0].SetFix(step.Join("; then ", failed[0].FixSteps(), reload))

	report := record.Report{Process: process, Definition: record.Definition{Pipeline: s.Pipeline}, Conditions: failed}
	for wait.For(ctx, record.ReportEvery) {
		// The error is already logged, so a failed report can be ignored.
		_, _ = s.sendReportToLeader(ctx, node, &report)
	}
}

// MissingHTTPTokenFault returns the error of a config file that has stores and no http.token.
func MissingHTTPTokenFault() error {
	return &kafkasync.Fault{
		Class: kafkasync.Stop,
		What:  "stores need http.token, which the config file does not set",
		Fix:   "set http.token to a long random string, and restart the nodes",
	}
}

// sendReportToLeader sends a store's report to a node, which forwards it to the leader.
func (s *Store) sendReportToLeader(ctx context.Context, node *client.Client, r *record.Report) (answer record.Answer, err error) {
	text, err := json.Marshal(r)
	if err != nil {
		return answer, fmt.Errorf("encoding the store's status report: %w", err)
	}

	heartbeat := api.StoreHeartbeat{Format: format.Number, Report: text}
	result, err := node.Execute(ctx, "/api/stores/"+url.PathEscape(s.Name)+"/report", heartbeat)
	if err != nil {
		return answer, err
	}

	if err := json.Unmarshal(result.Answer, &answer); err != nil {
		return answer, fmt.Errorf("decoding the leader's response: %w", err)
	}

	if s.Source != nil {
		s.followPipeline(answer.Position, answer.Server)
		if known := answer.Record.GenerationCopying(s.Table); known != nil { // an unchanged record is not sent
			s.copying.Store(known)
		}
	}
	return answer, nil
}
