// Package rig holds what all benchmarks share: the common flags, the servers and the kafkasync
// binary.
package rig

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync/bench/database"
	"github.com/kafkasync/kafkasync/bench/machine"
	"github.com/kafkasync/kafkasync/bench/poll"
	"github.com/kafkasync/kafkasync/bench/program"
	"github.com/kafkasync/kafkasync/internal/dev/devstack"
)

// Topic is the topic of the table "products".
const Topic = "products"

// Rig is the servers of one run, and the program that is measured.
type Rig struct {
	Options

	Progress io.Writer
	Dir      string // for the folders of programs

	Kafka    *devstack.Kafka
	Admin    Admin
	Registry *devstack.Registry // nil with -format json
	DB       database.Server    // with the table "products"

	// OpenSearch is started late, because it would compete for CPU with the parts that do not need
	// it. Until then these are zero.
	EngineURL string
	EnginePID int

	closers       []func() error
	installations int
}

// Start installs the servers and further components, starts the servers except OpenSearch, builds
// kafkasync and fills the table. Call Close even if it fails.
func (r *Rig) Start(ctx context.Context, further ...devstack.Component) (err error) {
	kind := database.Kinds()[r.Source]
	if err := devstack.Install(ctx, r.Progress, append(further, devstack.ComponentKafka, kind.Component)...); err != nil {
		return err
	}

	if r.Dir, err = os.MkdirTemp("", "kafkasync-bench-"); err != nil {
		return fmt.Errorf("creating a folder: %w", err)
	}
	r.closers = append(r.closers, func() error { return os.RemoveAll(r.Dir) })

	r.Progressf("starting the servers")
	if err := r.startKafka(ctx); err != nil {
		return err
	}
	if err := r.findBinaries(ctx); err != nil {
		return err
	}

	if r.DB, err = kind.Start(ctx, r.TLS); err != nil {
		return err
	}
	r.closers = append(r.closers, func() error { return r.DB.Close(ctx) })

	r.Progressf("filling a table with %d rows", r.Rows)
	return r.DB.CreateProducts(ctx, r.Rows)
}

// startKafka starts the broker, and a schema registry if the format of the values needs one.
func (r *Rig) startKafka(ctx context.Context) (err error) {
	// Kafka's own script starts Java with the same options.
	java := []string{"-XX:+UseG1GC", "-XX:MaxGCPauseMillis=20", "-XX:InitiatingHeapOccupancyPercent=35", "-XX:+ExplicitGCInvokesConcurrent"}
	if r.Kafka, err = devstack.StartKafka(ctx, devstack.KafkaConfig{Heap: "1g", Java: java}); err != nil {
		return err
	}
	r.closers = append(r.closers, r.Kafka.Close)

	if r.Admin, err = NewAdmin(r.Kafka.Brokers()); err != nil {
		return err
	}
	if err := r.Admin.CreateTopics(ctx, Topic); err != nil || r.Format == "json" {
		return err
	}

	if err := devstack.Install(ctx, r.Progress, devstack.ComponentRegistry); err != nil {
		return err
	}
	if r.Registry, err = devstack.StartRegistry(ctx); err != nil {
		return err
	}
	r.closers = append(r.closers, r.Registry.Close)
	return nil
}

// findBinaries builds kafkasync, unless -binary names a program. The paths become absolute, because
// a program runs in a folder of its own.
func (r *Rig) findBinaries(ctx context.Context) (err error) {
	if r.Binary == "" {
		r.Progressf("building kafkasync")
		r.Binary = filepath.Join(r.Dir, "kafkasync")

		const source = "github.com/kafkasync/kafkasync/cmd/kafkasync"
		build := exec.CommandContext(ctx, "go", "build", "-trimpath", "-buildvcs=auto", "-o", r.Binary, source)
		if out, err := build.CombinedOutput(); err != nil {
			return fmt.Errorf("building kafkasync: %w: %s", err, out)
		}
	}

	for _, path := range []*string{&r.Binary, &r.Before} {
		if !strings.Contains(*path, "/") { // empty, or a name in PATH
			continue
		}
		if *path, err = filepath.Abs(*path); err != nil {
			return fmt.Errorf("locating kafkasync: %w", err)
		}
	}
	return nil
}

// StartEngine starts OpenSearch, unless it runs.
func (r *Rig) StartEngine(ctx context.Context) error {
	if r.EngineURL != "" {
		return nil
	}

	r.Progressf("starting OpenSearch")
	engine, err := devstack.StartOpenSearchWithJVMOptions(ctx, "-Xms1g -Xmx1g")
	if err != nil {
		return err
	}

	r.closers = append(r.closers, engine.Close)
	r.EngineURL = engine.URL()
	r.EnginePID = engine.PID()
	return nil
}

// Close stops the servers and removes the folder.
func (r *Rig) Close() (err error) {
	if r.Admin.Client != nil {
		r.Admin.Close()
	}

	for _, closer := range slices.Backward(r.closers) {
		err = errors.Join(err, closer())
	}
	return err
}

// NewKafkasync writes a config file with the API token. Its broker defaults to the rig's Kafka.
func (r *Rig) NewKafkasync(ctx context.Context, c program.Config) (*program.Kafkasync, error) {
	c.Token = program.Token

	// Each file is a new installation, which would wait for the name of an earlier one.
	pipeline := program.Keys{"name": c.Name}
	maps.Copy(pipeline, c.Pipeline)
	r.installations++
	c.Name = fmt.Sprint(c.Name, "-", r.installations)
	c.Pipeline = pipeline

	if c.Kafka == nil {
		c.Kafka = program.Keys{"brokers": []string{r.Kafka.Brokers()}}
	}
	return program.NewKafkasync(ctx, r.Binary, r.Dir, c)
}

// Progressf prints a message with the time, and ignores write errors.
func (r *Rig) Progressf(format string, args ...any) {
	_, _ = fmt.Fprintf(r.Progress, time.Now().Format("15:04:05 ")+format+"\n", args...)
}

// The machine is idle if it uses less than idleShare of one core for idleSpan.
const (
	idleSpan  = 500 * time.Millisecond
	idleShare = 0.1
)

// AwaitIdle waits until the machine is idle. Otherwise the work that a workload leaves behind would
// slow down the reader that is measured first: MySQL flushes pages and purges old rows, the JVM
// compiles Kafka's code, and the kernel writes back files. The wait is limited, because other
// programs may be running.
func (r *Rig) AwaitIdle(ctx context.Context) error {
	if r.Rest == 0 {
		return nil
	}

	began := time.Now()
	var lastBusy time.Duration
	var lastAt time.Time
	err := poll.Every(ctx, idleSpan, func() (bool, error) {
		busy, err := machine.BusyTime()
		now := time.Now()
		idle := !lastAt.IsZero() && (busy-lastBusy).Seconds() < idleShare*now.Sub(lastAt).Seconds()

		lastBusy = busy
		lastAt = now
		return idle || now.Sub(began) > r.Rest, err
	})

	if waited := time.Since(began); waited > r.Rest {
		r.Progressf("the machine does not come to rest: measuring beside what it does")
	} else if waited > 2*time.Second {
		r.Progressf("the machine came to rest after %.1f s", waited.Seconds())
	}
	return err
}
