package supervisor

import (
	"fmt"
	"strings"
	"sync/atomic"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/cluster"
	"github.com/kafkasync/kafkasync/internal/control/installation"
	"github.com/kafkasync/kafkasync/internal/control/raftstore"
	"github.com/kafkasync/kafkasync/internal/datapath/backfill"
	"github.com/kafkasync/kafkasync/internal/datapath/dependency"
	"github.com/kafkasync/kafkasync/internal/datapath/naming"
	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/typo"
	"github.com/kafkasync/kafkasync/raftstate"
	"github.com/kafkasync/kafkasync/source"
)

// Pipeline is a pipeline in this node's config file, as seen by admin commands and the status.
type Pipeline struct {
	Name       string
	Status     *pipeline.Status
	Router     *route.Router
	Source     source.Server
	Slotless   bool // the database has no replication slots
	Supervisor *Supervisor
	Backfills  *raftstore.Repository
	Topics     *installation.Topics // nil with the embedded broker
	Names      *naming.Keeper       // may be nil
	// Outlet holds the publisher through which backfills send their messages while the pipeline is
	// running. It holds nil while the pipeline is not running.
	Outlet *atomic.Pointer[pipeline.BackfillPublisher]
	// Dependencies finds the store documents that are affected by this pipeline's row changes.
	Dependencies *dependency.Tracker

	// Hurry makes the pipeline commit a checkpoint now, instead of at the next interval.
	Hurry func()

	Captures func(table string) bool
	// Unmentioned returns those of the tables that no rule matches, not even a skip rule.
	Unmentioned func(tables []string) []string
	// RefusedSchemas returns the schema changes that the schema registry has rejected. It is nil
	// for a pipeline without schemas.
	RefusedSchemas func() []kafkasync.Fault
	// RefusedTopics is that of pipeline.Pipeline. It may be nil.
	RefusedTopics func() []kafkasync.Fault
	// SlowedBy describes what slows down publishing to Kafka. It may be nil.
	SlowedBy func() []string
}

// Pipelines are all pipelines of this node's config file.
type Pipelines []Pipeline

// Find returns the pipeline with a name, or nil.
func (ps Pipelines) Find(name string) *Pipeline {
	return slicesx.Find(ps, func(p Pipeline) bool { return p.Name == name })
}

// RemovedFromConfig returns the pipelines that are in the Raft state but not in the config file,
// because they were renamed or deleted. Postgres still retains WAL for their slots.
func (ps Pipelines) RemovedFromConfig(stored []raftstate.Pipeline) (removed []raftstate.Pipeline) {
	for _, p := range stored {
		if ps.Find(p.Name) == nil && (p.Declared || p.Position != "") {
			removed = append(removed, p)
		}
	}
	return removed
}

// BackfillMode returns the pipeline's setting for automatic backfills, or backfill.Off if the
// pipeline is not in the config file.
func (ps Pipelines) BackfillMode(name string) backfill.AutoStartMode {
	if p := ps.Find(name); p != nil {
		return p.Backfills.Mode
	}
	return backfill.Off
}

// TablesMissingFromConfig returns the captured tables that no rule in this node's config file
// mentions. If this node became the leader, it could not publish these tables. Their pipeline would
// be blocked, or would not run at all if the file omits it.
func (ps Pipelines) TablesMissingFromConfig(captured cluster.Tables) cluster.Tables {
	lacks := cluster.Tables{}
	for name, tables := range captured {
		if p := ps.Find(name); p != nil && len(tables) > 0 {
			tables = p.Unmentioned(tables)
		}
		if len(tables) > 0 {
			lacks[name] = tables
		}
	}
	return lacks
}

// Require is like Find, but returns a refusal with a suggestion if there is no such
// pipeline.
func (ps Pipelines) Require(peers cluster.Peers, name string) (*Pipeline, error) {
	if p := ps.Find(name); p != nil {
		return p, nil
	}

	if cluster.PipelineState(peers, name).Name != "" {
		return nil, api.Refuse(api.NotFound, fmt.Sprintf("pipeline %s is no longer in this node's config file", name), "",
			"add the pipeline back to the config file and restart the node, so that the node can reach the pipeline's database; or, "+
				"if the pipeline is no longer needed: kafkasync pipeline drop "+name)
	}

	names := slicesx.Map(ps, func(p Pipeline) string { return p.Name })
	fix := typo.DidYouMean(name, names, "the pipelines in this node's config file are: "+strings.Join(names, ", "))
	return nil, api.Refuse(api.NotFound, "there is no pipeline "+name, "", fix)
}

// Moves returns the renames that have given the pipeline's tables other topics.
func (m *Pipeline) Moves() []naming.Move {
	if m.Names == nil {
		return nil
	}
	return m.Names.Report().Moves
}
