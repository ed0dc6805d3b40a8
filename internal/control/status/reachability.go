package status

import (
	"cmp"
	"context"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/cluster"
	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/raftstate"
)

// ProbeTimeout is how long a server may take to answer.
const ProbeTimeout = 2 * time.Second

// SuspectAfter is how long a pipeline may wait, or hear nothing from its database, before the
// leader probes the servers.
const SuspectAfter = 3 * time.Second

// ProbeResult is the result of probing a server.
type ProbeResult struct {
	api.LastError      // empty if the server responds and accepts this node
	Unreachable   bool `json:"unreachable,omitempty"` // it does not answer at all
}

// Reachability says which servers a node can reach, and which captured tables its config file
// omits. The leader uses both to decide whether the node could take over.
type Reachability struct {
	Kafka     ProbeResult            `json:"kafka"`
	Databases map[string]ProbeResult `json:"databases"` // by pipeline
	Lacks     cluster.Tables         `json:"lacks,omitempty"`
	Unfit     bool                   `json:"unfit,omitempty"` // see Collector.OwnFault
}

// ProbeServers tests whether this node can reach Kafka and each configured database.
func (c *Collector) ProbeServers(ctx context.Context, covered cluster.Tables) Reachability {
	ctx, cancel := context.WithTimeout(ctx, ProbeTimeout)
	defer cancel()

	found := Reachability{Databases: map[string]ProbeResult{}, Lacks: c.Pipelines.TablesMissingFromConfig(covered)}
	found.Unfit = c.OwnFault() != nil

	var mu sync.Mutex
	var group sync.WaitGroup

	group.Go(func() { found.Kafka = probeResultFromError(c.ReachKafka(ctx)) })
	for _, m := range c.Pipelines {
		group.Go(func() {
			answer := probeResultFromError(m.Source.CheckReachable(ctx))
			mu.Lock()
			defer mu.Unlock()
			found.Databases[m.Name] = answer
		})
	}

	group.Wait()
	return found
}

func probeResultFromError(err error) ProbeResult {
	return ProbeResult{LastError: api.LastErrorOf(err), Unreachable: kafkasync.Unreachable(err)}
}

// databaseProbeResult returns the result of probing a pipeline's database. If the probing node's
// config file does not have the pipeline, the database counts as unreachable.
func (r *Reachability) databaseProbeResult(pipeline string) ProbeResult {
	if found, ok := r.Databases[pipeline]; ok {
		return found
	}
	return ProbeResult{api.LastError{Error: "the node's config file has no pipeline " + pipeline}, true}
}

// UnreachableServers returns the names of these pipelines' servers that do not respond.
func (r *Reachability) UnreachableServers(pipelines []string) (names []string) {
	return r.serversWhere(pipelines, func(a ProbeResult) bool { return a.Unreachable })
}

// ServersBlockingTransferTo returns nil if the successor would be a better leader than this node.
// Otherwise it returns the servers that the successor cannot reach. The successor is better if both
// conditions hold:
//   - It reaches every server that this node reaches, so no pipeline is worse off.
//   - It reaches both Kafka and the database of a stalled pipeline, and this node does not.
func (r *Reachability) ServersBlockingTransferTo(successor *Reachability, stalledPipelines []string) (unreachable []string) {
	worse := func(name string, mine, others ProbeResult) {
		if mine.Error == "" && others.Error != "" || !mine.Unreachable && others.Unreachable {
			unreachable = append(unreachable, name)
		}
	}

	worse("Kafka", r.Kafka, successor.Kafka)
	for p, mine := range r.Databases {
		worse(pipelineDatabaseLabel(p), mine, successor.databaseProbeResult(p))
	}
	if len(unreachable) > 0 {
		return unreachable
	}

	for _, p := range stalledPipelines {
		isCutOff := r.Kafka.Unreachable || r.databaseProbeResult(p).Unreachable
		if isCutOff && successor.Kafka.Error == "" && successor.databaseProbeResult(p).Error == "" {
			return nil
		}
	}
	return successor.serversWhere(stalledPipelines, func(a ProbeResult) bool { return a.Error != "" })
}

// serversWhere returns the names of the servers for which `matches` returns true. It considers
// Kafka and the databases of the given pipelines.
func (r *Reachability) serversWhere(pipelines []string, matches func(ProbeResult) bool) (names []string) {
	if matches(r.Kafka) {
		names = append(names, "Kafka")
	}
	for _, p := range pipelines {
		if matches(r.databaseProbeResult(p)) {
			names = append(names, pipelineDatabaseLabel(p))
		}
	}
	return names
}

func pipelineDatabaseLabel(pipeline string) string { return "the database of pipeline " + pipeline }

// MayBeWaitingForServer reports whether a pipeline may be blocked by an unreachable server.
func MayBeWaitingForServer(s *pipeline.Snapshot) bool {
	return s.State == pipeline.Starting || s.State == pipeline.Waiting || s.State == pipeline.Streaming && s.Silence >= SuspectAfter
}

// unreachableServersFault returns a Fault that names the servers that a pipeline needs but this
// node cannot reach. It returns nil on a follower, or if the pipeline waits for another reason.
func (c *Collector) unreachableServersFault(state raftstate.Status, s pipeline.Snapshot) error {
	found := c.unreached.Load()
	if found == nil || !cluster.IsLeader(state) || !MayBeWaitingForServer(&s) {
		return nil
	}

	var silent []kafkasync.Fault
	for _, server := range []ProbeResult{found.Kafka, found.databaseProbeResult(s.Name)} {
		if server.Unreachable {
			silent = append(silent, server.AsFault())
		}
	}
	if len(silent) == 0 {
		return nil
	}

	// The first server is the cause, and the second one a detail.
	fault := &kafkasync.Fault{
		Kind:      silent[0].Kind,
		What:      silent[0].What,
		Operation: silent[0].Operation,
		Cause:     cmp.Or(silent[0].Cause, silent[0].What),
		RowData:   silent[0].RowData,
		Fix:       silent[0].Fix,
	}
	for _, other := range silent[1:] {
		fault.What += "; and " + other.What
		fault.RowData = human.Join("; and ", fault.RowData, other.What)
		fault.Fix = human.Join("; and ", fault.Fix, other.Fix)
	}

	if len(state.Nodes) > 1 {
		return api.LastErrorOf(fault).Of("node " + state.ID).Fault
	}
	return fault
}
