package node

import (
	"context"
	"fmt"

	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
)

// withEmptyBroker wraps run so that its first attempt clears the offsets that the previous embedded
// broker acknowledged. Otherwise the pipeline would record a gap for every table at each start, and
// resend the table in addition to the backfills that the store leader requests.
func withEmptyBroker(run func(context.Context, pipeline.Lease) error) func(context.Context, pipeline.Lease) error {
	forgotten := false // the runs of a pipeline never overlap
	return func(ctx context.Context, lease pipeline.Lease) error {
		if !forgotten && len(lease.Topics()) > 0 {
			if err := lease.KeepTopics(ctx, pipeline.WithoutAcknowledged(lease.Topics())); err != nil {
				return fmt.Errorf("clearing the saved topic offsets after a restart of the embedded broker: %w", err)
			}
		}
		forgotten = true
		return run(ctx, lease)
	}
}
