package installation

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/kafkasync/kafkasync/internal/kafka/scan"
	"github.com/kafkasync/kafkasync/raftstate/state"
)

// topicsPerRequest keeps the brokers' answers small.
const topicsPerRequest = 500

// ForgetDeletedTopics deletes the claims of topics that no longer exist. Only the leader may call it.
func ForgetDeletedTopics(ctx context.Context, raft Claims, reader scan.Reader) error {
	claims := raft.Claims()

	for some := range slices.Chunk(slices.Sorted(maps.Keys(claims)), topicsPerRequest) {
		partitions, err := reader.Partitions(ctx, some...)
		if err != nil {
			return fmt.Errorf("looking for deleted topics: %w", err)
		}

		exists := map[string]bool{}
		for _, p := range partitions {
			exists[p.Topic] = true
		}

		gone := map[string]state.Claim{}
		for _, topic := range some {
			// A pipeline may have recreated and claimed the topic meanwhile.
			if !exists[topic] && raft.Claim(topic) == claims[topic] {
				gone[topic] = state.Claim{}
			}
		}
		if err := raft.SaveClaims(ctx, gone); err != nil {
			return err
		}
	}
	return nil
}
