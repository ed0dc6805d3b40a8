package web

import (
	"fmt"
	"slices"
	"strconv"
	"time"
	"unicode/utf8"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/status/diagnosis"
	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
	"github.com/kafkasync/kafkasync/internal/lib/histogram"
	"github.com/kafkasync/kafkasync/internal/store/condition"
)

// Metrics is a prometheus.Collector for the state of the node, its pipelines and its delayers. The
// names and labels of the metrics are a public contract. Every collection takes new snapshots.
type Metrics struct {
	// DroppedLogLines counts the lines that the node's log has lost. It may be nil.
	DroppedLogLines func() uint64
	// The next three are called only on the leader. They may be nil.
	Consumers        func() []api.Consumer
	ExpiredConsumers func() []api.ExpiredConsumer
	WorkingMembers   func() map[string]bool

	isLeader        func() bool
	pipelines       func() []pipeline.Snapshot
	pipelineMetrics func() map[string]api.PipelineMetrics
	delays          func() []api.DelayMetrics

	raftCommit prometheus.Histogram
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
	}
}

// ObserveRaftCommit records how long a command took to be stored by a quorum.
func (m *Metrics) ObserveRaftCommit(took time.Duration) { m.raftCommit.Observe(took.Seconds()) }

// Describe sends nothing, because each metric is described where it is collected.
func (*Metrics) Describe(chan<- *prometheus.Desc) {}

// Collect sends the current value of every metric.
func (m *Metrics) Collect(ch chan<- prometheus.Metric) {
	m.raftCommit.Collect(ch)
	out := samples{ch: ch}
	out.gauge("leader", boolToFloat(m.isLeader()), "1 if this node is the leader, otherwise 0.")
	if m.DroppedLogLines != nil {
		out.counter("log_dropped_lines_total", float64(m.DroppedLogLines()),
			"Log lines that the node has dropped, because its log was blocked or could not be written.")
	}

	if m.isLeader() {
		m.collectAsLeader(out)
	}

	figures := m.pipelineMetrics()
	for _, p := range m.pipelines() {
		collectPipeline(out.with("pipeline", p.Name), &p, figures[p.Name])
	}
	for name, f := range figures {
		if f.Removed { // nothing reads its slot, which may fill a disk
			collectStreaming(out.with("pipeline", name), false)
		}
	}

	for _, d := range m.delays() {
		// The label is in milliseconds, like the message header "delay" and the consumer group's
		// name.
		collectDelay(out.with("topic", d.Topic).with("delay", strconv.FormatInt(d.Delay.Milliseconds(), 10)), &d)
	}
}

func (m *Metrics) collectAsLeader(out samples) {
	if m.WorkingMembers != nil {
		// The label is not "node", which Kubernetes setups give to the machine.
		for id, works := range m.WorkingMembers() {
			out.with("member", id).gauge("member_reachable", boolToFloat(works),
				"1 if a node of the cluster answers the leader and can work, otherwise 0. Only the leader reports it.")
		}
	}

	m.collectConsumers(out)
}

func (m *Metrics) collectConsumers(out samples) {
	var status api.Status
	if m.Consumers != nil {
		status.Consumers = m.Consumers()
	}
	if m.ExpiredConsumers != nil {
		status.ExpiredConsumers = m.ExpiredConsumers()
	}

	groupsWith := map[condition.Kind][]string{}
	for _, c := range diagnosis.OfCluster(&status, time.Now()) {
		groupsWith[c.Kind] = append(groupsWith[c.Kind], c.Names...)
	}

	if m.ExpiredConsumers != nil {
		out.gauge("expired_consumers", float64(len(groupsWith[condition.Expired])),
			"Consumer groups that have lost offsets or unread messages, and are not being rebuilt automatically. Only the leader reports it.")
	}

	for _, c := range status.Consumers {
		if utf8.ValidString(c.Group) { // any other label would fail the scrape
			collectConsumer(out.with("consumer", c.Group), &c, slices.Contains(groupsWith[condition.LettersUnread], c.Group))
		}
	}
}

func collectConsumer(out samples, c *api.Consumer, lettersUnread bool) {
	if c.LagSeconds != nil {
		out.gauge("consumer_lag_seconds", *c.LagSeconds,
			"Age of the oldest change that a consumer group has not handled; absent while unknown. Only the leader reports it.")
	}

	if len(c.DeadLetters) > 0 {
		out.gauge("consumer_open_dead_letters", float64(c.OpenDeadLetters()),
			"Rows that a consumer group has dead-lettered, and that have neither succeeded since nor been discarded. Only the leader reports it.")
		out.gauge("consumer_dead_letters_unreadable", boolToFloat(lettersUnread),
			"1 if the leader cannot read a consumer group's dead-letter topic, otherwise 0.")
	}
}

func collectStreaming(out samples, streaming bool) {
	out.gauge("pipeline_streaming", boolToFloat(streaming), "1 if the pipeline is reading the WAL or binlog, otherwise 0.")
}

