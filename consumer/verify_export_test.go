package consumer

import "context"

// VerifyWith is Verify with another way to wait for the consumer.
func VerifyWith[K comparable, Row, Doc any](
	ctx context.Context, s Sync[K, Row], d Destination[K, Row, Doc], v Verification[K], catchUp func(context.Context) error,
) (Report[K], error) {
	return verify(ctx, s, d, &v, catchUp)
}

// AwaitTouches is how Verify waits for the backfills of touched rows.
func (p Publisher) AwaitTouches(ctx context.Context) error { return p.awaitTouches(ctx) }
