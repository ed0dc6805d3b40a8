package consumer

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/kafka/deadletter"
	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/internal/kafka/group/broker"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

// Handler processes messages for an application.
//
// A Handler that only wraps another one, as for logging, should have the method Unwrap() Handler.
// The consumer then knows whether it runs a Sync, which kafkasync rebuilds if it lacks messages.
type Handler interface {
	// Handle receives messages of one partition, in order and deduplicated by row. It returns nil
	// when all of them are done; after an error the same messages are retried with backoff (see
	// Failed for errors of individual messages). ctx ends, with the cause ErrRevoked, when another
	// member already owns the partition or when Config.Drain has expired. Handle may keep the
	// messages. It is called concurrently for different partitions, and for early calls (see
	// Config.Overtake).
	Handle(ctx context.Context, batch []kafkasync.Message) error
}

// HandlerFunc adapts a function to the Handler interface.
type HandlerFunc func(ctx context.Context, batch []kafkasync.Message) error

// Handle calls f.
func (f HandlerFunc) Handle(ctx context.Context, batch []kafkasync.Message) error {
	return f(ctx, batch)
}

// ErrRevoked is the context.Cause of a handler's context that was canceled because the partition
// was revoked. The messages of the batch will be handled again by the partition's next owner.
var ErrRevoked = errors.New("the partition was revoked")

// ErrDrain is wrapped in Run's error if a handler did not return within Config.Drain.
var ErrDrain = errors.New("a handler did not return within Config.Drain")

// ErrRunning is the error of a Run that is called while another Run of the same Consumer is active.
var ErrRunning = errors.New("consumer: Run is already active; a second call is not needed, " +
	"because Run handles all partitions concurrently")

// Consumer reads topics as a member of a group.
type Consumer struct {
	cfg    Config
	broker broker.Broker
	log    *slog.Logger
	status *status
	gate   *gate
	active atomic.Bool // a Run has not returned yet

	pollInterval time.Duration
	// These fields belong to Run's goroutine, and are kept when it rejoins the consumer group.
	lastKnown map[rdkafka.PartitionKey]rdkafka.Position // see group.Assignment
	lastRead  map[rdkafka.PartitionKey]lastRead         // progress in released partitions
	// Topics that did not exist when Run first joined the group; nil before that.
	missing []string
}

// New validates cfg and returns a consumer. Call Run to start it.
func New(cfg Config) (*Consumer, error) {
	if err := cfg.prepare(); err != nil {
		return nil, err
	}
	return NewOn(cfg, &kafkaBroker{cfg})
}

// NewOn is New with a broker other than Kafka, for package consumertest and the tests of this
// module.
func NewOn(cfg Config, b broker.Broker) (*Consumer, error) {
	cfg = cfg.withDefaults()
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	return &Consumer{
		cfg:          cfg,
		broker:       b,
		log:          cfg.Logger.With("consumer", cfg.Name),
		status:       new(status),
		gate:         newGate(&cfg),
		pollInterval: pollInterval,
		lastKnown:    map[rdkafka.PartitionKey]rdkafka.Position{},
		lastRead:     map[rdkafka.PartitionKey]lastRead{},
	}, nil
}

// How long Run waits before it joins the group again after a transient error.
const (
	rejoinMin = time.Second
	rejoinMax = 30 * time.Second
)

// Run passes messages to h until ctx ends or a permanent error occurs, and returns that cause.
// After a transient error it rejoins the group. Before Run returns, running handlers have
// Config.Drain to finish, and their offsets are committed. If h has a method Validate() error, Run
// calls it first and returns its error. While one Run is active, another returns ErrRunning at
// once.
func (c *Consumer) Run(ctx context.Context, h Handler) (err error) {
	if h == nil && c.cfg.delivery.Handle == nil {
		return errors.New("consumer: the handler passed to Run is nil")
	}

	if c.active.Swap(true) {
		return ErrRunning
	}
	defer c.active.Store(false)

	c.status.update(func(s *status) { s.ended = nil })
	defer func() {
		if ctx.Err() == nil {
			c.status.update(func(s *status) { s.ended = err })
		}
	}()

	if d, ok := h.(dispatching); ok && c.cfg.LoadOffset != nil {
		return d.dispatcher().loadOffsetError()
	}
	if err := validateHandler(h); err != nil {
		return err
	}

	c.missing = nil
	r := newRun(c, h)
	if err := r.validateForOnChange(); err != nil {
		return err
	}

	var tails sync.WaitGroup
	defer tails.Wait()
	tailing, stop := context.WithCancel(ctx)
	defer stop()
	for topic, end := range r.ends {
		tails.Go(func() { c.followTopicEnd(tailing, topic, end) })
	}

	err = r.consumeAndRejoinOnError(context.WithValue(ctx, runKey{}, r))
	return errors.Join(err, r.stopTracking())
}

