package status

import (
	"context"
	"fmt"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/cluster"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

const (
	// maxListedLetters is how many of a consumer's open dead letters are listed.
	maxListedLetters = 40
	// listTimeout leaves a follower time for its request, and the page for its refresh.
	listTimeout = cluster.LeaderTimeout - 2*time.Second
)

// DeadLetters returns the oldest open dead letters of a consumer group. It asks the leader.
func (c *Collector) DeadLetters(ctx context.Context, group string) ([]api.DeadLetter, error) {
	if c.IsLeader() {
		return c.OwnDeadLetters(ctx, group)
	}

	ctx, cancel := context.WithTimeout(ctx, cluster.LeaderTimeout)
	defer cancel()
	return cluster.SendRequest[[]api.DeadLetter](ctx, cluster.AskLeaderUntilReplaced(c.Peers), cluster.AskDeadLetters, group)
}

// OwnDeadLetters is DeadLetters on the leader.
func (c *Collector) OwnDeadLetters(ctx context.Context, group string) (all []api.DeadLetter, _ error) {
	one := slicesx.Find(c.consumers.status(), func(one api.Consumer) bool { return one.Group == group })
	sets := c.consumers.letters.sets.Load()
	if one == nil || sets == nil {
		return nil, nil
	}

	ctx, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()

	for _, topic := range one.DeadLetters {
		set := (*sets)[topic.Topic]
		if set == nil {
			continue
		}

		letters, err := set.Oldest(ctx, c.Topics, group, maxListedLetters-len(all))
		if err != nil {
			return nil, fmt.Errorf("reading topic %s: %w", topic.Topic, err)
		}
		for _, l := range letters {
			shown := api.DeadLetter{Topic: topic.Topic, Source: l.Topic, Table: l.Table, Sweep: l.Sweep, Error: l.Error, At: l.At.UTC()}
			all = append(all, shown.WithKey(l.Key, l.KeyIsCut))
		}
	}
	return all, nil
}
