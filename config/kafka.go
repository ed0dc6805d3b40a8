package config

import (
	"fmt"
	"strings"

	"github.com/goccy/go-yaml/ast"

	"github.com/kafkasync/kafkasync/sink/kafka"
)

// embeddedPartitions is the number of batches that a store writes at the same time.
const embeddedPartitions = 4

// embedded reads kafka: embedded, and reports whether the file has it.
func (r *reader) embedded(o *object, c *Config) bool {
	f, ok := o.get("kafka")
	if text, isText := f.node.(*ast.StringNode); !ok || !isText || text.Value != "embedded" {
		return false
	}
	c.Embedded, c.Kafka.Topics.Partitions, c.Kafka.Topics.Replication = true, embeddedPartitions, 1
	if cluster, ok := o.get("cluster"); ok {
		r.report(cluster.key, "cluster cannot be used with kafka: embedded, because other nodes cannot connect to a node's embedded broker",
			"remove cluster, or replace kafka: embedded with kafka: {brokers: [HOST:PORT]}")
	}
	return true
}

func (r *reader) kafka(o *object, c *kafka.Config) {
	const fix = "write kafka: {brokers: [127.0.0.1:9092]}"
	f, ok := o.need("kafka", fix+"; or, if you run one node and need Kafka only for stores, write kafka: embedded")
	if !ok {
		return
	}
	k := r.object(f, "brokers", "config", "topics", awsRegionKey)
	if f, ok := k.need("brokers", "name at least one broker, such as brokers: [127.0.0.1:9092]"); ok {
		c.Brokers = r.brokers(f)
	}
	if f, ok := k.get("config"); ok {
		c.Properties = r.properties(f, kafka.Refused)
	}
	k.kafkaIAM(c)
	if f, ok := k.get("topics"); ok {
		r.topics(f, &c.Topics)
	}
}

// brokers reads a list or a single text. Each text may hold several brokers with commas between
// them, also in brackets, because the value of an environment variable often looks like that.
func (r *reader) brokers(f field) []string {
	entries := []field{f}
	if node, _ := r.resolve(f.node); kindOf(node) != "text" {
		entries, _ = r.list(f, "write a list, such as [127.0.0.1:9092]")
	}
	var brokers []string
	for _, entry := range entries {
		t, ok := r.text(entry, false)
		if !ok {
			continue
		}
		list := strings.TrimSpace(t.value)
		if inner, ok := strings.CutPrefix(list, "["); ok && strings.HasSuffix(inner, "]") {
			list = strings.TrimSuffix(inner, "]")
		}
		for broker := range strings.SplitSeq(list, ",") {
			broker = strings.Trim(strings.TrimSpace(broker), `"'`)
			host, ok := splitAddress(broker)
			if !ok || host == "" || strings.HasSuffix(broker, ":0") {
				r.report(t.at, fmt.Sprintf("%s cannot be %s", entry.path, t.quotedAddress()),
					"write host:port, such as 127.0.0.1:9092; TLS and SASL are set under kafka.config")
				break
			}
			brokers = append(brokers, broker)
		}
	}
	return brokers
}

func (r *reader) topics(f field, c *kafka.Topics) {
	t := r.object(f, "create", "partitions", "replication", "config")
	if create, ok := t.flag("create"); ok {
		c.Create = create
	}
	if n, ok := t.number("partitions", false); ok {
		c.Partitions = n
	}
	if n, ok := t.number("replication", true); ok {
		c.Replication = n
	}
	if f, ok := t.get("config"); ok {
		c.Config = r.properties(f, func(string) string { return "" })
	}
}

// properties reads the properties of librdkafka or of a topic. refused returns why a property
// cannot be set, or "".
func (r *reader) properties(f field, refused func(string) string) map[string]string {
	pairs, _ := r.pairs(f)
	if len(pairs) == 0 {
		return nil
	}
	properties := make(map[string]string, len(pairs))
	for _, pair := range pairs {
		name := pair.key.Value
		if why := refused(name); why != "" {
			r.report(pair.key, fmt.Sprintf("%s cannot set %s: %s", f.path, name, why), "remove the line")
			continue
		}
		if t, ok := r.text(pair, true); ok {
			properties[name] = t.value
		}
	}
	return properties
}
