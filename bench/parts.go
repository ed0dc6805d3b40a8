package main

import (
	"context"
	"slices"

	"github.com/kafkasync/kafkasync/bench/busy"
	"github.com/kafkasync/kafkasync/bench/cluster"
	"github.com/kafkasync/kafkasync/bench/destination"
	"github.com/kafkasync/kafkasync/bench/large"
	"github.com/kafkasync/kafkasync/bench/overtake"
	"github.com/kafkasync/kafkasync/bench/program"
	"github.com/kafkasync/kafkasync/bench/rig"
	"github.com/kafkasync/kafkasync/bench/stores"
	"github.com/kafkasync/kafkasync/bench/stream"
	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

const partGap = "gap"

// benchmark measures one part, or several together, and returns its section of the report.
type benchmark interface {
	Measure(ctx context.Context, r *rig.Rig) (markdown string, err error)
}

// part is what -only can select.
type part struct {
	name      string
	benchmark benchmark // adjacent parts may share one, which then runs once for all of them

	possible bool // the source and the sizes do not leave it out
	when     when
	peer     string // the value of -peer that it can measure

	needsEngine bool // OpenSearch
	leads       bool // its section precedes the others
}

// when says in which runs a part takes part.
type when int

const (
	byDefault when = iota
	ifNamed        // -only must name it
	ifAlone        // -only must name it, and no other part
)

// parts returns all parts, in the order in which they run. Those with OpenSearch come last, because
// it would compete with the others for CPU.
func (o *options) parts() []part {
	rounds := &o.rounds
	indexers := stores.Indexers{Options: &o.stores}

	onPostgres := o.Source == "postgres"
	hasShop := onPostgres && o.Products > 0
	hasCluster := o.cluster.Lasts > 0

	return []part{
		{name: stream.PartReaders, benchmark: rounds, possible: true, leads: true},
		{name: stream.PartCommit, benchmark: rounds, possible: true, leads: true, peer: program.Debezium},
		{name: stream.PartBackfill, benchmark: rounds, possible: true, leads: true},
		{name: stream.PartLatency, benchmark: rounds, possible: o.Latency > 0, leads: true, peer: program.Debezium},

		{name: stream.PartSustained, benchmark: &o.sustained, possible: true, when: ifAlone, peer: program.Debezium},
		{name: "track", benchmark: stream.Tracking{}, possible: true, when: ifAlone},

		{name: "table", benchmark: stores.Table{}, possible: hasShop},
		{name: "cluster", benchmark: cluster.Comparison{Options: &o.cluster}, possible: hasCluster, leads: true, peer: program.Debezium},
		{name: "delays", benchmark: cluster.Delays{Options: &o.cluster}, possible: hasCluster, when: ifNamed},
		{name: partGap, benchmark: &o.gap, possible: onPostgres, when: ifNamed},
		{name: "attach", benchmark: &o.attach, possible: onPostgres, when: ifNamed},
		{name: "overtake", benchmark: overtake.Edits{}, possible: hasShop},
		{name: "cascades", benchmark: &o.cascades, possible: !onPostgres, when: ifNamed},

		{name: stores.PartStores, benchmark: indexers, possible: hasShop, needsEngine: true, peer: program.PGSync},
		{name: stores.PartIndexers, benchmark: indexers, possible: hasShop, needsEngine: true, peer: program.PGSync},
		{name: stores.PartEdits, benchmark: indexers, possible: hasShop, needsEngine: true},
		{name: stores.PartBackground, benchmark: indexers, possible: hasShop, needsEngine: true, when: ifAlone},
		{name: stores.PartEmbeddings, benchmark: indexers, possible: hasShop, needsEngine: true, when: ifAlone},

		{name: "destination", benchmark: destination.Load{}, possible: hasShop, needsEngine: true, when: ifNamed},
		{name: "many", benchmark: stores.Many{Options: &o.stores}, possible: hasShop, needsEngine: true},
		{name: "restarts", benchmark: stores.Restarts{Options: &o.stores}, possible: hasShop, needsEngine: true},
		{name: "tenants", benchmark: stores.Tenants{Options: &o.stores}, possible: hasShop, needsEngine: true},
		{name: "reindex", benchmark: busy.Reindex{Options: &o.busy}, possible: hasShop, needsEngine: true},
		{name: "replica", benchmark: busy.ReplicaLoads{Options: &o.busy}, possible: hasShop && o.busy.Lasts > 0, needsEngine: true, when: ifNamed},
		{name: "large", benchmark: &o.large, possible: o.large.Products > 0 && o.Products > 0, needsEngine: true},
		{name: "load", benchmark: large.Load{Events: &o.large}, possible: o.large.Products > 0, needsEngine: true, when: ifAlone},
		{name: "busy", benchmark: busy.Cases{Options: &o.busy}, possible: hasShop && o.busy.Lasts > 0, needsEngine: true},
	}
}

// selectedParts returns the parts that run.
func (o *options) selectedParts() []part {
	return slicesx.Filter(o.parts(), func(p part) bool {
		return p.possible && rig.IsListed(o.only, p.name) && (p.when == byDefault || o.only != "")
	})
}

func partNames(parts []part) []string {
	return slicesx.Map(parts, func(p part) string { return p.name })
}

// usesProducts reports whether a part uses the rows of the table "products".
func (o *options) usesProducts() bool {
	return slices.ContainsFunc(o.selectedParts(), func(p part) bool {
		return p.benchmark == &o.rounds || p.benchmark == &o.sustained || p.benchmark == stream.Tracking{}
	})
}

// furtherComponents returns what must be installed besides Kafka and the database.
func (o *options) furtherComponents() (all []devstack.Component) {
	switch o.Peer {
	case program.Debezium:
		all = append(all, devstack.ComponentDebezium)
	case program.PGSync:
		all = append(all, devstack.ComponentRedis)
	}

	if slices.ContainsFunc(o.selectedParts(), func(p part) bool { return p.needsEngine }) {
		all = append(all, devstack.ComponentOpenSearch)
	}
	return all
}
