package status

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/api"
	"github.com/kafkasync/kafkasync/internal/cluster"
	"github.com/kafkasync/kafkasync/internal/pipeline"
	"github.com/kafkasync/kafkasync/raftstate"
)

// ProbeTimeout is how long a server may take to answer.
const ProbeTimeout = 2 * time.Second

// ServerAnswer is the result of asking a server whether it answers.
type ServerAnswer struct {
	api.LastError      // none: it answers and accepts this node
	Unreachable   bool `json:"unreachable,omitempty"` // it does not answer at all
}

// Reach says which servers a node reaches now, and which covered tables its file lacks: a node must not lead
// in place of one whose file has them.
type Reach struct {
	Kafka     ServerAnswer            `json:"kafka"`
	Databases map[string]ServerAnswer `json:"databases"` // by pipeline
	Lacks     cluster.Tables          `json:"lacks,omitempty"`
}

// Probe asks all servers of this node's file.
func (r *Collector) Probe(ctx context.Context, covered cluster.Tables) Reach {
	ctx, cancel := context.WithTimeout(ctx, ProbeTimeout)
	defer cancel()
	found := Reach{Databases: map[string]ServerAnswer{}, Lacks: r.Pipelines.Lacking(covered)}
	var mu sync.Mutex
	var group sync.WaitGroup
	group.Go(func() { found.Kafka = outcome(r.ReachKafka(ctx)) })
	for _, m := range r.Pipelines {
		group.Go(func() {
			answer := outcome(m.Source.Reach(ctx))
			mu.Lock()
			defer mu.Unlock()
			found.Databases[m.Name] = answer
		})
	}
	group.Wait()
	return found
}

func outcome(err error) ServerAnswer {
	return ServerAnswer{LastError: api.LastErrorOf(err), Unreachable: kafkasync.Unreachable(err)}
}

// database returns the answer of a pipeline's database. It counts as unreachable if the node's file does not
// have the pipeline.
func (r *Reach) database(pipeline string) ServerAnswer {
	if found, ok := r.Databases[pipeline]; ok {
		return found
	}
	return ServerAnswer{api.LastError{Error: "the node's config file has no pipeline " + pipeline}, true}
}

// Unreachable names those of the servers of these pipelines that do not answer.
func (r *Reach) Unreachable(pipelines []string) (names []string) {
	if r.Kafka.Unreachable {
		names = append(names, "Kafka")
	}
	for _, p := range pipelines {
		if r.database(p).Unreachable {
			names = append(names, databaseOf(p))
		}
	}
	return names
}

// Objections returns nil if the node with the reach other is the better leader. That node must reach every
// server that this node reaches, so that no pipeline suffers for another, and both servers of a waiting
// pipeline of which this node does not reach one. Otherwise objections names the servers that the other node
// does not reach.
func (r *Reach) Objections(other *Reach, waiting []string) (lacks []string) {
	worse := func(name string, mine, others ServerAnswer) {
		if mine.Error == "" && others.Error != "" || !mine.Unreachable && others.Unreachable {
			lacks = append(lacks, name)
		}
	}
	worse("Kafka", r.Kafka, other.Kafka)
	for p, mine := range r.Databases {
		worse(databaseOf(p), mine, other.database(p))
	}
	if len(lacks) > 0 {
		return lacks
	}
	for _, p := range waiting {
		if (r.Kafka.Unreachable || r.database(p).Unreachable) && other.Kafka.Error == "" && other.database(p).Error == "" {
			return nil
		}
	}
	return other.refused(waiting)
}

// refused names those of the servers of these pipelines that do not answer or do not accept the node.
func (r *Reach) refused(pipelines []string) (names []string) {
	if r.Kafka.Error != "" {
		names = append(names, "Kafka")
	}
	for _, p := range pipelines {
		if r.database(p).Error != "" {
			names = append(names, databaseOf(p))
		}
	}
	return names
}

func databaseOf(pipeline string) string { return "the database of pipeline " + pipeline }

// NeedsServers reports whether a pipeline in this state may be held up by servers that do not answer.
func NeedsServers(s pipeline.State) bool { return s == pipeline.Starting || s == pipeline.Waiting }

// unreachedFault says which servers of a pipeline do not answer this node; nil if it does not lead, or if that is not why the pipeline waits.
func (r *Collector) unreachedFault(state raftstate.Status, s pipeline.Snapshot) error {
	found := r.unreached.Load()
	if found == nil || !cluster.Leading(state) || !NeedsServers(s.State) {
		return nil
	}
	var whats, fixes []string
	for _, server := range []ServerAnswer{found.Kafka, found.database(s.Name)} {
		if fault := server.Known(); server.Unreachable {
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
