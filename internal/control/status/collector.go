// Package status collects the status of the cluster, from the Raft state, the pipelines of this
// node, the other nodes and Kafka. Package diagnosis decides what the status means.
package status

import (
	"cmp"
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/cluster"
	"github.com/kafkasync/kafkasync/internal/control/roster"
	"github.com/kafkasync/kafkasync/internal/control/status/diagnosis"
	"github.com/kafkasync/kafkasync/internal/control/supervisor"
	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/kafka/scan"
	"github.com/kafkasync/kafkasync/raftstate"
	"github.com/kafkasync/kafkasync/sink/kafka"
	"github.com/kafkasync/kafkasync/source"
)

// Config holds the components of a node that contribute to the status.
type Config struct {
	Name       string // of the deployment
	Peers      cluster.Peers
	CheckReady func() error
	Pairs      func() (pairs []kafkasync.Pair, changed <-chan struct{})
	Notices    func(pipeline string) []source.Notice // may be nil

	Address     string            // HTTP address of this node
	Addresses   map[string]string // HTTP address of each node in the config file, by ID
	ListedPeers []raftstate.Peer  // Raft address of each node in the config file

	Pipelines  supervisor.Pipelines
	Delays     Delays
	Stores     Stores
	Groups     Groups
	Topics     scan.Trimmer                // for the consumers' lag and dead letters
	ReachKafka func(context.Context) error // returns nil if Kafka answers
	Logger     *slog.Logger

	// KafkaClusterID returns the ID of the cluster that a new client reaches. It may be nil.
	KafkaClusterID func(context.Context) (string, error)
	// OnGroups gets the result of each poll of the consumer groups. It may be nil.
	OnGroups func([]kafka.Group)
	// Roster may be nil. The status then reports no expired offsets.
	Roster *roster.Roster
	// PendingConfig returns the edits of the config file that are not in effect. It may be nil.
	PendingConfig func() []kafkasync.Fault
	Embedded      bool // the node uses the embedded broker, whose topics only stores read
	// NameNotes says why a copy of the config file would go unnoticed. It may be nil.
	NameNotes func() []string
	// OwnsName reports whether the installation may write to Kafka. Only Run needs it.
	OwnsName func() bool
	// RefusedProcess reports a store process that this node refuses. It may be nil.
	RefusedProcess func() *kafkasync.Fault
	// CheckMachine reports a full disk, or a lack of file descriptors. It may be nil.
	CheckMachine func() *kafkasync.Fault
	// Journal may be nil. The status then does not say since when its problems have lasted.
	Journal Journal
}

// Journal remembers what has happened in the cluster. It is implemented by *events.Recorder.
type Journal interface {
	AddProblems(status *api.Status)
	LastingProblems() map[string]time.Time
	Events() []api.Event
}

// Delays reports on the messages that this node sends a second time after a delay.
type Delays interface {
	Status() []api.Delay
}

// Stores provides the status of the stores, which is available only on the leader.
type Stores interface {
	AddStoresToStatus(status *api.Status)
	ChartSamples(now time.Time) map[string]pipeline.MetricsSample
}

// Groups lists the consumer groups of topics. It is implemented by *kafka.Groups.
type Groups interface {
	Find(ctx context.Context, q kafka.GroupQuery) (kafka.GroupListing, error)
	Close()
}

// Collector builds the cluster status from this node's state and the other nodes' reports.
type Collector struct {
	Config

	started   time.Time
	members   memberWatch
	history   *chartHistory
	consumers *consumerMonitor
	unreached atomic.Pointer[Reachability] // see RecordUnreachableServers
	gapTexts  gapTexts
	progress  backfillMeter

	kafkaMoved atomic.Pointer[kafkasync.Fault] // see watchKafkaCluster
	tableRates atomic.Pointer[tableRates]      // see measureTableRates
}

// New returns the collector of a node.
func New(cfg Config) *Collector {
	r := &Collector{Config: cfg, started: time.Now()}
	r.history = newHistory(r)
	r.consumers = newConsumerMonitor(r)
	return r
}

