// Package delayer resends every message that has the header `delay` to the same topic once the
// delay has passed. This second copy, the delay message, repairs the store of a consumer that has
// failed on the original or has loaded an outdated row.
//
// There is no separate delay topic and no timer storage: the acknowledged original message is the
// durable record of the pending delay message. The delayer reads the topics themselves, with one
// consumer group for each delay, and holds each message until it is due.
//
//	group -> partitions -> due messages -> deduplicate by row -> sink.Publish -> committed offset
//
// The delayer guarantees:
//   - Each message is resent at least once, unless its table was dropped. If several messages for
//     one row are due together, only the newest is resent.
//   - Without a backlog, a delay message is at most a second late, or 1% of its delay if many
//     partitions are busy.
//   - No delay message is sent before the delay has passed by the clock that stamped the record.
//   - The delay messages of a partition are sent in the order of its messages.
//   - An offset is committed only when Kafka has acknowledged the delay messages of all earlier
//     records.
//   - The memory for messages is bounded.
//
// Messages that were deleted before they were due are counted and logged, and records that cannot
// be decoded are logged and skipped. Any other error ends Run, and the caller restarts it.
package delayer

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/sink"
)

// inFlightGracePeriod is how long an ending run waits for Kafka to acknowledge the in-flight batch.
const inFlightGracePeriod = 5 * time.Second

// Config configures a delayer. All fields but Properties, Token and Dropped must be set.
type Config struct {
	Name  string        // prefix of the consumer group, NAME-delayer-MILLISECONDS
	Delay time.Duration // the delay that this delayer serves

	Brokers []string
	// Properties are extra librdkafka properties. The delayer overrides any property that its
	// guarantees depend on.
	Properties map[string]string
	Token      rdkafka.TokenFunc // for SASL/OAUTHBEARER

	// Pairs returns all (topic, delay) pairs in use, and a channel that is closed when they change.
	// The delayer ignores the pairs whose delay differs from Delay.
	Pairs    func() ([]kafkasync.Pair, <-chan struct{})
	OpenSink func(context.Context) (sink.Sink, error) // called by each run
	// Dropped returns the tables from which no consumer can load a row any more. Their messages are
	// not resent. It is called for each batch.
	Dropped func() map[Table]bool
	// Clock estimates the brokers' time. The whole node shares it, and the node's Kafka producers
	// feed it through Clock.ObserveBrokerTime.
	Clock  *Clock
	Logger *slog.Logger

	open func(partitions int) (GroupClient, error) // joinConsumerGroup, except in tests
}

// Table names a table of a pipeline.
type Table struct{ Pipeline, Name string }

// Delayer resends the messages that have one particular delay.
type Delayer struct {
	cfg    Config
	log    *slog.Logger
	status *Status
	// These fields are kept across consumer group sessions. Only one session uses them at a time.
	// outOfRange marks the partitions whose offset was out of range, until reading resumes.
	outOfRange map[rdkafka.PartitionKey]bool
	lastKnown  map[rdkafka.PartitionKey]rdkafka.Position // see group.Assignment
	outside    outside
	refusals   sink.Refusals
}

// New validates cfg and returns a delayer. Call Run to start it.
func New(cfg Config) (*Delayer, error) {
	switch {
	case cfg.Name == "" || cfg.Delay <= 0:
		return nil, errors.New("delayer: Config.Name and a positive Config.Delay are required")
	case cfg.Pairs == nil || cfg.OpenSink == nil || cfg.Clock == nil || cfg.Logger == nil:
		return nil, errors.New("delayer: the Config fields Pairs, OpenSink, Clock and Logger are required")
	case cfg.open == nil && len(cfg.Brokers) == 0:
		return nil, errors.New("delayer: Config.Brokers is required")
	}

	if cfg.open == nil {
		cfg.open = cfg.joinConsumerGroup
	}

	log := cfg.Logger.With("delay", cfg.Delay.String())
	return &Delayer{
		cfg:        cfg,
		log:        log,
		status:     newStatus(log),
		outOfRange: map[rdkafka.PartitionKey]bool{},
		lastKnown:  map[rdkafka.PartitionKey]rdkafka.Position{},
	}, nil
}

// NewOn is New with a broker other than Kafka, for the tests of this module.
func NewOn(cfg Config, join func(partitions int) (GroupClient, error)) (*Delayer, error) {
	cfg.open = join
	return New(cfg)
}

// ConsumerGroupName returns the name of the consumer group for a delay.
func ConsumerGroupName(name string, delay time.Duration) string {
	return fmt.Sprintf("%s-delayer-%d", name, delay.Milliseconds())
}

