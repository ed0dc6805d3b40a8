package consumers

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/dev/sim"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
)

// reader is a consumer group with one process, and its destination.
type reader struct {
	readerSpec
	destination

	name    string
	world   *world
	poisons poisons

	// A deployment changes these, while the reader does not run.
	names  []string // of the tables that it accepts
	topics []string

	offsets    map[rdkafka.PartitionKey]int64 // of an uncommitted reader
	readTopics sync.Map                       // those in which a frozen reader has ever committed

	stop    func(crash bool) // nil while it does not run
	started time.Time
	loaded  bool // its old rows are on their way
	listed  bool // the status has shown it

	starts, redrives int
}

// start starts the reader's process.
func (r *reader) start() {
	r.started = time.Now()
	r.starts++

	kafka := r.world.Kafka
	kafka.Mu.Lock()
	kafka.Groups[r.name] = true
	kafka.Mu.Unlock()

	var crashed atomic.Bool
	broker := sim.Broker{Kafka: kafka, Group: kafka.Topics.Group(r.name), Alive: func() error {
		if crashed.Load() {
			return sim.ErrInjected
		}
		return nil
	}}

	run := r.runLibrary
	if r.kind != library {
		run = r.runFrozen
	}

	ctx, cancel := context.WithCancel(r.world.T.Context())
	var running sync.WaitGroup
	running.Go(func() {
		if err := run(ctx, broker); ctx.Err() == nil && !crashed.Load() {
			r.world.fail(live, "%s has ended with %v", r.name, err)
		}
	})

	r.stop = func(crash bool) {
		crashed.Store(crash)
		cancel()
		running.Wait()
		r.stop = nil
	}
}

func (r *reader) isRunning() bool { return r.stop != nil }

func (r *reader) load(table string, ids []int64) (rows, error) {
	var lag time.Duration
	if r.fromReplica {
		lag = replicaLag
	}

	found, err := r.world.catalog.load(table, ids, lag)
	for id := range found {
		// Any other Sync could not tell this error from an outage, so it fails in Upsert.
		if (r.isolates || r.kind != library) && r.poisons.has(table, id) {
			return nil, errPoison
		}
	}
	return found, err
}

func (r *reader) runLibrary(ctx context.Context, broker sim.Broker) error {
	handlers := consumer.Tables{}
	for _, name := range r.names {
		handlers[name] = r.syncOf(name)
	}

	log := slog.New(slog.NewTextHandler(&r.world.Log, nil)).With("on", r.name)
	cfg := consumer.Config{Name: r.name, Topics: r.topics, Logger: log}
	if r.deadLetters {
		cfg.DeadLetters, cfg.Retries = r.letterTopic(), 2
	}

	if r.notifier != nil {
		r.makeNotifier(&cfg, handlers)
	}

	c, err := consumer.NewOn(cfg, broker)
	if err != nil {
		return err
	}
	return c.Run(ctx, handlers)
}

func (r *reader) syncOf(name string) consumer.Handler {
	table := firstNameOf(name)

	return consumer.Sync[int64, string]{
		Table:   name,
		Isolate: r.isolates,
		Load: func(_ context.Context, ids []int64) (rows, error) {
			found, err := r.load(table, ids)
			if r.saysGone && errors.Is(err, errNoTable) {
				err = consumer.TableGone(err)
			}
			return found, err
		},
		Upsert: func(_ context.Context, found []consumer.Item[int64, string]) (failed error) {
			for _, row := range found {
				if r.poisons.has(table, row.ID) {
					failed = errors.Join(failed, consumer.Failed(row.Message, errPoison))
				} else {
					r.write(table, row.ID, stored{name: row.Row, version: row.Version})
				}
			}
			return failed
		},
		Delete: func(_ context.Context, missing []consumer.Ref[int64]) error {
			for _, row := range missing {
				r.write(table, row.ID, stored{version: row.Version})
			}
			return nil
		},
		Truncate: func(_ context.Context, version int64) error {
			r.truncate(table, version)
			return nil
		},
		Stale: func(_ context.Context, version int64) ([]int64, error) { return r.below(table, version), nil },
	}
}

// write stores a row or its deletion, and shows the judge what is removed.
func (r *reader) write(table string, id int64, row stored) {
	if r.put(table, id, row) {
		r.world.judgeRemoval(r, table, id)
	}
}

func (r *reader) truncate(table string, version int64) {
	isLogged := r.world.isLoggedTruncate(version)

	for _, id := range r.below(table, version) {
		if isLogged {
			r.put(table, id, stored{version: version})
		} else {
			r.write(table, id, stored{version: version})
		}
	}
}

// difference returns how the reader's copy of a table differs from the rows, or nil.
func (r *reader) difference(table string, want rows) error {
	if r.notifier != nil {
		return r.world.findMissedChange(table)
	}

	if err := difference(r.rowsOf(table), want); err != nil {
		return fmt.Errorf("%s, in %s: %w", r.name, table, err)
	}
	return nil
}

func difference(got, want rows) error {
	var errs []error
	for id, name := range want {
		if got[id] != name {
			errs = append(errs, fmt.Errorf("row %d: got %q, want %q", id, got[id], name))
		}
	}
	for id, name := range got {
		if want[id] == "" {
			errs = append(errs, fmt.Errorf("row %d: got %q, want none", id, name))
		}
	}
	return errors.Join(errs[:min(len(errs), 3)]...)
}