// Run keeps the history and the consumer lag current, and logs unused topics, until ctx ends.
func (c *Collector) Run(ctx context.Context) {
	var tasks sync.WaitGroup
	tasks.Go(func() { c.history.run(ctx) })
	tasks.Go(func() { c.measureTableRates(ctx) })
	tasks.Go(func() { c.consumers.run(ctx) })
	tasks.Go(func() { c.watchUnusedTopics(ctx) })
	tasks.Go(func() { c.forgetCounters(ctx) })
	if c.KafkaClusterID != nil {
		tasks.Go(func() { c.watchKafkaCluster(ctx) })
	}
	tasks.Wait()
}

// RecordUnreachableServers stores the result of a probe in which the leader could not reach Kafka
// or a database, so that the status can say why a pipeline is waiting. nil clears the result.
func (c *Collector) RecordUnreachableServers(probe *Reachability) { c.unreached.Store(probe) }

// Ready returns nil when the quorum is reachable and this node has caught up with it.
func (c *Collector) Ready() error { return c.CheckReady() }

// History returns the last hour's per-minute throughput and lag by pipeline, oldest minute first.
func (c *Collector) History() map[string][]api.Minute { return c.history.perMinuteStatsOfLastHour() }

// Events returns the last events, the oldest first.
func (c *Collector) Events() []api.Event {
	if c.Journal == nil {
		return nil
	}
	return c.Journal.Events()
}

// addProblems completes a status with its conditions, and the start of each.
func (c *Collector) addProblems(status *api.Status) {
	status.Conditions = diagnosis.OfCluster(status, time.Now())
	if c.Journal != nil {
		c.Journal.AddProblems(status)
	}
}

// PipelineSnapshots returns the state of each pipeline, in the order of c.Pipelines. On a follower
// it reports the lag as unknown (-1). A former leader may still hold its last lag measurement,
// which would make the pipeline look stalled.
func (c *Collector) PipelineSnapshots() []pipeline.Snapshot {
	now := time.Now()
	leads := c.IsLeader()
	all := make([]pipeline.Snapshot, len(c.Pipelines))
	for i, m := range c.Pipelines {
		all[i] = m.Status.Snapshot(now)
		if !leads {
			all[i].LagBytes, all[i].LagSeconds = -1, -1
		}
	}
	return all
}

// SnapshotsForMetrics is PipelineSnapshots with the counters of each table and topic.
func (c *Collector) SnapshotsForMetrics() []pipeline.Snapshot {
	all := c.PipelineSnapshots()
	for i, m := range c.Pipelines {
		m.Status.AddCounters(&all[i])
	}
	return all
}

// IsLeader reports whether this node is the leader.
func (c *Collector) IsLeader() bool { return cluster.IsLeader(c.Peers.Status()) }

// SelfReport returns the state of this node for the other nodes.
func (c *Collector) SelfReport() cluster.SelfReport {
	s := c.Peers.Status()
	self := cluster.SelfReport{
		Address:   c.Address,
		Role:      s.Role,
		Applied:   s.Applied,
		Committed: s.Committed,
		Started:   c.started,
		Uptime:    time.Since(c.started),
		Unfit:     c.OwnFault(),
		Problem:   cmp.Or(c.kafkaMoved.Load(), s.TokenChange),
		Delays:    c.Delays.Status(),
		Lacks:     c.Pipelines.TablesMissingFromConfig(cluster.CapturedTables(s.Pipelines)),
	}
	self.RefusedCaller = s.RefusedCaller
	if c.RefusedProcess != nil {
		self.Problem = cmp.Or(self.Problem, c.RefusedProcess())
	}
	if c.PendingConfig != nil {
		self.PendingConfig = c.PendingConfig()
	}
	return self
}

