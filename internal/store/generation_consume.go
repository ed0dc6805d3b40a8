package store

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
	"github.com/kafkasync/kafkasync/internal/kafka/tail"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/write"
	"github.com/kafkasync/kafkasync/source"
)

// standaloneAfter is how long a process must be a store's only process before it leaves the
// consumer group. The delay is needed because a new leader undercounts the processes until all of
// them have reported.
const standaloneAfter = 2 * record.ProcessTimeout

// consume reads the table's topic until ctx ends, or the consumer must change its mode.
func (gen *generation) consume(ctx context.Context, _ *record.Answer, known *record.Generation) error {
	// The group's initial offsets are not set yet in these stages.
	if known.Stage == record.Planned || known.Stage == record.Created {
		return nil
	}
	// A process that cannot run the query must not take partitions from the other processes. If the
	// database refuses the query, they cannot run it either, and deletes are still applied.
	why := gen.store.whyQueryMustNotRun(gen.def.Query)
	if why != nil && !write.IsRefusal(why) || gen.store.hasHandedOver() {
		return nil
	}

	lags, err := gen.kafka.Lag(ctx, gen.group)
	if lags == nil && err != nil {
		return err
	}
	if len(lags) > 0 && !slices.ContainsFunc(lags, func(l consumer.PartitionLag) bool { return l.Done >= 0 }) {
		if err := gen.requestReindex(ctx, "", "Kafka no longer has the store's committed offsets"); err != nil {
			return err
		}
	}

	handling, abandon := context.WithCancel(context.WithoutCancel(ctx))
	defer abandon()

	cfg := gen.group.WithDelivery(group.Delivery{
		Handle:      gen.until(handling),
		Deduplicate: gen.target.Queue != nil,
		NeverNew:    true,
	})
	cfg.OnGap = func(ctx context.Context, gap consumer.Gap) error {
		if gap.From == gap.To { // Kafka lost the messages; the pipeline resends all rows
			return nil
		}
		return gen.requestReindex(ctx, "", "Kafka deleted messages before the store had read them")
	}

	standalone := gen.leader.CachedState().Processes == 1
	c, err := gen.kafka.NewConsumer(cfg, standalone)
	if err != nil {
		return err
	}

	// From now on, errors come from the consumer's status.
	gen.store.setLastError(taskKey{"consume", gen.name}, nil)
	gen.log.InfoContext(ctx, "the store is following changes to its table", "table", gen.def.Table, "fill", gen.name, "standalone", standalone)

	gen.handler.ForgetProgress()
	gen.consumer.Store(c)
	defer gen.consumer.Store(nil)

	consuming, stop := context.WithCancel(ctx)
	defer stop()
	go func() {
		defer stop()
		gen.store.awaitConsumerModeChange(consuming, standalone)
		if gen.store.hasHandedOver() {
			stop()
			abandon() // the batches cannot finish, so do not wait for them
		}
	}()

	err = c.Run(consuming, nil)
	if consuming.Err() == nil {
		return err
	}
	return nil
}

// until returns a handler whose calls are canceled when handling ends.
func (gen *generation) until(handling context.Context) func(context.Context, *group.Cursor, []kafkasync.Message) error {
	return func(ctx context.Context, cursor *group.Cursor, batch []kafkasync.Message) error {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		defer context.AfterFunc(handling, cancel)()

		err := gen.handler.Apply(ctx, cursor, batch)
		return cmp.Or(gen.reindexOnDataLoss(ctx, err), err) // the batch is retried either way
	}
}

// tableKeys implements apply.Config.TableKeys.
func (gen *generation) tableKeys() source.Documents {
	return gen.store.cfg.Documents(source.Query{Table: gen.def.Table, Tenants: gen.def.Tenants}).KeysOnly()
}

// estimateDocuments implements apply.Config.Count.
func (gen *generation) estimateDocuments(ctx context.Context) (int64, error) {
	if gen.target.Reader == nil {
		return gen.leader.CachedState().Record.Rows, nil
	}
	return gen.target.Reader.Count(ctx, gen.name)
}

func (gen *generation) tailSmallTxnsWhileLagging(ctx context.Context, _ *record.Answer, _ *record.Generation) error {
	gen.handler.Tail(ctx, gen.kafka.Tail, gen.store.tailOptions(gen.def.Topic), gen.group.Name)
	return nil
}

func (s *Store) tailOptions(topic string) tail.Options {
	return tail.Options{Brokers: s.cfg.Brokers, Properties: s.cfg.Kafka, Token: s.cfg.Token, Topic: topic}
}

// awaitConsumerModeChange blocks until the consumer must restart in the other mode, the process
// hands over, or ctx ends.
//
// If only one process runs a store, that process uses a standalone consumer, which needs no Kafka
// client of its own and waits for no rebalance. If several processes run the store, they join the
// group to divide the partitions. During a switch, two processes may briefly handle the same
// messages, as after a session timeout. Document versions make that harmless.
func (s *Store) awaitConsumerModeChange(ctx context.Context, standalone bool) {
	lastShared := time.Now()
	_ = s.leader.Await(ctx, func(a *record.Answer) bool { // fails only when ctx ends
		alone := a.Processes == 1
		if !alone {
			lastShared = time.Now()
		}

		mustJoin := standalone && !alone
		mayLeave := !standalone && time.Since(lastShared) > standaloneAfter
		return mustJoin || mayLeave || s.hasHandedOver()
	})
}

// Client holds the functions through which a store accesses Kafka. Tests replace them.
type Client struct {
	// NewConsumer returns a consumer. A standalone consumer reads all partitions without joining
	// its group, and shares a Kafka client with others.
	NewConsumer func(cfg consumer.Config, standalone bool) (*consumer.Consumer, error)
	Lag         func(context.Context, consumer.Config) ([]consumer.PartitionLag, error)
	Barrier     func(context.Context, consumer.Config) error
	Tail        func(ctx context.Context, o tail.Options, each func(kafkasync.Message) error) error
	// Ends returns the partitions of a group's topics, with their first and last offsets. It
	// includes leaderless partitions, whose offsets are unknown.
	Ends func(context.Context, consumer.Config) ([]rdkafka.PartitionOffsets, error)
}

// KafkaClient returns the Client for real brokers. All stores that use the returned Client share
// Kafka clients, so they must have the same brokers and credentials.
func KafkaClient() Client {
	pool := group.NewPool()
	return Client{
		NewConsumer: func(cfg consumer.Config, standalone bool) (*consumer.Consumer, error) {
			if standalone {
				return consumer.New(cfg.WithPool(pool.Standalone()))
			}
			return consumer.New(cfg.WithPool(pool))
		},
		Lag: func(ctx context.Context, cfg consumer.Config) ([]consumer.PartitionLag, error) {
			return consumer.Lag(ctx, cfg.WithPool(pool))
		},
		Barrier: func(ctx context.Context, cfg consumer.Config) error { return consumer.Barrier(ctx, cfg.WithPool(pool)) },
		Tail:    tail.Run,
		Ends: func(ctx context.Context, cfg consumer.Config) ([]rdkafka.PartitionOffsets, error) {
			return pool.Admin(cfg.Brokers, cfg.Name, group.Settings{User: cfg.Kafka, Token: cfg.Token}).EndOffsets(ctx, cfg.Topics)
		},
	}
}
