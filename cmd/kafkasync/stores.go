package main

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/spf13/cobra"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/api"
	"github.com/kafkasync/kafkasync/internal/api/client"
	"github.com/kafkasync/kafkasync/internal/database"
	"github.com/kafkasync/kafkasync/internal/route"
	"github.com/kafkasync/kafkasync/internal/store"
	"github.com/kafkasync/kafkasync/internal/store/query"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/targets"
	"github.com/kafkasync/kafkasync/internal/wait"
	"github.com/kafkasync/kafkasync/source"
)

func newStores() *cobra.Command {
	var file, format string
	var level slog.Level
	cmd := &cobra.Command{
		Use:   "stores",
		Short: "Keep the stores of the file equal to their queries, until SIGTERM or SIGINT",
		Long: `Fills the search indexes and other stores under stores: in the file, and keeps them
current. It reports to the nodes, so 'kafkasync status' shows how it gets on.

A node without others starts this process itself, see 'kafkasync run --help'. In a
cluster, run as many of them as you like: they share the work.`,
		Example: `  kafkasync stores
  kafkasync stores -c /etc/kafkasync.yaml --log-format json`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			log, err := newLogger(cmd.ErrOrStderr(), format, level)
			if err != nil {
				return err
			}
			cfg, err := config.Load(file)
			if err != nil {
				return err
			}
			node, err := nodeOf(cmd, file, "", "http.token")
			if err != nil {
				return err
			}
			return runStores(cmd.Context(), cfg, node, log)
		},
	}
	addConfigFlag(cmd, &file)
	cmd.Flags().StringVar(&format, "log-format", "text", "`FORMAT` of the log: text or json")
	cmd.Flags().TextVar(&level, "log-level", slog.LevelInfo, "the least `LEVEL` that is logged: debug, info, warn or error")
	return cmd
}

// runStores runs all stores of the file until ctx ends.
func runStores(ctx context.Context, cfg *config.Config, node *client.Client, log *slog.Logger) error {
	switch {
	case cfg.StoresProblem != nil:
		return cfg.StoresProblem
	case len(cfg.Stores) == 0:
		return &kafkasync.Fault{What: "the file has no stores", Fix: "kafkasync init --store opensearch=URL --table TABLE # prints what to add"}
	case cfg.HTTP.Token == "":
		return errNoToken()
	}
	opened, err := openStores(cfg, log)
	defer opened.close(ctx)
	if err != nil {
		log.ErrorContext(ctx, "not every store can be kept", "err", err)
	}
	host, _ := os.Hostname() // only a help for people
	process := fmt.Sprintf("%s/%d/%s", host, os.Getpid(), rand.Text()[:4])
	var running sync.WaitGroup
	for i := range opened.all {
		one, node := &opened.all[i], *node // a client remembers which node has answered, so goroutines do not share one
		keeper := store.New(store.Config{
			Cluster: cfg.Name, Name: one.Name, Process: process, Definition: one.definition, Brokers: cfg.Kafka.Brokers, Kafka: cfg.Kafka.Properties,
			Documents: one.loader.Documents, Encoding: one.encoding, Target: one.target, Examine: one.examine, Logger: log.With("store", one.Name),
			Report: func(ctx context.Context, r *record.Report) (record.Answer, error) { return one.report(ctx, &node, r) },
		})
		running.Go(func() { _ = keeper.Run(ctx) }) // it ends only with ctx
	}
	for i, err := range opened.broken {
		one, node := &openStore{Store: cfg.Stores[i]}, *node
		running.Go(func() { one.complain(ctx, &node, process, err) })
	}
	running.Wait()
	return nil
}

// complain reports until ctx ends why a store cannot be set up, so that the status says it. The other stores go on.
func (o *openStore) complain(ctx context.Context, node *client.Client, process string, why error) {
	trouble := api.TroubleOf(why).Fault
	trouble.Fix = strings.TrimPrefix(trouble.Fix+"; then start 'kafkasync stores' again, or the node that has started it", "; then ")
	for wait.For(ctx, record.ReportEvery) {
		// The log has the reason already, whether or not a node answers.
		_, _ = o.report(ctx, node, &record.Report{Process: process, Definition: record.Definition{Pipeline: o.Pipeline}, Trouble: trouble})
	}
}

func errNoToken() error {
	return &kafkasync.Fault{Class: kafkasync.Stop, What: "stores need http.token, which the file does not set", Fix: "set http.token to a long random text, and start the nodes again"}
}

// openStore is a store of the file with its parts.
type openStore struct {
	config.Store
	*storeSource

	definition record.Definition
	documents  source.Documents
	target     store.Target
}

// storeSource is the database of a pipeline, whose connections its stores share.
type storeSource struct {
	router     *route.Router
	encoding   route.Encoding
	loader     database.Loader
	checkpoint atomic.Pointer[source.Position] // as the leader has told it last
}

// openedStores are the stores of a file.
type openedStores struct {
	all     []openStore
	broken  map[int]error           // why the others cannot be set up, by their index in the file
	sources map[string]*storeSource // by pipeline
}

