package web

import (
	"fmt"
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
	"github.com/kafkasync/kafkasync/internal/lib/histogram"
)

// Metrics is a prometheus.Collector for the state of the node, its pipelines and its delayers. The
// names and labels of the metrics are a public contract. Every collection takes new snapshots.
type Metrics struct {
	isLeader        func() bool
	pipelines       func() []pipeline.Snapshot
	pipelineMetrics func() map[string]api.PipelineMetrics
	delays          func() []api.DelayMetrics

	raftCommit prometheus.Histogram

	leader, streaming, paused, lagBytes, lagSeconds *prometheus.Desc
	gapsOpen, retained, backfills                   *prometheus.Desc
	changes, published, restarts                    *prometheus.Desc
	publish, commitToPublish                        *prometheus.Desc
	delay                                           delayMetrics
}

// NewMetrics returns the Prometheus collector; the caller registers it. Every scrape calls the four
// arguments:
//   - `leads` reports whether this node is the leader.
//   - `pipelines` returns the counters and lag of the pipelines that run, or last ran, on this
//     node.
//   - `figures` returns further metrics by pipeline name, such as the retained WAL.
//   - `delays` returns this node's delay metrics. It must not list the same topic and delay
//     twice.
func NewMetrics(
	leads func() bool, pipelines func() []pipeline.Snapshot, figures func() map[string]api.PipelineMetrics, delays func() []api.DelayMetrics,
) *Metrics {
	desc := func(name, help string, labels ...string) *prometheus.Desc {
		return prometheus.NewDesc("kafkasync_"+name, help, labels, nil)
	}
	perPipeline := func(name, help string, labels ...string) *prometheus.Desc {
		return desc("pipeline_"+name, help, append([]string{"pipeline"}, labels...)...)
	}
	return &Metrics{
		isLeader:        leads,
		pipelines:       pipelines,
		pipelineMetrics: figures,
		delays:          delays,
		raftCommit: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name:    "kafkasync_raft_commit_seconds",
			Help:    "Time to commit a Raft command to a quorum of nodes.",
			Buckets: []float64{.0005, .001, .0025, .005, .01, .025, .05, .1, .25, .5, 1, 2.5, 5},
		}),
		leader:    desc("leader", "1 if this node is the leader, otherwise 0."),
		streaming: perPipeline("streaming", "1 if the pipeline is reading the WAL or binlog, otherwise 0."),
		paused:    perPipeline("paused", "1 if an operator has paused the pipeline, otherwise 0. All nodes report the same value."),
		lagBytes:  perPipeline("lag_bytes", "Bytes of WAL or binlog that the pipeline has not published yet; absent while unknown."),
		lagSeconds: perPipeline("lag_seconds", "Age of the oldest unpublished change. "+
			"While the pipeline cannot read the WAL or binlog, this is the time since it was last caught up. Only the leader reports it."),
		gapsOpen: perPipeline("gaps_open", "Number of open gaps. A gap is a range of a table's changes that were not published to Kafka."),
		retained: perPipeline("slot_retained_bytes", "Bytes of WAL that the server retains for the pipeline's replication slot."),
		backfills: perPipeline("backfills", "Unfinished backfills, by state: running, waiting for an operator, or paused. "+
			"Recurring backfills (the refresh setting) that run normally are not counted.", "state"),
		changes:         perPipeline("changes_total", "Changes published; op=r counts the rows that backfills have published.", "table", "op"),
		published:       perPipeline("published_total", "Messages published.", "topic"),
		restarts:        perPipeline("restarts_total", "Pipeline restarts.", "cause"),
		publish:         perPipeline("publish_seconds", "Time from handing a batch to Kafka until the whole batch was acknowledged."),
		commitToPublish: perPipeline("commit_to_publish_seconds", "Time from a change's commit until Kafka had acknowledged it."),
		delay:           newDelayMetrics(),
	}
}

// ObserveRaftCommit records how long a command took to be stored by a quorum.
func (m *Metrics) ObserveRaftCommit(took time.Duration) { m.raftCommit.Observe(took.Seconds()) }

// Describe sends the description of every metric.
func (m *Metrics) Describe(ch chan<- *prometheus.Desc) {
	m.raftCommit.Describe(ch)
	m.delay.describe(ch)
	for _, d := range []*prometheus.Desc{
		m.leader, m.streaming, m.paused, m.lagBytes, m.lagSeconds, m.gapsOpen, m.retained, m.backfills,
		m.changes, m.published, m.restarts, m.publish, m.commitToPublish,
	} {
		ch <- d
	}
}

// Collect sends the current value of every metric.
func (m *Metrics) Collect(ch chan<- prometheus.Metric) {
	m.raftCommit.Collect(ch)
	sendMetric(ch, m.leader, prometheus.GaugeValue, boolToFloat(m.isLeader()))
	figures := m.pipelineMetrics()
	for _, p := range m.pipelines() {
		m.collectPipeline(ch, &p)
		f := figures[p.Name]
		sendMetric(ch, m.paused, prometheus.GaugeValue, boolToFloat(f.Paused), p.Name)
		sendMetric(ch, m.gapsOpen, prometheus.GaugeValue, float64(f.GapsOpen), p.Name)
		sendMetric(ch, m.retained, prometheus.GaugeValue, float64(f.RetainedBytes), p.Name)
		sendMetric(ch, m.backfills, prometheus.GaugeValue, float64(f.Backfills.Running), p.Name, "running")
		sendMetric(ch, m.backfills, prometheus.GaugeValue, float64(f.Backfills.Waiting), p.Name, "waiting")
		sendMetric(ch, m.backfills, prometheus.GaugeValue, float64(f.Backfills.Paused), p.Name, "paused")
	}
	for name, f := range figures {
		if f.Removed { // nothing reads its slot, which may fill a disk
			sendMetric(ch, m.streaming, prometheus.GaugeValue, 0, name)
		}
	}
	for _, d := range m.delays() {
		m.delay.collect(ch, &d)
	}
}

