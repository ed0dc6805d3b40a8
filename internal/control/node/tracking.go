package node

import (
	"context"
	"slices"

	"github.com/kafkasync/kafkasync/internal/control/cluster"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/raftstate"
	"github.com/kafkasync/kafkasync/source"
)

// tracking implements pipeline.Tracking.
type tracking struct {
	raft     *raftstate.Node
	pipeline string
	router   *route.Router
	db       source.Describer
}

func (t tracking) Gaps() []source.Gap { return cluster.PipelineState(t.raft, t.pipeline).Gaps }

func (t tracking) Trackable(ctx context.Context, tables []string) ([]string, error) {
	described, err := t.db.Describe(ctx, slices.Concat(slicesx.Map(tables, t.router.TablesPublishedAs)...))
	if err != nil {
		return nil, err
	}

	isTrackable := func(table string) bool { return described[table].TrackingFault == nil }
	return slicesx.Filter(tables, func(name string) bool { return slicesx.All(t.router.TablesPublishedAs(name), isTrackable) }), nil
}
