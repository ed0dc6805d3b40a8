package consumer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// Config configures a consumer. Brokers, Topics and Name must be set.
type Config struct {
	Brokers []string
	Topics  []string
	// Name is the consumer group. Processes with the same name share the partitions; each group
	// receives all messages.
	Name string
	// Instance names this process within the group, for static membership: a process that restarts
	// with the same Instance within session.timeout.ms (45 s) keeps its partitions. Without
	// Instance, a restart reassigns the partitions immediately.
	Instance string

	// Kafka holds additional librdkafka properties, such as those for TLS and SASL.
	Kafka map[string]string
	// Token returns a token for SASL/OAUTHBEARER, such as an IAM token of Amazon MSK, and the time
	// at which it expires. Each Kafka client of the consumer calls it when it starts, and again
	// after half of the token's lifetime, so calls may be concurrent. A failed call is retried.
	// Config.Kafka must set security.protocol to SASL_SSL and sasl.mechanism to OAUTHBEARER. Other
	// functions that take a Config, such as Lag and Redrive, also call Token.
	Token func(context.Context) (token string, expires time.Time, err error)

	// Start is where a consumer group without committed offsets begins; the default is the earliest
	// available message. It also applies after Kafka has expired the offsets of an idle group, so
	// the consumer logs a warning if it starts after messages that it may have needed. If a Sync
	// starts at Earliest in a topic that has lost its beginning, kafkasync resends all rows to it.
	// OnChange has no default, because a new group would repeat the effects of all messages.
	Start Start
	// OnGap is called when messages were deleted before this group read them. If it returns nil,
	// the consumer resumes at the earliest available message; an error ends Run. OnGap may refresh
	// the store before it returns, which blocks only that partition. Retention may delete more
	// messages meanwhile. If they were all published before the call, OnGap is not called again for
	// them. OnGap's context ends with Run's context, or when the partition moves to another
	// process, which then calls its own OnGap.
	//
	// Without OnGap, a Sync resumes at the earliest message, and kafkasync resends all rows to its
	// group. With any other handler, a gap caused by the topic's retention ends Run with an error
	// that describes the gap. If the topic was recreated or lost its latest messages, kafkasync
	// resends all rows, and every consumer resumes at the earliest message. OnChange has its own
	// callback instead.
	OnGap func(context.Context, Gap) error
	// LoadOffset makes the application's own database the source of offsets, for effects that must
	// not be repeated. It returns what the handler has stored for a partition (see Checkpoint). If
	// nothing is stored, it returns the zero value, and the partition starts as it would without
	// LoadOffset. It must read from the primary. It is called when a partition is assigned and
	// after a handler error, possibly concurrently.
	//
	// With LoadOffset, batches are not deduplicated and may be empty. A batch succeeds or fails as
	// a whole, so Failed has no effect and DeadLetters must not be set. Offsets are still committed
	// to Kafka, for Lag, Barrier and the status page.
	LoadOffset func(ctx context.Context, topic string, partition int32) (StoredOffset, error)

	// Concurrency is the most handler calls at once, and so bounds the connections that the handler
	// and Primary use. With 0, each partition may have one call.
	Concurrency int
	// Overtake handles small transactions ahead of a backlog, and again in order. It is for
	// handlers that reload rows or compare versions, such as Sync, and cannot be combined with
	// LoadOffset.
	//
	// An early call has one slot beyond Concurrency. It commits nothing, and is neither retried nor
	// dead-lettered. It may run beside its partition's batch, unless that batch has the same row or
	// a truncate. Its messages have no Extra headers.
	Overtake bool
	// Primary runs a query on the primary database, with any driver. The query returns one row with
	// one boolean. If Primary is set, a batch waits until its transactions are visible there, which
	// with a synchronous standby can be long after their messages have arrived. A transaction that
	// the server does not know counts as lost in a failover after 15 s, so all Topics must come
	// from this database. MariaDB, and MySQL without GTIDs, cannot tell, and are not asked.
	Primary func(ctx context.Context, query string) (bool, error)

	BatchSize int           // the maximum number of messages in a batch; default 1000
	Memory    int           // approximate byte limit for buffered messages; default 64 MiB
	RetryMin  time.Duration // initial backoff, doubled after each failure; default 100 ms
	RetryMax  time.Duration // the maximum backoff; default 30 s

	// Retries is how many times a message marked with Failed is retried; default 10. The message
	// then goes to the topic named by DeadLetters. If DeadLetters is empty, the message is retried
	// forever. A batch that fails as a whole is always retried forever.
	//
	// The consumer creates the topic if it is missing. A dead letter is open, and a problem in
	// kafkasync's status, until a message about its row succeeds, or it is discarded. A row that is
	// open already gets no further retries.
	Retries     int
	DeadLetters string

	// SkipForeign skips the records of other programs: those with none of the headers op, pipeline,
	// table, seq and ts. Otherwise these records go to DeadLetters, or block their partition.
	SkipForeign bool

	// Drain is how long a running handler may continue when its partition is revoked or Run is
	// stopping; default 30 s.
	Drain time.Duration

	Logger *slog.Logger // default slog.Default(); slog.New(slog.DiscardHandler) logs nothing

	pool     *group.Pool // nil if the consumer has its own admin clients
	delivery group.Delivery

	skipRoutine bool   // see WithoutRoutineRepairs
	storeGroups string // see ForStore
}