func (m *Metrics) collectPipeline(ch chan<- prometheus.Metric, p *pipeline.Snapshot) {
	sendMetric(ch, m.streaming, prometheus.GaugeValue, boolToFloat(p.State == pipeline.Streaming), p.Name)
	if p.LagBytes >= 0 { // an unknown lag is left out, because 0 would mean that there is none
		sendMetric(ch, m.lagBytes, prometheus.GaugeValue, float64(p.LagBytes), p.Name)
	}
	if p.LagSeconds >= 0 {
		sendMetric(ch, m.lagSeconds, prometheus.GaugeValue, p.LagSeconds, p.Name)
	}
	for at, n := range p.Changes {
		sendMetric(ch, m.changes, prometheus.CounterValue, float64(n), p.Name, at.Table, at.Op.String())
	}
	for topic, n := range p.Published {
		sendMetric(ch, m.published, prometheus.CounterValue, float64(n), p.Name, topic)
	}
	for cause, n := range p.Restarts {
		sendMetric(ch, m.restarts, prometheus.CounterValue, float64(n), p.Name, cause)
	}
	sendHistogram(ch, m.publish, p.PublishSeconds, p.Name)
	sendHistogram(ch, m.commitToPublish, p.CommitToPublishSeconds, p.Name)
}

func boolToFloat(yes bool) float64 {
	if yes {
		return 1
	}
	return 0
}

// sendMetric sends a metric to ch. If the metric cannot be created, it sends an invalid metric,
// which fails the whole scrape. A failed scrape gets noticed, but a missing metric does not.
func sendMetric(ch chan<- prometheus.Metric, d *prometheus.Desc, kind prometheus.ValueType, value float64, labels ...string) {
	metric, err := prometheus.NewConstMetric(d, kind, value, labels...)
	if err != nil {
		metric = prometheus.NewInvalidMetric(d, err)
	}
	ch <- metric
}

func sendHistogram(ch chan<- prometheus.Metric, d *prometheus.Desc, h histogram.Histogram, labels ...string) {
	if len(h.Counts) != len(h.Bounds)+1 {
		ch <- prometheus.NewInvalidMetric(d, fmt.Errorf("invalid histogram: %d bucket bounds, but %d bucket counts", len(h.Bounds), len(h.Counts)))
		return
	}
	cumulative, sum := make(map[float64]uint64, len(h.Bounds)), uint64(0)
	for i, bound := range h.Bounds {
		sum += h.Counts[i]
		cumulative[bound] = sum
	}
	metric, err := prometheus.NewConstHistogram(d, h.Count, h.Sum, cumulative, labels...)
	if err != nil {
		metric = prometheus.NewInvalidMetric(d, err)
	}
	ch <- metric
}

// delayMetrics holds the descriptions of the metrics about messages that are re-sent after a delay.
type delayMetrics struct {
	resent, collapsed, lost, waiting, late *prometheus.Desc
}

func newDelayMetrics() delayMetrics {
	desc := func(name, help string) *prometheus.Desc {
		return prometheus.NewDesc("kafkasync_delayer_"+name, help, []string{"topic", "delay"}, nil)
	}
	return delayMetrics{
		resent:    desc("resent_total", "Delay messages sent. A delay message repeats an earlier message after a delay."),
		collapsed: desc("collapsed_total", "Delay messages skipped because a newer one was sent for the same row."),
		lost:      desc("lost_total", "Delay messages that were lost before they could be sent."),
		waiting:   desc("waiting", "Upper bound on the number of delay messages that are waiting to be sent."),
		late:      desc("late_seconds", "Time from when a delay message was due until it was re-sent."),
	}
}

func (m *delayMetrics) describe(ch chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{m.resent, m.collapsed, m.lost, m.waiting, m.late} {
		ch <- d
	}
}

func (m *delayMetrics) collect(ch chan<- prometheus.Metric, d *api.DelayMetrics) {
	// The label is in milliseconds, like the message header "delay" and the consumer group's name.
	delay := strconv.FormatInt(d.Delay.Milliseconds(), 10)
	sendMetric(ch, m.resent, prometheus.CounterValue, float64(d.Resent), d.Topic, delay)
	sendMetric(ch, m.collapsed, prometheus.CounterValue, float64(d.Collapsed), d.Topic, delay)
	sendMetric(ch, m.lost, prometheus.CounterValue, float64(d.Lost), d.Topic, delay)
	if d.Waiting >= 0 {
		sendMetric(ch, m.waiting, prometheus.GaugeValue, float64(d.Waiting), d.Topic, delay)
	}
	sendHistogram(ch, m.late, d.Late, d.Topic, delay)
}
