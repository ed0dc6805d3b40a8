// Package metrics exports the state of a consumer to Prometheus. It is separate from package
// consumer, so that applications that do not need it do not depend on Prometheus' client.
package metrics

import (
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/kafkasync/kafkasync/consumer"
)

// collector reads the consumer's status at each scrape.
type collector struct {
	status func() consumer.Status

	up, deadLetters, messages, calls    *prometheus.Desc // of the consumer
	done, lag, failing, attempts, stuck *prometheus.Desc // of each partition
}

// Of returns a collector for c. Register it once:
//
//	registry.MustRegister(metrics.Of("indexer", c))
//
// The name argument becomes the label "consumer", and should be Config.Name. A process reports the
// lag of only its own partitions. To see the lag of a group without processes, use consumer.Lag or
// an exporter for consumer groups.
func Of(name string, c *consumer.Consumer) prometheus.Collector {
	describe := func(what, help string, labels ...string) *prometheus.Desc {
		return prometheus.NewDesc("kafkasync_consumer_"+what, help, labels, prometheus.Labels{"consumer": name})
	}

	return &collector{
		status: c.Status,
		up: describe("up", "0 while the consumer is not in its group, or an error affects the whole consumer, "+
			"such as Kafka being unreachable; otherwise 1."),
		deadLetters: describe("dead_letters_total", "Messages that this process has sent to the dead-letter topic."),
		messages:    describe("messages_total", "Messages that the handler has finished, without duplicates and early calls."),
		calls:       describe("handler_seconds", "How long the calls of the handler took."),

		lag: describe("lag_messages", "Messages of a partition that are not done yet.", "topic", "partition"),
		done: describe("done_offset", "The offset up to which the consumer has handled all messages of a partition (exclusive).",
			"topic", "partition"),
		failing: describe("failing_seconds", "How long a partition has been blocked by a batch that keeps failing; 0 if no batch is failing.",
			"topic", "partition"),
		attempts: describe("failing_attempts", "How many times the batch that blocks a partition has failed.", "topic", "partition"),
		stuck: describe("stuck", "1 while a partition is blocked by a handler that has run for over a minute, "+
			"or by a handler still running from before a rebalance.", "topic", "partition"),
	}
}

// Describe implements prometheus.Collector.
func (c *collector) Describe(to chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{c.up, c.deadLetters, c.messages, c.calls, c.done, c.lag, c.failing, c.attempts, c.stuck} {
		to <- d
	}
}

// Collect implements prometheus.Collector.
func (c *collector) Collect(to chan<- prometheus.Metric) {
	s := c.status()
	to <- prometheus.MustNewConstMetric(c.up, prometheus.GaugeValue, boolToFloat(s.Joined && s.Err == nil))
	to <- prometheus.MustNewConstMetric(c.messages, prometheus.CounterValue, float64(s.Handled))
	to <- prometheus.MustNewConstSummary(c.calls, uint64(s.Calls), s.CallTime.Seconds(), nil)
	to <- prometheus.MustNewConstMetric(c.deadLetters, prometheus.CounterValue, float64(s.Buried))

	for i := range s.Partitions {
		p := &s.Partitions[i]
		gauge := func(d *prometheus.Desc, value float64) {
			to <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, value, p.Topic, strconv.Itoa(int(p.Partition)))
		}

		gauge(c.done, float64(p.Done))
		gauge(c.lag, float64(p.Lag))

		failing := 0.0
		if p.Failing != nil {
			failing = time.Since(p.Since).Seconds()
		}
		gauge(c.failing, failing)
		gauge(c.attempts, float64(p.Attempts))
		gauge(c.stuck, boolToFloat(p.Stuck))
	}
}

func boolToFloat(is bool) float64 {
	if is {
		return 1
	}
	return 0
}
