package wide

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

// requestOverhead covers the bytes of a request that are not records: its header, the client ID, a
// topic's name and the header of a record batch.
const requestOverhead = 1024

// Config holds librdkafka's properties, translated for franz-go.
type Config struct {
	// Timeout is how long the client waits for a response before it reconnects.
	Timeout time.Duration
	// RefreshEvery is how often partition counts must be fetched, or 0 for never.
	RefreshEvery time.Duration

	options              []kgo.Opt
	maxBytes, maxRecords int // of one partition in one flush
}

// Translate returns the Config for properties that librdkafka has accepted. It reads the files that
// they name. It fails if a property has no exact equivalent; the error never holds a secret.
func Translate(brokers []string, given map[string]string, token rdkafka.TokenFunc) (*Config, error) {
	p := &properties{left: rdkafka.DefaultProperties("kafkasync")}
	maps.Copy(p.left, given)
	maps.DeleteFunc(p.left, func(name, _ string) bool { return isIrrelevant(name) })

	seeds := strings.Join(brokers, ",")
	if strings.Contains(seeds, "://") {
		return nil, errors.New("only librdkafka supports a protocol in a broker's address")
	}

	c := &Config{options: []kgo.Opt{
		kgo.SeedBrokers(strings.FieldsFunc(seeds, func(r rune) bool { return r == ',' || r == ' ' })...),
		kgo.ClientID(p.text("client.id")),
		kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.ManualFlushing(),
		kgo.ProducerLinger(0),
		kgo.MaxBufferedRecords(math.MaxInt32), // the caller limits the bytes in flight
		kgo.StopProducerOnDataLossDetected(),  // the default recovery reorders records
		kgo.UnknownTopicRetries(-1),           // a new topic takes time to reach every broker
		kgo.AlwaysRetryEOF(),                  // a load balancer accepts connections for a dead broker
		kgo.MetadataMinAge(250 * time.Millisecond),
		kgo.DisableClientMetrics(),
		// Later produce requests name topics by ID, which librdkafka does not ask of a broker.
		kgo.MaxVersions(kversion.V4_0_0()),
	}}

	c.translateSizes(p)
	c.translateTimeouts(p)
	c.translateSecurity(p, token)

	p.choice([]string{"false"}, "enable.metrics.push")
	p.choice([]string{"true"}, "api.version.request")
	p.choice([]string{"use_all_dns_ips"}, "client.dns.lookup")
	p.choice([]string{"any"}, "broker.address.family")

	if len(p.left) > 0 {
		p.fail(fmt.Errorf("only librdkafka supports %s", strings.Join(slices.Sorted(maps.Keys(p.left)), ", ")))
	}
	if err := cmp.Or(p.err, kgo.ValidateOpts(c.options...)); err != nil {
		return nil, err
	}
	return c, nil
}

// isIrrelevant reports whether a property makes no difference to this producer.
func isIrrelevant(name string) bool {
	switch name {
	case "linger.ms", "queue.buffering.max.ms", "sticky.partitioning.linger.ms", // the caller flushes and partitions
		"socket.keepalive.enable", "socket.nagle.disable", // Go always does both
		"log.connection.close", "statistics.interval.ms",
		// The properties of consumers.
		"session.timeout.ms", "heartbeat.interval.ms", "max.poll.interval.ms", "max.partition.fetch.bytes",
		"partition.assignment.strategy", "isolation.level", "check.crcs", "client.rack", "receive.message.max.bytes":
		return true
	}
	return strings.HasPrefix(name, "fetch.") || strings.HasPrefix(name, "queued.")
}

func (c *Config) translateSizes(p *properties) {
	request := p.number("message.max.bytes", 1_000_000)
	batch := min(p.number("batch.size", 1_000_000), request)
	if batch < 4*requestOverhead {
		p.fail(fmt.Errorf("only librdkafka supports batches of less than %d bytes", 4*requestOverhead))
	}
	c.maxBytes = batch - requestOverhead
	c.maxRecords = p.number("batch.num.messages", 10_000)

	codecs := map[string]kgo.CompressionCodec{
		"none":   kgo.NoCompression(),
		"gzip":   kgo.GzipCompression(),
		"snappy": kgo.SnappyCompression(),
		"lz4":    kgo.Lz4Compression(),
		"zstd":   kgo.ZstdCompression(),
	}
	codec := codecs[p.choice([]string{"none", "gzip", "snappy", "lz4", "zstd"}, "compression.type", "compression.codec")]

	c.options = append(c.options,
		kgo.BrokerMaxWriteBytes(int32(request)),
		kgo.ProducerBatchMaxBytes(int32(batch)),
		kgo.ProducerBatchCompression(codec))
}

func (c *Config) translateTimeouts(p *properties) {
	request := p.duration("request.timeout.ms", 10*time.Second)
	overhead := max(p.duration("socket.timeout.ms", 0)-request, 5*time.Second)
	c.Timeout = request + overhead
	c.RefreshEvery = max(0, p.duration("topic.metadata.refresh.interval.ms", 5*time.Minute))

	// franz-go has one backoff for both retrying and reconnecting.
	backoff := max(p.duration("reconnect.backoff.ms", 100*time.Millisecond), p.duration("retry.backoff.ms", 100*time.Millisecond))
	maxBackoff := max(p.duration("reconnect.backoff.max.ms", 0), p.duration("retry.backoff.max.ms", time.Second))

	const maxIdle = 15 * time.Minute // franz-go's maximum
	c.options = append(c.options,
		kgo.ProduceRequestTimeout(request),
		kgo.RequestTimeoutOverhead(overhead),
		kgo.DialTimeout(p.duration("socket.connection.setup.timeout.ms", 10*time.Second)),
		kgo.ConnIdleTimeout(min(cmp.Or(p.duration("connections.max.idle.ms", 0), maxIdle), maxIdle)),
		kgo.MetadataMaxAge(min(p.duration("metadata.max.age.ms", 5*time.Minute), time.Hour)),
		kgo.RetryBackoffFn(func(failures int) time.Duration { return wait.Backoff(max(failures, 1), backoff, maxBackoff) }))
}

// properties holds the properties that are not translated yet. Reading a property removes it, so
// what remains at the end is not supported.
type properties struct {
	left map[string]string
	err  error // the first one
}

func (p *properties) fail(err error) { p.err = cmp.Or(p.err, err) }

// text returns the value of a property that has the given names, or "".
func (p *properties) text(names ...string) (value string) {
	for _, name := range names {
		if v, ok := p.left[name]; ok {
			if value != "" && value != v {
				p.fail(fmt.Errorf("%s contradict each other", strings.Join(names, " and ")))
			}
			value = strings.TrimLeft(v, " \t\n\v\f\r") // as librdkafka does
			delete(p.left, name)
		}
	}
	return value
}

// choice returns a property's value in lower case. The first of the supported values is the
// default.
func (p *properties) choice(supported []string, names ...string) string {
	value := cmp.Or(strings.ToLower(p.text(names...)), supported[0])
	if !slices.Contains(supported, value) {
		p.fail(fmt.Errorf("only librdkafka supports %s: %s", names[0], value))
	}
	return value
}

func (p *properties) number(name string, otherwise int) int {
	n, err := strconv.ParseInt(cmp.Or(p.text(name), strconv.Itoa(otherwise)), 0, 32)
	if err != nil {
		p.fail(fmt.Errorf("reading %s: %w", name, err))
	}
	return int(n)
}

func (p *properties) duration(name string, otherwise time.Duration) time.Duration {
	return time.Duration(p.number(name, int(otherwise.Milliseconds()))) * time.Millisecond
}
