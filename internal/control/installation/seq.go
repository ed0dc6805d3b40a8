package installation

import (
	"context"
	"fmt"
	"time"

	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/kafka/scan"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/raftstate/state"
	"github.com/kafkasync/kafkasync/source"
)

// seqMargin covers the seq of a former owner that its topics do not show: it may still publish, and
// Kafka may refuse the read.
const seqMargin = time.Hour

// SeqFloor implements pipeline.Owner. A former owner's seq is ahead of the clock, by up to a minute
// for each of its restarts, and by its own floor.
func (t *Topics) SeqFloor(ctx context.Context, tables []source.Coverage) (int64, error) {
	if !t.hasJustAdopted() {
		return 0, nil
	}

	topics, _ := t.cfg.Router.Topics(source.TablesOf(source.PublishedTables(tables))) // the pipeline reports the error
	samples, err := scan.FindWriters(ctx, t.cfg.Reader, slicesx.Map(topics, func(t route.Topic) string { return t.Name }))
	if err != nil {
		return 0, fmt.Errorf("reading the seq of the former owner: %w", err)
	}

	highest := time.Now().UnixMicro()
	for _, sample := range samples {
		highest = max(highest, sample.HighestSeq)
	}
	return highest + seqMargin.Microseconds(), nil
}

// hasJustAdopted reports whether this is the pipeline's first start after an adoption.
func (t *Topics) hasJustAdopted() bool {
	switch t.cfg.Raft.Inheritance(t.cfg.Pipeline) {
	case state.InheritsUnlessForeign:
		return true
	case state.InheritsAll: // after an upgrade, whose only predecessor is unnamed
		return len(slicesx.Without(t.cfg.Raft.Predecessors(), unnamed)) > 0
	default:
		return false
	}
}