// WithPool returns a copy of c whose consumer shares the Kafka admin clients in pool instead of
// opening its own. It is for kafkasync's internal use, where one process runs many consumers.
func (c Config) WithPool(pool *group.Pool) Config {
	c.pool = pool
	return c
}

// WithoutRoutineRepairs returns a copy of c whose consumer skips the messages that have Routine set.
// It is for kafkasync's stores, which repair themselves by a pass.
func (c Config) WithoutRoutineRepairs() Config {
	c.skipRoutine = true
	return c
}

// ForStore returns a copy of c whose faults name the keys of the config file instead of the fields
// of Config. It is for kafkasync's stores, whose consumer groups all begin with groupPrefix.
func (c Config) ForStore(groupPrefix string) Config {
	c.storeGroups = groupPrefix
	return c
}

// Start is where a consumer group without committed offsets begins.
type Start struct {
	earliest bool // by choice, and not by default
	latest   bool
	at       time.Time
}

func (s Start) isEarliest() bool { return !s.latest && s.at.IsZero() }

// Earliest begins with the oldest available message.
func Earliest() Start { return Start{earliest: true} }

// Latest makes a new consumer group skip the messages that already exist when it first runs.
func Latest() Start { return Start{latest: true} }

// At begins with the first message that was published at t or later.
func At(t time.Time) Start { return Start{at: t} }

// Gap describes messages of a partition that were deleted before the consumer read them. For
// OnChange, it also describes changes of a table that had no messages.
type Gap struct {
	Topic     string
	Partition int32
	From, To  int64  // the lost offsets [From, To); equal if the count is unknown
	Cause     string // what happened

	// Only OnChange.Gap gets these fields.
	Table     string
	Truncated bool // all rows of Table were deleted; nothing else was missed
}

// messageOverheadBytes is a message's memory overhead in bytes, excluding its key, value and
// headers.
const messageOverheadBytes = 320

// The bounds for the maximum size of a batch, in bytes. Smaller batches are not worth a handler
// call, and larger ones are no faster.
const (
	minBatchBytes = 16 << 10
	maxBatchBytes = 1 << 20
)

const (
	minMemory     = 1 << 20
	defaultMemory = 64 << 20
)

func (c Config) withDefaults() Config {
	c.BatchSize = cmp.Or(c.BatchSize, 1000)
	c.Memory = cmp.Or(c.Memory, defaultMemory)
	c.RetryMin = cmp.Or(c.RetryMin, 100*time.Millisecond)
	c.RetryMax = cmp.Or(c.RetryMax, max(30*time.Second, c.RetryMin))
	c.Retries = cmp.Or(c.Retries, 10)
	c.Drain = cmp.Or(c.Drain, 30*time.Second)
	if c.Logger == nil {
		c.Logger = slog.Default()
	}
	return c
}

// prepare sets the defaults, and validates a config for real brokers. validate does not require
// Brokers, because consumertest needs none.
func (c *Config) prepare() error {
	*c = c.withDefaults()
	if len(c.Brokers) == 0 {
		return errors.Join(c.validate(), errors.New(`consumer: Brokers is empty: set it to broker addresses such as "kafka1:9092"`))
	}
	return c.validate()
}

