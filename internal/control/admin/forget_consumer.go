package admin

import (
	"context"
	"errors"
	"fmt"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/datapath/backfill"
)

// forgetConsumer ends the report of a consumer's loss, and cancels its automatic rebuild.
func (op *Operator) forgetConsumer(ctx context.Context, cmd api.ForgetConsumer) (api.Result, error) {
	result, err := op.Roster.Forget(ctx, cmd.Group)
	if err != nil {
		return api.Result{}, err
	}

	for i := range op.Pipelines {
		for _, bf := range op.Pipelines[i].Backfills.View().Backfills {
			if bf.Kind.Why() != backfill.WhyRebuild || bf.For != cmd.Group || bf.State == backfill.Done || bf.State == backfill.Canceled {
				continue
			}

			_, err := op.changeBackfillState(ctx, api.ChangeBackfillState{ID: bf.ID, Do: "cancel"})
			if err != nil && !hasEndedMeanwhile(err) {
				return api.Result{}, fmt.Errorf("canceling the rebuild of %s: %w", bf.Table, err)
			}
		}
	}
	return result, nil
}

func hasEndedMeanwhile(err error) bool {
	refusal, ok := errors.AsType[*api.Refusal](err)
	return ok && (refusal.Code == api.Conflict || refusal.Code == api.NotFound)
}
