package node

import (
	"context"
	"testing"

	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
	"github.com/kafkasync/kafkasync/sink"
)

type topicsLease struct {
	pipeline.Lease

	topics []sink.Topic
	routes map[string]string
}

func (l *topicsLease) TopicOffsets() []sink.Topic { return l.topics }
func (l *topicsLease) Routes() map[string]string  { return l.routes }

func (l *topicsLease) SaveTopicOffsets(_ context.Context, topics []sink.Topic) error {
	l.topics = topics
	return nil
}

func (l *topicsLease) SaveRoutes(_ context.Context, routes map[string]string) error {
	l.routes = routes
	return nil
}

func TestEmbeddedRestart_ForgetsTopicsOfFormerBroker(t *testing.T) {
	lease := &topicsLease{topics: []sink.Topic{{Name: "products"}}, routes: map[string]string{"public.products": "products"}}

	err := clearStaleOffsets(t.Context(), lease)
	if err != nil || len(lease.topics) > 0 || len(lease.routes) > 0 {
		t.Errorf("got %v, %v and %v, want neither offsets nor routes", err, lease.topics, lease.routes)
	}
}