// run is the state of one call of Run. It is kept when the consumer rejoins the group, because a
// handler may still be running then. A reassigned partition must wait for its previous handler.
type run struct {
	*Consumer

	handler     Handler
	traits      handlerTraits
	openRows    *deadletter.Set                     // of Config.DeadLetters
	ends        map[string]*topicEnd                // by topic; empty without Config.Overtake
	workerExits chan *partition                     // partitions whose workers have exited
	returned    chan struct{}                       // closed when nothing receives from workerExits any more
	lingering   map[rdkafka.PartitionKey]*partition // revoked, but their handlers still run
	overdue     []rdkafka.PartitionKey              // lingering when the group was left, until a rejoin

	searching sync.Mutex // see searchForDrops

	// Sync is a value without state, so it finds these in its context.
	witnesses sync.Map // see rowLoader
	warned    sync.Map // see warnOnce and expiryWarning
}

type runKey struct{}

func newRun(c *Consumer, h Handler) *run {
	r := &run{
		Consumer:    c,
		handler:     h,
		traits:      traitsOf(h),
		openRows:    deadletter.NewSet(c.cfg.DeadLetters, c.cfg.Name),
		ends:        map[string]*topicEnd{},
		workerExits: make(chan *partition, 16),
		returned:    make(chan struct{}),
		lingering:   map[rdkafka.PartitionKey]*partition{},
	}

	if r.traits.isOnChange() {
		r.openRows = deadletter.NewSetOfChanges(c.cfg.DeadLetters, c.cfg.Name)
	}

	for _, topic := range c.cfg.Topics {
		if c.cfg.Overtake {
			r.ends[topic] = new(topicEnd)
		}
	}
	return r
}

// stopTracking stops tracking the handlers. It returns ErrDrain if a handler is still running, or
// had to be canceled just now: such a handler may or may not have returned by this time.
func (r *run) stopTracking() error {
	for len(r.workerExits) > 0 {
		delete(r.lingering, (<-r.workerExits).PartitionKey)
	}
	close(r.returned)

	var late []string
	for _, at := range slices.AppendSeq(r.overdue, maps.Keys(r.lingering)) {
		late = append(late, fmt.Sprintf("partition %d of topic %s", at.Number, at.Topic))
	}
	if len(late) == 0 {
		return nil
	}

	return fmt.Errorf("%w: %v", ErrDrain, slicesx.SortedSet(late))
}

// consumeAndRejoinOnError keeps rejoining the group until ctx ends or a permanent error occurs.
func (r *run) consumeAndRejoinOnError(ctx context.Context) error {
	for n := 1; ; n++ {
		began := time.Now()
		err := r.joinGroupAndConsume(ctx)
		outgrown := errors.Is(err, group.ErrTooManyPartitions)
		if !outgrown && (ctx.Err() != nil || !isTransient(err) && !r.isCertRenewalError(err)) {
			return err
		}

		r.overdue = nil
		if outgrown {
			n = 0
			continue
		}

		if time.Since(began) > rejoinMax {
			n = 1
		}
		r.status.setError(r.cfg.explainKafkaError(err))
		r.log.WarnContext(ctx, "rejoining the consumer group", "err", r.cfg.explainKafkaError(err))
		if !wait.For(ctx, wait.Jitter(wait.Backoff(n, rejoinMin, rejoinMax))) {
			return context.Cause(ctx)
		}
	}
}

// isCertRenewalError reports whether err is probably caused by a certificate renewal: librdkafka
// has rejected properties that it accepted earlier. That can only mean that the files named in the
// properties have changed. Halfway through a certificate renewal, for example, the certificate and
// its key do not match.
func (c *Consumer) isCertRenewalError(err error) bool {
	return c.missing != nil && errors.As(err, new(*configError))
}

// joinGroupAndConsume joins the group, reads until the membership ends, and leaves the group.
func (r *run) joinGroupAndConsume(ctx context.Context) error {
	files := rdkafka.HashCredentialFiles(r.cfg.Kafka)

	var letters *deadLetterTopic
	if r.cfg.DeadLetters != "" {
		var err error
		if letters, err = r.openDeadLetterTopic(ctx); err != nil {
			return r.cfg.explainKafkaError(err)
		}
		defer letters.startFollowing(ctx)()
	}

	joined, missing, err := r.broker.Join(ctx)
	if err != nil {
		return r.cfg.explainKafkaError(err)
	}
	if r.missing == nil {
		r.missing = append([]string{}, missing...)
	}

	m := newGroupMember(r, joined)
	m.files = files
	m.worker.letters = letters
	m.showMissingTopics(missing)

	defer m.leaveGroup(ctx)
	return m.consume(ctx)
}
