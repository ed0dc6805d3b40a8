package e2e_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/signal"
	"slices"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

// childConsumerVariable makes the test binary run as a consumer. Its value is a consumerSpec in
// JSON.
const childConsumerVariable = "E2E_FOLLOWER"

// consumerSpec configures a consumer process.
type consumerSpec struct {
	Name, Brokers, Topic string // of the consumer
	Primary              string // URL
	Store                string // index or cache
	Address              string // of the store
	IgnoresDelayed       bool   // ignores delay messages
	Options              bool   // uses Concurrency, Overtake, Primary, Tables and Isolate
	Instance             string // of a static member
	// Fresh is the maximum age of loaded rows when they are written. In a store without versions,
	// older rows could land after the delay message that would repair them.
	Fresh time.Duration
	// Until is a file that contains the deadline for writing the batch held during a freeze.
	Until string
}

// childConsumer is the consumer inside a child process.
type childConsumer struct {
	consumerSpec

	primary *pgClient
	store   rowStore
	freezes atomic.Bool    // freeze with the next batch
	keeps   atomic.Bool    // hold the next batch and never write it
	woken   chan os.Signal // SIGCONT
}

// rowStore is the copy of the table that a process maintains.
type rowStore interface {
	// write upserts and deletes rows. It returns how many of the writes it rejected.
	write(ctx context.Context, all []rowWrite) (refused int, err error)
	truncate(ctx context.Context, version int64) error
}

// rowWrite is a row as loaded from the primary.
type rowWrite struct {
	id      int64
	row     string // "" if the row was deleted
	version int64
	delayed bool // loaded because of a delay message
}

// errOld makes the consumer retry the batch, which loads its rows again.
var errOld = errors.New("what was loaded is too old to be written")

// runChildConsumer is the main function of a consumer process. SIGTERM stops it cleanly.
func runChildConsumer(text string) error {
	f := &childConsumer{woken: make(chan os.Signal, 1)}
	if err := json.Unmarshal([]byte(text), &f.consumerSpec); err != nil {
		return err
	}

	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	signal.Notify(f.woken, syscall.SIGCONT)
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGUSR1, syscall.SIGUSR2)
	go func() {
		for order := range signals {
			if order == syscall.SIGUSR1 {
				f.freezes.Store(true)
			} else {
				f.keeps.Store(true)
			}
		}
	}()

	f.primary = &pgClient{url: f.Primary}
	f.store = versionedIndex{&pgClient{url: f.Address}}
	if f.Store == "cache" {
		f.store = &redisCache{redis: &redisClient{address: f.Address}, name: f.Name, load: f.load}
	}

	cfg := f.config()
	handler := consumer.Handler(consumer.HandlerFunc(f.handle))
	if f.Options {
		cfg.Instance = f.Instance
		cfg.Concurrency = 2
		cfg.Overtake = true
		cfg.Primary = f.queryPrimary
		handler = consumer.Tables{"public.items": handler}
	}
	c, err := consumer.New(cfg)
	if err != nil {
		return err
	}

	go f.reportPartitions(ctx, c)
	tellParent("ready for signals")
	if err := c.Run(ctx, handler); ctx.Err() == nil || !errors.Is(err, context.Canceled) {
		return fmt.Errorf("the consumer ended: %w", err)
	}
	return nil
}

// reportPartitions prints the assigned partitions whenever they change.
func (cc *childConsumer) reportPartitions(ctx context.Context, c *consumer.Consumer) {
	tick := time.NewTicker(200 * time.Millisecond)
	defer tick.Stop()
	for before := ""; ctx.Err() == nil; <-tick.C {
		status := c.Status()
		var has []int32
		for _, p := range status.Partitions {
			has = append(has, p.Partition)
		}
		if now := fmt.Sprint(has, status.Err); now != before {
			before = now
			tellParent("has the partitions %s at %s", now, time.Now().Format("15:04:05.000"))
		}
	}
}

func (s *consumerSpec) config() consumer.Config {
	return consumer.Config{
		Brokers:  []string{s.Brokers},
		Topics:   []string{s.Topic},
		Name:     s.Name,
		RetryMin: 10 * time.Millisecond,
		RetryMax: 500 * time.Millisecond,
		Logger:   slog.New(slog.NewTextHandler(os.Stderr, nil)),
		Kafka:    map[string]string{"session.timeout.ms": "6000", "heartbeat.interval.ms": "200"},
	}
}

