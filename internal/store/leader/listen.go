package leader

import (
	"context"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/cluster"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

// Listen is a long poll: it returns once the answer to a report would differ, or after the timeout.
// A process thus sees a command at once, while an idle process reports only once a second.
func (s *Leader) Listen(ctx context.Context, o api.ListenStore) (api.Result, error) {
	if err := cluster.RequireLeading(s.records); err != nil {
		return api.Result{}, err
	}
	s.mu.Lock()
	h := s.stores[o.Store]
	if h == nil || h.news != o.News {
		s.mu.Unlock()
		return api.Result{}, nil
	}
	announced := h.announced.Next()
	s.mu.Unlock()
	timeout := time.NewTimer(wait.Aligned(min(o.Timeout, record.ReportEvery)))
	defer timeout.Stop()
	select {
	case <-announced:
	case <-timeout.C:
	case <-ctx.Done():
	}
	return api.Result{}, nil
}

// announce wakes the Listen calls for a store.
func (s *Leader) announce(name string) {
	h, _ := s.stateOf(name, nil)
	s.mu.Lock()
	defer s.mu.Unlock()
	h.news++
	h.announced.Broadcast()
}
