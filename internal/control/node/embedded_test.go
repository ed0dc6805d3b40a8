package node

import (
	"context"
	"slices"
	"testing"

	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
)

type topicsLease struct {
	pipeline.Lease

	topics []string
}

func (l *topicsLease) Topics() []string { return l.topics }

func (l *topicsLease) SaveTopicOffsets(_ context.Context, topics []string) error {
	l.topics = topics
	return nil
}

// Otherwise a table whose store was dropped before the restart would never be released, and the
// pipeline would wait for a rule.
func TestEmbeddedRestart_RemembersTablesThatOnlyStoresNeed(t *testing.T) {
	lease := &topicsLease{topics: []string{"+ public.variants", "products 5f2XQw 12,0"}}

	err := withStaleOffsetsCleared(func(context.Context, pipeline.Lease) error { return nil })(t.Context(), lease)
	if want := []string{"+ public.variants"}; err != nil || !slices.Equal(lease.topics, want) {
		t.Errorf("got %q, %v, want %q", lease.topics, err, want)
	}
}
