package consumer

import (
	"context"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/visibility"
)

// Reached is how Publisher.Await compares positions.
var Reached = positionReached

// SetPollInterval sets the offset poll interval of a consumer that is not running yet.
func (c *Consumer) SetPollInterval(d time.Duration) { c.pollInterval = d }

// CheckCommits asks a primary once about the transactions of messages.
func CheckCommits(
	ctx context.Context, messages []kafkasync.Message, primary func(context.Context, string) (bool, error),
) (visibility.State, error) {
	return commitsOf(messages).check(ctx, primary)
}