// localStatus builds the status without asking other nodes. It uses this node's copy of the Raft
// state, which may be behind, and the in-memory state of this node's pipelines.
func (c *Collector) localStatus(state raftstate.Status) api.Status {
	status := api.Status{Cluster: api.Cluster{ID: state.ClusterID, Leader: state.Leader}}

	remembered := make(map[string]raftstate.Pipeline)
	for _, p := range state.Pipelines {
		remembered[p.Name] = p
	}
	c.addBackfills(&status, state)
	removeRepairsOfGoneTables(&status, state)
	c.addNotices(&status, state)

	var published []route.PipelineTopics
	for i, s := range c.PipelineSnapshots() {
		p, m := remembered[s.Name], c.Pipelines[i]
		if err := c.unreachableServersFault(state, s); err != nil {
			s.Err = err
			if s.State == pipeline.Streaming { // the stream has not timed out yet
				s.State = pipeline.Waiting
			}
		}

		state := s.State
		if state == pipeline.Paused {
			state = pipeline.Waiting // see api.Pipeline.PausedSince
		}
		shown := api.Pipeline{
			Name:        s.Name,
			State:       string(state),
			PausedSince: timeOrNil(p.Paused),
			Holder:      p.Holder,
			Epoch:       p.Epoch,
			Position:    string(p.Position.Published()),
			Slot:        p.Slot,
			LagBytes:    s.LagBytes,
			LagSeconds:  s.LagSeconds,
			LastError:   api.LastErrorOf(s.Err),
			Tables:      cluster.TableNames(p.Covered),
			Uncaptured:  uncapturedTables(c.Pipelines[i].Source),
		}
		shown.ReplicaLagSeconds = s.ReplicaLag.Seconds()

		if t := s.Transaction; t.Rows >= api.LargeTransaction && s.LagBytes != 0 {
			shown.Transaction = &api.Transaction{Rows: t.Rows, Committed: t.Committed.UTC()}
		}

		topics, _ := m.Router.Topics(shown.Tables) // the pipeline itself fails if a table has no topic
		published = append(published, route.PipelineTopics{Pipeline: s.Name, Topics: topics})
		shown.Topics, shown.TouchesOnly = tableDestinations(m.Router, shown.Tables, topics)

		if m.RefusedSchemas != nil {
			shown.RefusedSchemas = m.RefusedSchemas()
		}
		if db, ok := m.Source.(source.Warner); ok {
			shown.Warnings, shown.Notes = db.Warnings()
		}
		shown.Warnings = slices.Concat(shown.Warnings, c.pipelineWarnings(m, &s, topics))
		if i == 0 && c.NameNotes != nil {
			shown.Notes = slices.Concat(shown.Notes, c.NameNotes())
		}
		addCascades(&shown, m.Source)
		addDrops(&shown, p.Dropped, time.Now())
		status.WithheldDeletes = append(status.WithheldDeletes, withheldTruncates(&m, p.Dropped, time.Now())...)
		if m.SlowedBy != nil {
			shown.SlowedBy = m.SlowedBy()
		}

		shown.MessagesPerSecond, shown.CatchUpSeconds = c.history.rateAndTimeLeft(s.Name)
		shown.ChangesPerSecond = c.ratesOfTables(s.Name)
		status.Pipelines = append(status.Pipelines, shown)
	}
	c.warnOfMixedTopics(status.Pipelines, published)

	c.progress.measure(&status, time.Now())

	status.Consumers = withRebuilds(c.consumers.status(), status.Backfills)
	status.ConsumersKnown = status.Consumers != nil
	status.ExpiredConsumers = c.ExpiredConsumers()
	status.UncheckedConsumers = c.consumers.unchecked.Load()
	status.Pipelines = append(status.Pipelines, removedPipelineStatuses(c.Pipelines.RemovedFromConfig(state.Pipelines))...)
	return status
}

// pipelineWarnings returns the warnings of a pipeline, besides those of its source.
func (c *Collector) pipelineWarnings(m supervisor.Pipeline, s *pipeline.Snapshot, topics []route.Topic) (found []kafkasync.Fault) {
	if m.Topics != nil {
		found = append(found, m.Topics.Warnings(topics)...)
	}
	found = append(found, c.nameWarnings(m)...)
	if m.RefusedTopics != nil {
		found = append(found, m.RefusedTopics()...)
	}
	if s.AwaitsStandby {
		found = append(found, standbyWarning())
	}
	return found
}

func standbyWarning() kafkasync.Fault {
	return kafkasync.Fault{
		What: "published commits are not visible yet, probably because they wait for a synchronous standby",
		Risk: "consumers have loaded the old rows, and backfills and the checkpoint wait",
		Fix:  "bring the standby back, or stop waiting for it; kafkasync then publishes those commits again",
	}
}

// warnOfMixedTopics adds a warning to the first of each set of pipelines whose messages consumers
// could confuse.
func (c *Collector) warnOfMixedTopics(shown []api.Pipeline, published []route.PipelineTopics) {
	if c.Embedded {
		return
	}

	for _, mixed := range route.FindMixedTopics(published) {
		first := &shown[slices.IndexFunc(shown, func(p api.Pipeline) bool { return p.Name == mixed.Pipelines[0] })]
		first.Warnings = append(slices.Clip(first.Warnings), *api.MixedTopicsWarning(mixed.Pipelines, mixed.Topics))
	}
}