// handle runs a consumer.Sync that tracks when the rows were loaded.
func (cc *childConsumer) handle(ctx context.Context, batch []kafkasync.Message) error {
	if cc.IgnoresDelayed {
		batch = slices.DeleteFunc(batch, func(m kafkasync.Message) bool { return m.Delayed > 0 })
	}
	// Slow inserts make a bulk change a backlog for edits to overtake. Other messages must be
	// quick: the load sends thousands a second, and one process has to keep up while the other is
	// frozen.
	if cc.Options {
		inserts := slices.DeleteFunc(slices.Clone(batch), func(m kafkasync.Message) bool {
			return m.Op != kafkasync.Created || m.Delayed > 0
		})
		wait.For(ctx, time.Duration(len(inserts))*time.Millisecond)
	}

	var loaded time.Time
	return consumer.Sync[int64, string]{
		Table: "public.items",
		Load: func(ctx context.Context, ids []int64) (map[int64]string, error) {
			loaded = time.Now()
			return cc.load(ctx, ids)
		},
		Upsert: func(ctx context.Context, found []consumer.Item[int64, string]) error {
			var all []rowWrite
			for _, one := range found {
				all = append(all, rowWrite{one.ID, one.Row, one.Version, one.Message.Delayed > 0})
			}
			return cc.write(ctx, loaded, all)
		},
		Delete: func(ctx context.Context, missing []consumer.Ref[int64]) error {
			var all []rowWrite
			for _, one := range missing {
				all = append(all, rowWrite{id: one.ID, version: one.Version, delayed: one.Message.Delayed > 0})
			}
			return cc.write(ctx, loaded, all)
		},
		Truncate:  cc.store.truncate,
		KeepStale: true,
		Isolate:   cc.Options,
	}.Handle(ctx, batch)
}

func (cc *childConsumer) queryPrimary(ctx context.Context, query string) (yes bool, err error) {
	err = cc.primary.use(ctx, func(conn *pgx.Conn) error { return conn.QueryRow(ctx, query).Scan(&yes) })
	return yes, err
}

// load reads rows from the primary.
func (cc *childConsumer) load(ctx context.Context, ids []int64) (map[int64]string, error) {
	found := map[int64]string{}
	err := cc.primary.use(ctx, func(conn *pgx.Conn) error {
		rows, err := conn.Query(ctx, itemRows+" WHERE id = ANY($1)", ids)
		if err != nil {
			return err
		}
		var id int64
		var row string
		_, err = pgx.ForEachRow(rows, []any{&id, &row}, func() error {
			found[id] = row
			return nil
		})
		return err
	})
	return found, err
}

func (cc *childConsumer) write(ctx context.Context, loaded time.Time, all []rowWrite) error {
	until := loaded.Add(cc.Fresh)
	holdable := len(all) >= minHeldRows && !slices.ContainsFunc(all, func(e rowWrite) bool {
		return e.delayed || e.row == ""
	})

	if holdable && cc.keeps.CompareAndSwap(true, false) {
		tellParent("keeping %d", len(all))
		<-ctx.Done()
		return context.Cause(ctx)
	}

	held := holdable && cc.freezes.CompareAndSwap(true, false)
	if held {
		var err error
		if until, err = cc.freeze(all); err != nil {
			return err
		}
	}

	refused := 0
	err := errOld
	if time.Now().Before(until) {
		// A write that was sent reaches the store, even if the partition is revoked meanwhile.
		refused, err = cc.store.write(context.WithoutCancel(ctx), all)
	}

	switch {
	case held && err != nil:
		tellParent("late %v", err)
	case held:
		tellParent("written %d", refused)
	case refused > 0:
		tellParent("refused %d", refused)
	}
	return err
}

// minHeldRows is the smallest batch that a process holds for a freeze or a kill.
const minHeldRows = 8

// freeze stops the process, with rows loaded but not written, until SIGCONT. It returns the
// deadline for writing them.
func (cc *childConsumer) freeze(all []rowWrite) (until time.Time, err error) {
	select {
	case <-cc.woken: // discard an earlier SIGCONT
	default:
	}

	ids := make([]int64, len(all))
	for i := range all {
		ids[i] = all[i].id
	}
	text, err := json.Marshal(ids)
	if err != nil {
		return until, err
	}
	tellParent("holding %s", text)

	if err := syscall.Kill(os.Getpid(), syscall.SIGSTOP); err != nil {
		return until, err
	}
	<-cc.woken // SIGSTOP is asynchronous, so do not run on before it takes effect

	content, err := os.ReadFile(cc.Until)
	if err != nil {
		return until, err
	}
	return time.Parse(time.RFC3339Nano, string(content))
}

// tellParent prints a line for the parent test.
func tellParent(format string, args ...any) {
	// fails only if the parent has exited, which also ends this process
	_, _ = fmt.Fprintf(os.Stdout, format+"\n", args...)
}