// missingTopics returns those of c.Topics that have no partition in found.
func (c Config) missingTopics(found []group.Partition) []string {
	return slicesx.WithoutFunc(c.Topics, func(topic string) bool {
		return slices.ContainsFunc(found, func(p group.Partition) bool { return p.Topic == topic })
	})
}

// reservedProperties returns the librdkafka properties that this package's guarantees depend on,
// and that Config.Kafka must not set. The map's values name the Config field that controls each
// property, or are "" if no field does.
func reservedProperties() map[string]string {
	return map[string]string{
		"bootstrap.servers":             "Brokers",
		"metadata.broker.list":          "Brokers",
		"group.id":                      "Name",
		"group.instance.id":             "Instance",
		"auto.offset.reset":             "Start",
		"queued.min.messages":           "Memory",
		"queued.max.messages.kbytes":    "Memory",
		"fetch.message.max.bytes":       "Memory",
		"fetch.max.bytes":               "Memory",
		"enable.auto.commit":            "",
		"auto.commit.interval.ms":       "",
		"enable.auto.offset.store":      "",
		"enable.partition.eof":          "",
		"partition.assignment.strategy": "",
		"group.protocol":                "",
	}
}

// validate reports all problems at once.
func (c Config) validate() error {
	var errs []error
	addErr := func(format string, args ...any) {
		errs = append(errs, fmt.Errorf("consumer: "+format, args...))
	}

	if c.Name == "" {
		addErr("Name is empty: set it to the name of the consumer group")
	}
	if len(c.Topics) == 0 || slices.Contains(c.Topics, "") {
		addErr("Topics is %q, but must list at least one topic and contain no empty name", c.Topics)
	}
	for _, t := range c.Topics {
		if strings.HasPrefix(t, "^") {
			addErr("Topics contains the regular expression %q, but only literal topic names are supported", t)
		}
	}

	if c.BatchSize < 1 {
		addErr("BatchSize is %d, but must be at least 1", c.BatchSize)
	}
	if c.Memory < minMemory {
		addErr("Memory is %d bytes, but must be at least %d bytes", c.Memory, minMemory)
	}
	if c.RetryMin < 0 || c.RetryMax < c.RetryMin {
		addErr("RetryMin is %s and RetryMax is %s, but RetryMin must be positive and must not exceed RetryMax", c.RetryMin, c.RetryMax)
	}
	if c.Retries < 0 {
		addErr("Retries is %d, but must be at least 1", c.Retries)
	}

	if c.DeadLetters != "" && slices.Contains(c.Topics, c.DeadLetters) {
		addErr("DeadLetters is %s, which is also in Topics: choose a dead-letter topic that the consumer does not read", c.DeadLetters)
	}
	if c.DeadLetters != "" && !group.IsTopicName(c.DeadLetters) {
		addErr("DeadLetters is %q, but a topic's name has at most 249 letters, digits, dots, underscores and hyphens", c.DeadLetters)
	}
	if c.DeadLetters != "" && c.LoadOffset != nil {
		addErr("DeadLetters and LoadOffset cannot both be set, " +
			"because a dead letter cannot be written in the handler's database transaction")
	}
	if c.Overtake && c.LoadOffset != nil {
		addErr("Overtake and LoadOffset cannot both be set, because Overtake passes messages to the handler twice")
	}

	if c.Concurrency < 0 {
		addErr("Concurrency is %d, but must be positive, or 0 for one call for each partition", c.Concurrency)
	}
	if c.Drain < 0 {
		addErr("Drain is %s, but must be positive", c.Drain)
	}

	if err := rdkafka.CheckTokenProperties(c.Kafka); c.Token != nil && err != nil {
		addErr("Token is set, but Config.Kafka is not configured for token authentication: %w", err)
	}
	reserved := reservedProperties()
	for _, name := range slices.Sorted(maps.Keys(c.Kafka)) {
		switch field, found := reserved[name]; {
		case field != "":
			addErr("Config.Kafka must not set %s: set Config.%s instead", name, field)
		case found:
			addErr("Config.Kafka must not set %s, because the consumer's delivery guarantees depend on this property", name)
		}
	}

	return errors.Join(errs...)
}