func collectPipeline(out samples, p *pipeline.Snapshot, f api.PipelineMetrics) {
	collectStreaming(out, p.State == pipeline.Streaming)
	out.gauge("pipeline_paused", boolToFloat(f.Paused),
		"1 if an operator has paused the pipeline, otherwise 0. All nodes report the same value.")
	out.gaugeIfKnown("pipeline_lag_bytes", float64(p.LagBytes),
		"Bytes of WAL or binlog that the pipeline has not published yet; absent while unknown.")
	out.gaugeIfKnown("pipeline_lag_seconds", p.LagSeconds, "Age of the oldest unpublished change. "+
		"While the pipeline cannot read the WAL or binlog, this is the time since it was last caught up. Only the leader reports it.")
	out.gauge("pipeline_gaps_open", float64(f.GapsOpen),
		"Number of open gaps. A gap is a range of a table's changes that were not published to Kafka. "+
			"A routine gap counts only if nothing will repair it.")
	out.gauge("pipeline_slot_retained_bytes", float64(f.RetainedBytes),
		"Bytes of WAL that the server retains for the pipeline's replication slot.")
	out.gauge("pipeline_slot_unlimited", boolToFloat(f.UnlimitedWAL),
		"1 if the server retains much WAL for the slot, and max_slot_wal_keep_size has no limit, otherwise 0.")

	for state, n := range map[string]int{"running": f.Backfills.Running, "waiting": f.Backfills.Waiting, "paused": f.Backfills.Paused} {
		out.with("state", state).gauge("pipeline_backfills", float64(n),
			"Unfinished backfills, by state: running, waiting for an operator, or paused. "+
				"Recurring backfills (the refresh setting) that run normally are not counted.")
	}

	if f.Cascades != nil {
		collectCascades(out, f.Cascades)
	}

	for at, n := range p.Changes {
		out.with("table", at.Table).with("op", at.Op.String()).counter("pipeline_changes_total", float64(n),
			"Changes published; op=r counts the rows that backfills have published.")
	}
	for topic, n := range p.Published {
		out.with("topic", topic).counter("pipeline_published_total", float64(n), "Messages published.")
	}
	for cause, n := range p.Restarts {
		out.with("cause", cause).counter("pipeline_restarts_total", float64(n), "Pipeline restarts.")
	}

	out.histogram("pipeline_publish_seconds", p.PublishSeconds,
		"Time from handing a batch to Kafka until the whole batch was acknowledged.")
	out.histogram("pipeline_commit_to_publish_seconds", p.CommitToPublishSeconds,
		"Time from a change's commit until Kafka had acknowledged it.")
}

func collectCascades(out samples, c *api.Cascades) {
	for result, n := range map[string]uint64{"followed": c.Followed, "missed": c.Missed} {
		out.with("result", result).counter("pipeline_cascades_total", float64(n),
			"Deletes and key changes of parent rows whose cascades the binlog lacks, by result: followed or missed.")
	}

	out.counter("pipeline_cascade_rows_read_total", float64(c.RowsRead), "Rows that were read from the database to follow cascades.")
	out.gauge("pipeline_cascade_view_age_seconds", c.OldestViewSeconds, "Age of the oldest read view that is kept to follow cascades; 0 if there is none.")
}

func collectDelay(out samples, d *api.DelayMetrics) {
	out.counter("delayer_resent_total", float64(d.Resent), "Delay messages sent. A delay message repeats an earlier message after a delay.")
	out.counter("delayer_collapsed_total", float64(d.Collapsed), "Delay messages skipped because a newer one was sent for the same row.")
	out.counter("delayer_lost_total", float64(d.Lost), "Delay messages that were lost before they could be sent.")
	out.gaugeIfKnown("delayer_waiting", float64(d.Waiting), "Upper bound on the number of delay messages that are waiting to be sent.")
	out.histogram("delayer_late_seconds", d.Late, "Time from when a delay message was due until it was re-sent, less the wait for its turn.")
}

func boolToFloat(yes bool) float64 {
	if yes {
		return 1
	}
	return 0
}

// samples sends metrics with the same labels to a scrape.
type samples struct {
	ch             chan<- prometheus.Metric
	labels, values []string
}

// with returns a copy that has one more label.
func (s samples) with(label, value string) samples {
	return samples{s.ch, append(slices.Clip(s.labels), label), append(slices.Clip(s.values), value)}
}

func (s samples) counter(name string, value float64, help string) {
	s.send(prometheus.NewConstMetric(s.describe(name, help), prometheus.CounterValue, value, s.values...))
}

func (s samples) gauge(name string, value float64, help string) {
	s.send(prometheus.NewConstMetric(s.describe(name, help), prometheus.GaugeValue, value, s.values...))
}

// gaugeIfKnown leaves out a negative (unknown) value, because 0 would look like a measurement.
func (s samples) gaugeIfKnown(name string, value float64, help string) {
	if value >= 0 {
		s.gauge(name, value, help)
	}
}

func (s samples) histogram(name string, h histogram.Histogram, help string) {
	if len(h.Counts) != len(h.Bounds)+1 {
		s.send(nil, fmt.Errorf("invalid histogram %s: %d bucket bounds, but %d bucket counts", name, len(h.Bounds), len(h.Counts)))
		return
	}

	cumulative := make(map[float64]uint64, len(h.Bounds))
	sum := uint64(0)
	for i, bound := range h.Bounds {
		sum += h.Counts[i]
		cumulative[bound] = sum
	}
	s.send(prometheus.NewConstHistogram(s.describe(name, help), h.Count, h.Sum, cumulative, s.values...))
}

func (s samples) describe(name, help string) *prometheus.Desc {
	return prometheus.NewDesc("kafkasync_"+name, help, s.labels, nil)
}

// send sends a metric. If the metric could not be created, it sends an invalid metric, which fails
// the whole scrape. A failed scrape gets noticed, but a missing metric does not.
func (s samples) send(metric prometheus.Metric, err error) {
	if err != nil {
		metric = prometheus.NewInvalidMetric(prometheus.NewInvalidDesc(err), err)
	}
	s.ch <- metric
}