func timeOrNil(t time.Time) *time.Time {
	if t.IsZero() {
		return nil
	}
	return new(t.Truncate(time.Millisecond))
}

// StoresForMetrics returns the status of the stores for the metrics, or nil if this node is not the
// leader.
func (c *Collector) StoresForMetrics() []api.Store {
	state := c.Peers.Status()
	if !cluster.IsLeader(state) {
		return nil
	}
	status := c.localStatus(state)
	c.Stores.AddStoresToStatus(&status)
	return status.Stores
}

// PipelineMetrics returns, by pipeline, the metrics that the streaming code does not measure
// itself, such as the retained WAL and the number of backfills.
func (c *Collector) PipelineMetrics() map[string]api.PipelineMetrics {
	all := make(map[string]api.PipelineMetrics)
	state := c.Peers.Status()

	for _, m := range c.Pipelines {
		// Only the leader reports the retained WAL size; a former leader's value is stale.
		if cluster.IsLeader(state) {
			all[m.Name] = api.PipelineMetrics{
				RetainedBytes: m.Source.RetainedBytes(), UnlimitedWAL: warnsOfUnlimitedWAL(m.Source), Cascades: cascadesOf(m.Source),
			}
		}
	}

	for _, p := range state.Pipelines {
		f := all[p.Name]
		backfills := c.backfillsOf(p)
		f.GapsOpen = countOpenGaps(p.Gaps, backfills, c.Pipelines.BackfillMode(p.Name))
		f.Backfills = countBackfills(backfills)
		f.Paused = !p.Paused.IsZero()
		all[p.Name] = f
	}

	for _, p := range c.Pipelines.RemovedFromConfig(state.Pipelines) {
		f := all[p.Name]
		f.Removed = true
		all[p.Name] = f
	}
	return all
}

// AllPipelinesAreStreaming reports whether every pipeline that has captured tables is streaming on
// this node.
func (c *Collector) AllPipelinesAreStreaming(state raftstate.Status) bool {
	streaming := map[string]bool{}
	for _, s := range c.PipelineSnapshots() {
		streaming[s.Name] = s.State == pipeline.Streaming
	}

	for _, p := range state.Pipelines {
		if len(p.Covered) > 0 && !streaming[p.Name] {
			return false
		}
	}
	return true
}

// tableDestinations returns where each table's changes go. `topics` maps each published table to
// its topic. parents maps each unpublished table to the tables whose rows are republished when it
// changes.
func tableDestinations(router *route.Router, tables []string, found []route.Topic) (topics map[string]string, parents map[string][]string) {
	parents = map[string][]string{}
	for _, table := range tables {
		if router.IsUnpublishedTable(table) {
			parents[table] = api.EmptyIfNil(router.TablesRepublishedByChangeTo(table))
		}
	}

	topics = make(map[string]string, len(tables))
	for _, t := range found {
		for _, table := range t.Tables {
			if parents[table] == nil {
				topics[table] = t.Name
			}
		}
	}
	return topics, parents
}

// uncapturedTables lists the tables whose changes may be missing according to the source, with the
// reason.
func uncapturedTables(s source.Server) []api.UncapturedTable {
	var list []api.UncapturedTable
	why := s.CaptureProblems()
	for _, table := range slices.Sorted(maps.Keys(why)) {
		list = append(list, api.NewUncapturedTable(table, why[table]))
	}
	return list
}

// removedPipelineStatuses returns status entries for pipelines that are no longer in the config
// file.
func removedPipelineStatuses(removed []raftstate.Pipeline) (shown []api.Pipeline) {
	for _, p := range removed {
		shown = append(shown, api.Pipeline{
			Name:       p.Name,
			State:      string(pipeline.Stopped),
			Holder:     p.Holder,
			Epoch:      p.Epoch,
			Position:   string(p.Position.Published()),
			LagBytes:   -1,
			LagSeconds: -1,
			LastError:  api.LastErrorOf(supervisor.PipelineNotInConfigFault(p.Name)),
			Tables:     cluster.TableNames(p.Covered),
			Removed:    true,
		})
	}
	return shown
}