// Status returns the delayer's status. The same Status is used by every call of Run.
func (d *Delayer) Status() *Status { return d.status }

// Run joins the group and resends messages until ctx ends or an error occurs, and returns the
// cause. Before returning, it waits up to 5 s for the in-flight batch to be acknowledged and
// commits the offsets of completed messages. Only one Run may be active at a time.
func (d *Delayer) Run(ctx context.Context) error {
	for {
		if err := d.run(ctx); !errors.Is(err, group.ErrTooManyPartitions) && !errors.Is(err, errManyTopicsGone) {
			return err
		}
	}
}

func (d *Delayer) run(ctx context.Context) error {
	files := rdkafka.HashCredentialFiles(d.cfg.Properties)
	out, err := d.cfg.OpenSink(ctx)
	if err != nil {
		return fmt.Errorf("opening the Kafka producer for delay messages: %w", err)
	}
	defer func() {
		if err := out.Close(); err != nil {
			d.log.WarnContext(ctx, "the Kafka producer for delay messages could not be closed", "err", err)
		}
	}()

	pairs, _ := d.cfg.Pairs()
	partitions := max(1, countPartitions(topicsWithDelay(pairs, d.cfg.Delay)))
	joined, err := d.cfg.open(partitions)
	if err != nil {
		return err
	}
	defer joined.Close()

	m := &groupMember{
		cfg:        d.cfg,
		delay:      d.cfg.Delay.Milliseconds(),
		clock:      d.cfg.Clock,
		log:        d.log,
		status:     d.status,
		group:      joined,
		files:      files,
		decoder:    newDecoder(d.cfg.Delay),
		outOfRange: d.outOfRange,
		outside:    &d.outside,
		batch:      newBatch(),
	}
	m.Assignment = group.NewAssignment(joined, group.AssignmentConfig[*partition]{
		Begin:   m.chooseStartOffsets,
		Open:    m.openPartition,
		Done:    m.offsetsToCommit,
		Stop:    (*partition).stopResendingMessages,
		Drop:    m.dropPartition,
		Divide:  m.resizeMessageBuffers,
		Explain: d.cfg.explainKafkaError,
		Show:    d.status.SetError,
		Grace:   revokeGrace,
		Every:   commitEvery,
		Surveys: stallPolls,
	}, d.lastKnown, d.log)
	m.resizeMessageBuffers()

	return d.runWorkers(ctx, out, m)
}

// runWorkers runs three loops concurrently: m consumes the topics, a publisher resends the due
// messages, and an offsetPoller watches the group's offsets. It stops them when one fails or ctx
// ends, and waits for all three.
func (d *Delayer) runWorkers(ctx context.Context, out sink.Sink, m *groupMember) error {
	ctx, end := context.WithCancel(ctx)
	flight, endFlight := wait.WithGracePeriod(ctx, inFlightGracePeriod)
	defer endFlight()

	batches := make(chan *batch, 1)
	acked := make(chan *batch, 1)
	found := make(chan offsetPoll, 1)
	m.batches = batches
	m.acked = acked
	m.offsetPolls = found
	polls := &offsetPoller{
		cfg:     d.cfg,
		offsets: m.group,
		files:   m.files,
		status:  d.status,
		results: found,
		wake:    m.group.InterruptPoll,
	}

	var wg sync.WaitGroup
	var failed error // the publisher's error
	wg.Go(func() { failed = d.publishBatches(flight, out, batches, acked, m.group.InterruptPoll) })
	wg.Go(func() { polls.run(ctx) })
	wg.Go(func() { // in wg, because InterruptPoll must not be called after the group is closed
		<-ctx.Done()
		m.group.InterruptPoll()
	})

	err := m.run(ctx)
	end()
	m.leaveGroup(ctx)
	close(batches)
	endFlight()
	wg.Wait()

	if failed != nil && errors.Is(err, errPublishing) {
		return failed
	}
	return err
}

// topicsWithDelay returns the (topic, delay) pairs that have this delay, keyed by topic name.
func topicsWithDelay(pairs []kafkasync.Pair, delay time.Duration) map[string]*kafkasync.Pair {
	found := map[string]*kafkasync.Pair{}
	for i := range pairs {
		if pairs[i].Delay == delay {
			found[pairs[i].Topic] = &pairs[i]
		}
	}
	return found
}

// countPartitions returns the total number of partitions of the topics.
func countPartitions(topics map[string]*kafkasync.Pair) int {
	sum := 0
	for _, p := range topics {
		sum += len(p.Ends)
	}
	return sum
}
