package status

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/cluster"
	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
	"github.com/kafkasync/kafkasync/raftstate"
)

// ProbeTimeout is how long a server may take to answer.
const ProbeTimeout = 2 * time.Second

// ServerAnswer is the result of probing a server.
type ServerAnswer struct {
	api.LastError      // empty if the server responds and accepts this node
	Unreachable   bool `json:"unreachable,omitempty"` // it does not answer at all
}

// Reachability says which servers a node can reach now, and which captured tables its config file
// omits: a node must not replace a leader whose file has those tables.
type Reachability struct {
	Kafka     ServerAnswer            `json:"kafka"`
	Databases map[string]ServerAnswer `json:"databases"` // by pipeline
	Lacks     cluster.Tables          `json:"lacks,omitempty"`
}

// ProbeServers probes all servers in this node's config.
func (r *Collector) ProbeServers(ctx context.Context, covered cluster.Tables) Reachability {
	ctx, cancel := context.WithTimeout(ctx, ProbeTimeout)
	defer cancel()
	found := Reachability{Databases: map[string]ServerAnswer{}, Lacks: r.Pipelines.UnconfiguredTables(covered)}
	var mu sync.Mutex
	var group sync.WaitGroup
	group.Go(func() { found.Kafka = serverAnswerOf(r.ReachKafka(ctx)) })
	for _, m := range r.Pipelines {
		group.Go(func() {
			answer := serverAnswerOf(m.Source.CheckReachable(ctx))
			mu.Lock()
			defer mu.Unlock()
			found.Databases[m.Name] = answer
		})
	}
	group.Wait()
	return found
}

func serverAnswerOf(err error) ServerAnswer {
	return ServerAnswer{LastError: api.LastErrorOf(err), Unreachable: kafkasync.Unreachable(err)}
}

// databaseAnswer returns the result of probing a pipeline's database. If the probing node's config
// file does not have the pipeline, the database counts as unreachable.
func (r *Reachability) databaseAnswer(pipeline string) ServerAnswer {
	if found, ok := r.Databases[pipeline]; ok {
		return found
	}
	return ServerAnswer{api.LastError{Error: "the node's config file has no pipeline " + pipeline}, true}
}

// UnreachableServers returns the names of these pipelines' servers that do not respond.
func (r *Reachability) UnreachableServers(pipelines []string) (names []string) {
	return r.serversWhere(pipelines, func(a ServerAnswer) bool { return a.Unreachable })
}

// ServersBlockingTransfer compares this node's connectivity with that of a possible next leader. It
// returns nil if successor would be a better leader, and otherwise the servers that successor
// cannot reach. A better leader meets two conditions:
//
// It reaches every server that this node reaches, so that no pipeline is worse off.
//
// It unblocks at least one of stalledPipelines: it reaches both Kafka and that pipeline's database,
// while this node cannot reach one of the two.
func (r *Reachability) ServersBlockingTransfer(successor *Reachability, stalledPipelines []string) (unreachable []string) {
	worse := func(name string, mine, others ServerAnswer) {
		if mine.Error == "" && others.Error != "" || !mine.Unreachable && others.Unreachable {
			unreachable = append(unreachable, name)
		}
	}
	worse("Kafka", r.Kafka, successor.Kafka)
	for p, mine := range r.Databases {
		worse(databaseLabel(p), mine, successor.databaseAnswer(p))
	}
	if len(unreachable) > 0 {
		return unreachable
	}
	for _, p := range stalledPipelines {
		if (r.Kafka.Unreachable || r.databaseAnswer(p).Unreachable) && successor.Kafka.Error == "" && successor.databaseAnswer(p).Error == "" {
			return nil
		}
	}
	return successor.serversWhere(stalledPipelines, func(a ServerAnswer) bool { return a.Error != "" })
}

// serversWhere returns the names of the servers whose probe result satisfies matches, among Kafka
// and the databases of the given pipelines.
func (r *Reachability) serversWhere(pipelines []string, matches func(ServerAnswer) bool) (names []string) {
	if matches(r.Kafka) {
		names = append(names, "Kafka")
	}
	for _, p := range pipelines {
		if matches(r.databaseAnswer(p)) {
			names = append(names, databaseLabel(p))
		}
	}
	return names
}

func databaseLabel(pipeline string) string { return "the database of pipeline " + pipeline }

// MayWaitForServer reports whether a pipeline in this state may be blocked by an unreachable
// server.
func MayWaitForServer(s pipeline.State) bool { return s == pipeline.Starting || s == pipeline.Waiting }

// unreachableServersFault returns a Fault that names the servers of a pipeline that this node
// cannot reach; nil if it is not the leader, or if the pipeline waits for another reason.
func (r *Collector) unreachableServersFault(state raftstate.Status, s pipeline.Snapshot) error {
	found := r.unreached.Load()
	if found == nil || !cluster.IsLeader(state) || !MayWaitForServer(s.State) {
		return nil
	}
	var whats, fixes []string
	for _, server := range []ServerAnswer{found.Kafka, found.databaseAnswer(s.Name)} {
		if fault := server.AsFault(); server.Unreachable {
			whats, fixes = append(whats, fault.What), append(fixes, fault.Fix)
		}
	}
	if len(whats) == 0 {
		return nil
	}
	fault := &kafkasync.Fault{What: strings.Join(whats, "; and "), Fix: strings.Join(slices.DeleteFunc(fixes, func(fix string) bool { return fix == "" }), "; and ")}
	if len(state.Nodes) > 1 {
		fault.What = fmt.Sprintf("node %s: %s", state.ID, fault.What)
	}
	return fault
}
