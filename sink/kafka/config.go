package kafka

import (
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
	"github.com/kafkasync/kafkasync/sink/kafka/wide"
)

// Config holds the settings in the `kafka` section of the config file.
type Config struct {
	Brokers    []string
	Properties map[string]string // librdkafka properties; see WhyPropertyIsForbidden
	Topics     Topics

	AWSRegion string // kafka.aws_iam_region; "" disables IAM authentication
	// Token supplies tokens for SASL/OAUTHBEARER, and is nil if the credentials are in Properties.
	// All copies of a Config share its credentials.
	Token rdkafka.TokenFunc
}

// UseIAM makes the clients authenticate to Amazon MSK with a region's IAM tokens. It returns an
// error if Properties specify another kind of authentication.
func (c *Config) UseIAM(region string, token rdkafka.TokenFunc) error {
	properties := rdkafka.IAMProperties()
	maps.Copy(properties, c.Properties)
	c.AWSRegion = region
	c.Token = token
	c.Properties = properties
	return rdkafka.CheckTokenProperties(properties)
}

// ShareOIDCTokens makes all clients of this Config use one OIDC token, if Properties select OIDC
// with a client secret. Each librdkafka client would fetch its own, and identity providers ration
// or bill them.
func (c *Config) ShareOIDCTokens() {
	if token := wide.OIDCTokens(c.Properties); token != nil {
		properties := maps.Clone(c.Properties)
		delete(properties, "sasl.oauthbearer.method")
		if rdkafka.CheckTokenProperties(properties) == nil {
			c.Token = token
			c.Properties = properties
		}
	}
}

// Topics says how topics are created.
type Topics struct {
	Create      bool              // create missing topics; if false, the pipeline waits for them
	Partitions  int               // for new topics; 0 means DefaultPartitions or SmallPartitions
	Replication int               // for new topics; -1: the broker's default; 0: three if possible
	Config      map[string]string // extra settings for new topics
	Delay       time.Duration     // the longest configured delay, added to new topics' retention

	keepsForever bool // see Records.Append
}

// WhyPropertyIsForbidden returns why a librdkafka property cannot be set, or "" if it can.
func WhyPropertyIsForbidden(property string) string {
	switch property {
	case "bootstrap.servers", "metadata.broker.list":
		return "use kafka.brokers instead"
	case "acks", "request.required.acks", "enable.idempotence", "enable.gapless.guarantee",
		"max.in.flight", "max.in.flight.requests.per.connection", "queuing.strategy":
		return "kafkasync needs acks=all and an idempotent producer, so that no message is lost or reordered"
	case "message.timeout.ms", "delivery.timeout.ms", "retries", "message.send.max.retries":
		return "kafkasync retries each message until Kafka accepts it, without a timeout"
	case "partitioner":
		return "kafkasync always uses murmur2_random, so that all clients map a key to the same partition"
	case "transactional.id":
		return "kafkasync does not use Kafka transactions"
	case "allow.auto.create.topics":
		return "kafkasync creates topics itself, with the settings under kafka.topics, and does not use automatic topic creation"
	case "queue.buffering.max.messages", "queue.buffering.max.kbytes":
		return "kafkasync manages the size of the producer queue"
	case "delivery.report.only.error", "dr_cb", "dr_msg_cb", "log.queue", "log_level":
		return "kafkasync must receive all of librdkafka's delivery reports and log messages"
	case "auto.offset.reset":
		return "kafkasync reports an out-of-range offset instead of skipping messages"
	}

	for _, prefix := range []string{"go.", "group.", "enable.auto."} {
		if strings.HasPrefix(property, prefix) {
			return "kafkasync manages all " + prefix + "* properties"
		}
	}
	return ""
}

// Validate returns everything that is wrong with the settings, joined.
func (c Config) Validate() error {
	var errs []error
	if len(c.Brokers) == 0 {
		errs = append(errs, errors.New("kafka.brokers: must list at least one host:port"))
	}

	for _, name := range slices.Sorted(maps.Keys(c.Properties)) {
		if why := WhyPropertyIsForbidden(name); why != "" {
			errs = append(errs, fmt.Errorf("kafka.config.%s: cannot be set: %s", name, why))
		}
	}

	if c.Topics.Partitions < 0 {
		errs = append(errs, fmt.Errorf("kafka.topics.partitions: %d is invalid: the value must be at least 1", c.Topics.Partitions))
	}
	if c.Topics.Replication < -1 {
		errs = append(errs, fmt.Errorf("kafka.topics.replication: %d is invalid: the value must be positive, or -1 for the broker's default",
			c.Topics.Replication))
	}
	return errors.Join(errs...)
}

func (c Config) openAdmin() (*rdkafka.Admin, error) {
	return rdkafka.NewAdmin("kafkasync", c.Brokers, c.Properties, c.Token)
}

func (c Config) bootstrapServers() string { return strings.Join(c.Brokers, ",") }

// kafkaCLICommand returns the start of a command line for one of Kafka's tools.
func (c Config) kafkaCLICommand(tool string) string {
	return rdkafka.CLICommandPrefix(tool, c.Brokers, c.Properties)
}

// formatGrantACLCommand returns the command that grants ACLs to kafkasync's principal.
func (c Config) formatGrantACLCommand(rights string) string {
	return rdkafka.FormatACLGrantCommand(c.Brokers, c.Properties, rights)
}

// producerProperties returns librdkafka's properties for a sink with at most inFlight bytes in
// flight.
func (c Config) producerProperties(inFlight int64) map[string]string {
	m := rdkafka.DefaultProperties("kafkasync")

	// Without linger.ms, a batch's first records would go out in small requests, and a broker's
	// load grows with the request count. Publish flushes after its last record, so no record waits
	// the full time. 20 ms, or 5 ms without the flush, delays small batches and speeds up none.
	m["linger.ms"] = "5"

	// A broker may wait request.timeout.ms for its replicas, so the socket timeout must be longer.
	m["request.timeout.ms"] = "10000"
	if ms, err := strconv.Atoi(c.Properties["request.timeout.ms"]); err == nil {
		m["socket.timeout.ms"] = strconv.Itoa(min(ms+5000, 300_000)) // librdkafka's maximum
	}

	maps.Copy(m, c.Properties)
	maps.Copy(m, map[string]string{
		"bootstrap.servers":        c.bootstrapServers(),
		"acks":                     "all",
		"enable.idempotence":       "true",
		"message.timeout.ms":       "0", // never give up
		"allow.auto.create.topics": "false",
		// These queue limits are only a backstop. The Sink's own limit on in-flight bytes is
		// normally reached first, because it also counts each record's memory overhead.
		"queue.buffering.max.kbytes":   strconv.FormatInt(max(1, 2*inFlight/1024), 10),
		"queue.buffering.max.messages": strconv.FormatInt(max(1, inFlight/512), 10),
	})
	return m
}

// String returns the settings, with only the names of the properties: any of their
// values may be a secret.
func (c Config) String() string {
	return fmt.Sprintf("{Brokers:%v Properties:%v Topics:%+v}", c.Brokers, slices.Sorted(maps.Keys(c.Properties)), c.Topics)
}

// GoString hides the property values, which may be secrets, from the %#v format.
func (c Config) GoString() string { return c.String() }

// MarshalText hides the property values, which may be secrets, from encoders.
func (c Config) MarshalText() ([]byte, error) { return []byte(c.String()), nil }

// LogValue hides the property values, which may be secrets, from slog.
func (c Config) LogValue() slog.Value { return slog.StringValue(c.String()) }
