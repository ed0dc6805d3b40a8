package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
)

// The names of the database and of the topic. The pipeline has the same name as the database.
const (
	databaseName = "bench"
	topic        = "products"
)

// bench holds the servers and the program that is measured.
type bench struct {
	o        options
	progress io.Writer
	dir      string
	kafka    *devstack.Kafka
	registry *devstack.Registry // nil with -format json
	admin    *kgo.Client        // asks Kafka how many records a topic has
	binary   string             // the path of kafkasync
	db       database
	program  *program
}

// setUp starts the servers, fills the table and builds the program.
func setUp(ctx context.Context, o options, progress io.Writer) (*bench, error) {
	b := &bench{o: o, progress: progress}
	if err := b.startServersAndBuild(ctx); err != nil {
		return nil, errors.Join(err, b.close(ctx))
	}
	return b, nil
}

func (b *bench) startServersAndBuild(ctx context.Context) (err error) {
	kind := databaseKinds()[b.o.source]
	wanted := []devstack.Component{devstack.ComponentKafka, kind.component}
	if b.o.peer == peerDebezium {
		wanted = append(wanted, devstack.ComponentDebezium)
	}
	if b.o.peer == peerPGSync {
		wanted = append(wanted, devstack.ComponentRedis)
	}
	if b.o.needsOpenSearch() {
		wanted = append(wanted, devstack.ComponentOpenSearch)
	}
	if err := devstack.Install(ctx, b.progress, wanted...); err != nil {
		return err
	}
	if b.dir, err = os.MkdirTemp("", "kafkasync-bench-"); err != nil {
		return fmt.Errorf("creating a folder: %w", err)
	}
	b.progressf("starting the servers")
	// Kafka's own script starts Java with the same options.
	java := []string{"-XX:+UseG1GC", "-XX:MaxGCPauseMillis=20", "-XX:InitiatingHeapOccupancyPercent=35", "-XX:+ExplicitGCInvokesConcurrent"}
	if b.kafka, err = devstack.StartKafka(ctx, devstack.KafkaConfig{Heap: "1g", Java: java}); err != nil {
		return err
	}
	if b.admin, err = kgo.NewClient(kgo.SeedBrokers(b.kafka.Brokers())); err != nil {
		return fmt.Errorf("opening a client of Kafka: %w", err)
	}
	if err := createTopic(ctx, b.admin, topic); err != nil {
		return err
	}
	if err := b.startRegistry(ctx); err != nil {
		return err
	}
	if b.binary, err = b.buildKafkasync(ctx); err != nil {
		return err
	}
	if b.db, err = kind.start(ctx, b.o.tls); err != nil {
		return err
	}
	if len(b.o.selectedBenchmarks()) == 0 {
		b.o.rows = 1 // the store benchmarks create their own tables
	}
	if b.o.shouldRunBenchmark(partGap) {
		b.o.rows = max(b.o.rows, b.o.latencyUpdateCount()+1)
	}
	b.progressf("filling a table with %d rows", b.o.rows)
	if err := b.db.createProductsTable(ctx, b.o.rows); err != nil {
		return err
	}
	b.program, err = b.writeNodeConfig(ctx, databaseName, topic, "")
	return err
}

// startRegistry starts a schema registry, if the message format needs one.
func (b *bench) startRegistry(ctx context.Context) (err error) {
	if b.o.format == "json" {
		return nil
	}
	if err := devstack.Install(ctx, b.progress, devstack.ComponentRegistry); err != nil {
		return err
	}
	b.registry, err = devstack.StartRegistry(ctx)
	return err
}

// close stops the servers and removes the temporary directory, even if ctx has ended.
func (b *bench) close(ctx context.Context) error {
	var errs []error
	if b.db != nil {
		errs = append(errs, b.db.close(ctx))
	}
	if b.admin != nil {
		b.admin.Close()
	}
	if b.kafka != nil {
		errs = append(errs, b.kafka.Close())
	}
	if b.registry != nil {
		errs = append(errs, b.registry.Close())
	}
	if b.dir != "" {
		errs = append(errs, os.RemoveAll(b.dir))
	}
	return errors.Join(errs...)
}

// progressf prints a timestamped progress message, and ignores write errors.
func (b *bench) progressf(format string, args ...any) {
	_, _ = fmt.Fprintf(b.progress, time.Now().Format("15:04:05 ")+format+"\n", args...)
}

// pollEvery calls check immediately and then at intervals of d. It stops when check reports done or
// fails, or when ctx ends.
func pollEvery(ctx context.Context, d time.Duration, check func() (done bool, err error)) error {
	tick := time.NewTicker(d)
	defer tick.Stop()
	for {
		if done, err := check(); done || err != nil {
			return err
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}
