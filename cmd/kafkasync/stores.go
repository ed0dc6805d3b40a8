package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"

	"github.com/spf13/cobra"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/route"
	"github.com/kafkasync/kafkasync/internal/store"
	"github.com/kafkasync/kafkasync/internal/store/opensearch"
	"github.com/kafkasync/kafkasync/internal/web"
	"github.com/kafkasync/kafkasync/sink/kafka"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/postgres"
)

func newStores() *cobra.Command {
	var file, format string
	var level slog.Level
	cmd := &cobra.Command{
		Use:   "stores",
		Short: "Keep search indexes equal to their tables, until SIGTERM or SIGINT",
		Long: `Fills the search indexes under stores: in the file, and keeps them current. It asks a
running node to send all rows for a new index.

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
func runStores(ctx context.Context, cfg *config.Config, node *client, log *slog.Logger) error {
	switch {
	case cfg.StoresProblem != nil:
		return cfg.StoresProblem
	case len(cfg.Stores) == 0:
		return &kafkasync.Fault{What: "the file has no stores", Fix: "list them under stores: with name, table and opensearch"}
	case cfg.HTTP.Token == "":
		return errNoToken()
	}
	made, err := openStores(cfg, log)
	if err != nil {
		return err
	}
	defer made.close(ctx)
	var running sync.WaitGroup
	for i := range made.all {
		one, log := &made.all[i], log.With("store", made.all[i].Name)
		refused := cfg.Name + "-" + one.Name + "-refused"
		if err := makeTopic(ctx, cfg.Kafka, refused); err != nil {
			return fmt.Errorf("creating the topic %s: %w", refused, err)
		}
		running.Go(func() {
			_ = store.New(store.Config{ // it ends only with ctx
				Name: cfg.Name + "-" + one.Name, Table: one.Table, Index: one.index, Encoding: one.encoding, Logger: log, Documents: one.documents,
				Consumer: consumer.Config{
					Brokers: cfg.Kafka.Brokers, Kafka: cfg.Kafka.Properties, Topics: []string{one.topic}, DeadLetters: refused, Retries: 1, Logger: log,
				},
				Backfill: func(ctx context.Context, name string) error {
					_, err := node.order(ctx, "/api/backfills", web.StartBackfill{Pipeline: one.Pipeline, Table: one.Table, For: name})
					return err
				},
				Filled: func(ctx context.Context, name string) (bool, error) { return backfilled(ctx, node, name) },
			}).Run(ctx)
		})
	}
	running.Wait()
	return nil
}

// backfilled reports whether all rows that were ordered for a consumer have been sent. The nodes forget a backfill some time after its end.
func backfilled(ctx context.Context, node *client, consumer string) (bool, error) {
	status, err := askLed(ctx, node)
	if err != nil {
		return false, err
	}
	var newest web.Backfill
	for _, b := range status.Backfills {
		if b.For == consumer && b.ID > newest.ID {
			newest = b
		}
	}
	if newest.State == "canceled" || newest.State == "failed" {
		return false, &kafkasync.Fault{
			Class: kafkasync.Wait, What: fmt.Sprintf("the backfill %d of %s, which fills this index, is %s", newest.ID, newest.Table, newest.State),
			Fix: "kafkasync consumer rebuild " + consumer,
		}
	}
	return newest.ID == 0 || newest.State == "done", nil
}

// openStore is a store of the file with its parts.
type openStore struct {
	config.Store

	topic     string
	encoding  route.Encoding
	documents source.Documents
	index     *opensearch.Index
}

// openedStores are the stores of a file. Those of one pipeline share the connections to its database.
type openedStores struct {
	all     []openStore
	loaders map[string]source.Loader // by pipeline
}

func (o *openedStores) close(ctx context.Context) {
	for _, l := range o.loaders {
		l.Close(ctx)
	}
}

// openStores connects the parts of the stores; it asks no server.
func openStores(cfg *config.Config, log *slog.Logger) (*openedStores, error) {
	o := &openedStores{loaders: map[string]source.Loader{}}
	var errs []error
	for _, one := range cfg.Stores {
		if err := o.add(cfg, one, log); err != nil {
			errs = append(errs, fmt.Errorf("setting up store %s: %w", one.Name, err))
		}
	}
	return o, errors.Join(errs...)
}

func (o *openedStores) add(cfg *config.Config, one config.Store, log *slog.Logger) error {
	p := cfg.Pipelines[slices.IndexFunc(cfg.Pipelines, func(p config.Pipeline) bool { return p.Name == one.Pipeline })]
	if p.Postgres.URL == "" {
		return &kafkasync.Fault{
			Class: kafkasync.Stop, What: "stores follow tables of Postgres, and pipeline " + p.Name + " reads another database",
			Fix: "write a consumer for this index, for example with the Go library, and take the store out of the file",
		}
	}
	router, err := route.New(p.Name, p.Rules, p.Encoding)
	if err != nil {
		return err
	}
	topic, err := topicOf(router, one.Table)
	if err != nil {
		return err
	}
	if o.loaders[p.Name] == nil {
		db, err := postgres.New(p.Postgres, postgres.Options{Pipeline: p.Name, Application: cfg.Name + " stores", Selector: router, Logger: log})
		if err != nil {
			return err
		}
		o.loaders[p.Name] = db.NewLoader(func() source.Position { return "" })
	}
	index, err := opensearch.New(one.OpenSearch, fmt.Sprintf("%s\n%s\n%v\n", one.Table, one.Query, p.Encoding))
	if err != nil {
		return err
	}
	o.all = append(o.all, openStore{one, topic, p.Encoding, o.loaders[p.Name].Documents(source.Query{Table: one.Table, SQL: one.Query}), index})
	return nil
}

// checkStores examines the stores of the file: their settings, their queries and their search engines.
func checkStores(ctx context.Context, cfg *config.Config) []finding {
	var all []finding
	report := func(id string, one string, err error, fine string) {
		if err != nil {
			all = append(all, finding{Finding: kafkasync.FindingOf(id, fmt.Errorf("store %s: %w", one, err))})
			return
		}
		all = append(all, finding{Finding: kafkasync.Finding{ID: id, Severity: kafkasync.SeverityOK, What: "store " + one + ": " + fine}})
	}
	if cfg.StoresProblem != nil {
		return []finding{{Finding: kafkasync.Finding{ID: "S01", Severity: kafkasync.SeverityError, What: cfg.StoresProblem.Error(), Why: "no store is filled until this is fixed"}}}
	}
	if len(cfg.Stores) > 0 && cfg.HTTP.Token == "" {
		report("S01", cfg.Stores[0].Name, errNoToken(), "")
	}
	made, err := openStores(cfg, slog.New(slog.DiscardHandler))
	for _, err := range separate(err) {
		all = append(all, finding{Finding: kafkasync.FindingOf("S01", err)})
	}
	defer made.close(ctx)
	for i := range made.all {
		one := &made.all[i]
		err := one.documents.Load(ctx, nil, nil)
		report("S02", one.Name, err, "the database takes its query")
		report("S03", one.Name, one.index.Check(ctx), "the search engine answers")
	}
	return all
}

func errNoToken() error {
	return &kafkasync.Fault{Class: kafkasync.Stop, What: "stores need http.token, which the file does not set", Fix: "set http.token to a long random text, and start the nodes again"}
}

// topicOf returns the topic of a table.
func topicOf(router *route.Router, table string) (string, error) {
	topics, err := router.Topics([]string{table})
	for _, t := range topics {
		if slices.Contains(t.Tables, table) {
			return t.Name, nil
		}
	}
	return "", errors.Join(err, &kafkasync.Fault{What: "no rule publishes the table " + table, Fix: "add a rule for it to the pipeline: - match: " + table})
}

// makeTopic creates the topic for the documents that a store refuses.
func makeTopic(ctx context.Context, cfg kafka.Config, name string) (err error) {
	cfg.Topics.Create, cfg.Topics.Partitions, cfg.Topics.Delay = true, 1, 0 // also if topics are made by hand: nobody knows this name
	out, err := kafka.Open(ctx, cfg, kafka.Options{})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, out.Close()) }()
	return out.Prepare(ctx, []string{name})
}
