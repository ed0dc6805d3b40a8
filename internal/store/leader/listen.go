package leader

import (
	"context"
	"time"

	"github.com/kafkasync/kafkasync/internal/api"
	"github.com/kafkasync/kafkasync/internal/cluster"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/wait"
)

// Listen returns once the next answer to a report has news, or after the timeout. So a process learns of a command at once, and an idle
// process still reports only once a second.
func (s *Leader) Listen(ctx context.Context, o api.ListenStore) (api.Result, error) {
	if err := cluster.RequireLeading(s.records); err != nil {
		return api.Result{}, err
	}
	s.mu.Lock()
	h := s.heard[o.Store]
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

// announce ends the calls of Listen for a store.
func (s *Leader) announce(name string) {
	h, _ := s.of(name, nil)
	s.mu.Lock()
	defer s.mu.Unlock()
	h.news++
	h.announced.Broadcast()
}
