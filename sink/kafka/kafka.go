// Package kafka publishes messages durably to Apache Kafka.
//
// Publish returns nil only when all in-sync replicas have acknowledged every
// message. Messages with the same key keep their order, and the bytes in flight
// are bounded, librdkafka's overhead included. While Kafka is unreachable, Publish
// waits and reports that through Options.Notify; it never drops a message. A
// broker never creates a topic with its own defaults, and a producer is never used
// again after a failure that leaves a record's fate in doubt.
//
// A Sink has two goroutines. The caller's goroutine, inside Publish, owns the Sink and hands
// records to librdkafka, several hundred per call. The watcher goroutine runs from Open to Close,
// and polls librdkafka for batches of delivery reports, errors and log lines. The two share only an
// inFlightWindow, which counts the unacknowledged bytes. A batch for many partitions takes another
// path: see wide.go.
package kafka

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
	"github.com/kafkasync/kafkasync/sink"
	"github.com/kafkasync/kafkasync/sink/kafka/wide"
)

// DefaultInFlight is the default of Options.InFlight, in bytes.
const DefaultInFlight = 16 << 20

var _ sink.Sink = (*Sink)(nil)

var errClosed = errors.New("the Kafka producer is closed")

// Options hold the logger, the callbacks and the memory limit of a Sink.
type Options struct {
	Logger *slog.Logger // nil: nothing is logged
	// Notify, if set, reports stalls. While messages are pending and Kafka acknowledges none, it is
	// called every second with the reason, a *kafkasync.Fault. If Kafka is merely silent, the first
	// call comes after three seconds. It is called with nil when acknowledgements resume, or on
	// Close. It runs on Publish's goroutine, and must not block.
	Notify func(error)
	// Appended, if set, receives the newest broker timestamp (LogAppendTime) of each batch of
	// acknowledged records. It is called from the goroutines that poll delivery reports, and must
	// not block. A record that was resent after a lost response keeps the time of its first
	// arrival, so a timestamp may be old. Wide batches are sampled every clockSampleEvery.
	Appended func(at time.Time)
	// InFlight limits the unacknowledged bytes, including librdkafka's overhead. 0 means
	// DefaultInFlight.
	InFlight int64
	// Health must be the same for a Sink and the Sinks that replace it. nil means a new one.
	Health *Health
	// WithTombstones, if set, returns the topics that get tombstones, and so are created compacted.
	WithTombstones func() []Topic
	// FindSmall, if set, returns those of some missing topics that need only SmallPartitions.
	FindSmall func(ctx context.Context, topics []string) ([]string, error)
}

// Sink publishes to Kafka. It is not safe for concurrent use.
type Sink struct {
	cfg              Config
	log              *slog.Logger
	notify           func(error)
	appended         func(time.Time) // may be nil
	health           *Health
	maxInFlightBytes int64

	producer    *rdkafka.Producer
	admin       *topicAdmin
	files       rdkafka.CredentialFiles // certificate files as of the clients' creation
	window      *inFlightWindow
	watcherDone chan struct{} // closed when the watcher has ended
	broken      error         // the first failure; nothing is published after it

	topicsMu sync.Mutex                // held to modify topics, and by other goroutines to read it
	topics   map[string]*rdkafka.Topic // known to exist
	stall    stall
	batch    batch
	wide     wideState

	largestAccepted map[string]int // bytes of key and value, by topic; see oversized.go
}

// Open starts a producer without waiting for Kafka. If librdkafka rejects the settings, Open
// returns a Fault whose class says whether to retry. Normally the class is Stop (do not retry). If
// the settings refer to certificate or key files, the class is Wait (retry later), because the
// files may be halfway through a renewal and not match each other yet.
func Open(_ context.Context, cfg Config, opts Options) (*Sink, error) {
	if err := cfg.Validate(); err != nil {
		return nil, &kafkasync.Fault{
			Class: kafkasync.Stop,
			What:  "the Kafka settings are invalid",
			Fix:   "correct the settings under kafka in the config file",
			Err:   err,
		}
	}

	if opts.Notify == nil {
		opts.Notify = func(error) {}
	}
	if opts.WithTombstones == nil {
		opts.WithTombstones = func() []Topic { return nil }
	}
	opts.Logger = cmp.Or(opts.Logger, slog.New(slog.DiscardHandler))
	opts.Health = cmp.Or(opts.Health, &Health{})
	opts.InFlight = cmp.Or(opts.InFlight, DefaultInFlight)

	cfg = cfg.withBatchLimit(opts.Health.batchLimit())
	files := rdkafka.HashCredentialFiles(cfg.Properties)
	producer, err := rdkafka.NewProducer(cfg.producerProperties(opts.InFlight))
	if err != nil {
		return nil, files.InvalidConfigError("librdkafka rejects the settings under kafka.config", err)
	}
	producer.UseTokens(cfg.Token)

	admin, err := cfg.openAdmin()
	if err != nil {
		producer.Close()
		return nil, err
	}

	partitions := &partitionChooser{configured: cfg.Topics.Partitions, findSmall: opts.FindSmall}
	s := &Sink{
		cfg:              cfg,
		log:              opts.Logger,
		notify:           opts.Notify,
		appended:         opts.Appended,
		maxInFlightBytes: opts.InFlight,
		producer:         producer,
		admin:            &topicAdmin{admin, cfg, opts.Logger, opts.WithTombstones, partitions},
		files:            files,
		window:           newInFlightWindow(),
		watcherDone:      make(chan struct{}),
		topics:           make(map[string]*rdkafka.Topic),
		largestAccepted:  make(map[string]int),
		health:           opts.Health,
		wide:             wideState{topics: map[string]*wideTopic{}, refreshed: time.Now()},
	}
	s.wide.cfg, s.wide.unsupported = wide.Translate(cfg.Brokers, cfg.Properties, cfg.Token)

	go func() {
		defer close(s.watcherDone)
		s.pollProducerEvents()
	}()
	return s, nil
}

// Close discards the messages that are not yet acknowledged and frees the
// connections. It must not run concurrently with Publish.
func (s *Sink) Close() error {
	if errors.Is(s.broken, errClosed) {
		return nil
	}
	s.broken = errClosed

	s.notifyIfAcksResumed() // the next sink would not clear this sink's stall
	rdkafka.CloseWithTimeout(s.admin.Close)

	s.window.closed.Store(true)
	s.producer.Interrupt() // ends the watcher's Poll, so that it sees closed
	<-s.watcherDone

	s.health.setCause(s, nil)
	s.wide.close() // first, because it uses the topic handles
	s.producer.Close()
	return nil
}

// stall is the state that checkForStalledAcks uses to detect that acknowledgements have stopped.
// Publish's goroutine owns it.
type stall struct {
	acked    int64     // window.acked when it last changed
	since    time.Time // when that change was seen
	notified time.Time // when Notify last got a reason; zero if not stalled
}