// openStores connects the parts of the stores; it asks no server. Beside an error it returns the other stores.
func openStores(cfg *config.Config, log *slog.Logger) (*openedStores, error) {
	o := &openedStores{broken: map[int]error{}, sources: map[string]*storeSource{}}
	var errs []error
	for i, one := range cfg.Stores {
		if err := o.add(cfg, one, log); err != nil {
			o.broken[i] = err
			errs = append(errs, fmt.Errorf("setting up store %s: %w", one.Name, err))
		}
	}
	return o, errors.Join(errs...)
}

func (o *openedStores) close(ctx context.Context) {
	for _, s := range o.sources {
		s.loader.Close(ctx)
	}
	for i := range o.all {
		if c, ok := o.all[i].target.Writer.(io.Closer); ok {
			_ = c.Close() // the process ends
		}
	}
}

func (o *openedStores) add(cfg *config.Config, entry config.Store, log *slog.Logger) error {
	p := cfg.Pipelines[slices.IndexFunc(cfg.Pipelines, func(p config.Pipeline) bool { return p.Name == entry.Pipeline })]
	if o.sources[p.Name] == nil {
		s := &storeSource{encoding: p.Encoding}
		s.checkpoint.Store(new(source.Position))
		var err error
		if s.router, err = route.New(p.Name, p.Rules, p.Encoding); err != nil {
			return err
		}
		if s.loader, err = database.NewLoader(cfg, p, s.router, func() source.Position { return *s.checkpoint.Load() }, log); err != nil {
			return err
		}
		o.sources[p.Name] = s
	}
	one := openStore{Store: entry, storeSource: o.sources[p.Name]}
	one.documents = one.loader.Documents(source.Query{Table: one.Table, SQL: one.Query})
	if err := one.define(); err != nil {
		return err
	}
	o.all = append(o.all, one)
	return nil
}

// define opens the target, and makes the definition of the store. Address and login are no part of it: they change no document.
func (o *openStore) define() (err error) {
	d := record.Definition{Pipeline: o.Pipeline, Table: o.Table, Query: strings.TrimSpace(o.Query)}
	if d.Topic, err = topicOf(o.router, o.Table); err != nil {
		return err
	}
	kind, _ := targets.Find(o.Target.Kind) // the parser accepts no other kind
	if kind.IDsOnly && o.router.Formatted(o.Table) {
		return &kafkasync.Fault{
			What: "the rule of " + o.Table + " has a format, and the consumers of " + kind.Name + " read plain JSON",
			Fix:  "publish the table in a second pipeline, to another topic and without format, and name that pipeline in the store",
		}
	}
	opened, err := kind.Open(o.Target, o.Name)
	if err != nil {
		return err
	}
	o.target, d.Place, d.Booleans = opened.Target, opened.Place, opened.Booleans
	d.InPlace, d.Queue = o.target.Switch == nil, o.target.Queue != nil
	rule, _ := o.router.Rule(o.Table)
	// Each part is named: a new field in one of these structs must not have all stores filled anew after an upgrade.
	hash := sha256.Sum256(fmt.Appendf(nil, "%q %q %t %t", []string{d.Pipeline, d.Table, d.Topic, d.Query, d.Place, opened.Settings}, rule.Key,
		o.encoding.BigintAsString, o.encoding.BinaryAsBase64))
	d.Hash = hex.EncodeToString(hash[:8])
	o.definition = d
	return nil
}

// topicOf returns the topic of a table.
func topicOf(router *route.Router, table string) (string, error) {
	topics, err := router.Topics([]string{table})
	for _, t := range topics {
		if slices.Contains(t.Tables, table) && !router.Unpublished(table) {
			return t.Name, nil
		}
	}
	return "", errors.Join(err, &kafkasync.Fault{What: "no rule publishes the table " + table, Fix: "add a rule for it to the pipeline: - match: " + table})
}

// examine returns what is wrong with the query of a store, or with the way of changes to its documents.
func (o *openStore) examine(ctx context.Context) ([]kafkasync.Finding, error) {
	if o.definition.Queue { // it loads nothing
		return nil, nil
	}
	if err := o.documents.Load(ctx, nil, nil); err != nil {
		return nil, err
	}
	found, err := query.Examine(ctx, o.loader, o.router, source.Query{Table: o.Table, SQL: o.Query})
	if err != nil {
		return nil, fmt.Errorf("%w: %w", store.ErrUnexamined, err)
	}
	return found, nil
}

// report sends the report of a store to a node, which passes it on to the leader.
func (o *openStore) report(ctx context.Context, node *client.Client, r *record.Report) (answer record.Answer, err error) {
	text, err := json.Marshal(r)
	if err != nil {
		return answer, fmt.Errorf("encoding the report: %w", err)
	}
	result, err := node.Order(ctx, storePath(o.Name, "report"), api.ReportStore{Report: text})
	if err != nil {
		return answer, err
	}
	if err := json.Unmarshal(result.Answer, &answer); err != nil {
		return answer, fmt.Errorf("reading the answer: %w", err)
	}
	if answer.Position != "" && o.storeSource != nil {
		o.checkpoint.Store(&answer.Position)
	}
	return answer, nil
}
