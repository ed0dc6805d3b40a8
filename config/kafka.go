package config

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/goccy/go-yaml/ast"

	"github.com/kafkasync/kafkasync/sink/kafka"
)

// embeddedPartitions is the number of partitions of a topic in the embedded broker, and thus the
// number of batches that a store writes at the same time.
const embeddedPartitions = 4

// readEmbeddedKafka reports whether the file has the setting "kafka: embedded". If so, it
// configures c for the embedded broker.
func (r *reader) readEmbeddedKafka(o *yamlMapping, c *Config) bool {
	f, ok := o.get("kafka")
	text, isText := f.node.(*ast.StringNode)
	if !ok || !isText || text.Value != "embedded" {
		return false
	}

	c.Embedded = true
	c.Kafka.Topics.Partitions = embeddedPartitions
	c.Kafka.Topics.Replication = 1

	if cluster, ok := o.get("cluster"); ok {
		r.reportProblem(cluster.key,
			"cluster cannot be used with kafka: embedded, because other nodes cannot connect to a node's embedded broker",
			"remove cluster, or replace kafka: embedded with kafka: {brokers: [HOST:PORT]}")
	}
	return true
}

func (r *reader) readKafka(o *yamlMapping, c *kafka.Config) {
	k, ok := o.readSection("kafka")
	if !ok {
		return
	}

	if f, ok := k.get("brokers"); ok {
		c.Brokers = r.readBrokers(f)
	}

	if f, ok := k.get("config"); ok {
		c.Properties = r.readKafkaProperties(f, kafka.WhyPropertyIsForbidden)
	}
	k.readKafkaIAM(c)
	c.ShareOIDCTokens()

	if topics, ok := k.readSection("topics"); ok {
		r.readTopicDefaults(topics, &c.Topics)
	}
}

// readBrokers reads broker addresses from a YAML list or from a single string. A string may hold
// several addresses, as in "a:9092,b:9092" or "[a:9092, b:9092]". Both forms are common in
// environment variables.
func (r *reader) readBrokers(f field) []string {
	entries := []field{f}
	if node, _ := r.resolveAliases(f.node); describeNodeType(node) != "text" {
		entries, _ = r.readList(f, "write a list, such as [127.0.0.1:9092]")
	}

	var brokers []string
	for _, entry := range entries {
		t, ok := r.readScalar(entry, false)
		if !ok {
			continue
		}

		list := strings.TrimSpace(t.value)
		if inner, ok := strings.CutPrefix(list, "["); ok && strings.HasSuffix(inner, "]") {
			list = strings.TrimSuffix(inner, "]")
		}

		for broker := range strings.SplitSeq(list, ",") {
			broker = strings.Trim(strings.TrimSpace(broker), `"'`)
			host, ok := hostOfAddress(broker)
			if !ok || host == "" || strings.HasSuffix(broker, ":0") {
				r.reportProblem(t.at, fmt.Sprintf("%s cannot be %s", entry.path, t.addressForErrorMessage()),
					"write host:port, such as 127.0.0.1:9092; TLS and SASL are set under kafka.config")
				break
			}
			brokers = append(brokers, broker)
		}
	}
	return brokers
}

func (r *reader) readTopicDefaults(t *yamlMapping, c *kafka.Topics) {
	if create, ok := t.readBool("create"); ok {
		c.Create = create
	}
	c.Partitions = cmp.Or(t.readNumber("partitions"), c.Partitions)
	c.Replication = cmp.Or(t.readNumber("replication"), c.Replication)
	if f, ok := t.get("config"); ok {
		c.Config = r.readKafkaProperties(f, func(string) string { return "" })
	}
}

// readKafkaProperties reads the properties of librdkafka or of a topic. whyForbidden returns why a
// property cannot be set, or "".
func (r *reader) readKafkaProperties(f field, whyForbidden func(string) string) map[string]string {
	pairs, _ := r.readMappingEntries(f)
	if len(pairs) == 0 {
		return nil
	}

	properties := make(map[string]string, len(pairs))
	for _, pair := range pairs {
		name := pair.key.Value
		if why := whyForbidden(name); why != "" {
			r.reportProblem(pair.key, fmt.Sprintf("%s cannot set %s: %s", f.path, name, why), "remove the line")
			continue
		}
		if t, ok := r.readScalar(pair, true); ok {
			properties[name] = t.value
		}
	}
	return properties
}
