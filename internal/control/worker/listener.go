package worker

import (
	"context"
	"encoding/json"
	"fmt"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/api/client"
	"github.com/kafkasync/kafkasync/internal/lib/format"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

// pollTimeout bounds a long poll, which the leader answers within record.ReportEvery.
const pollTimeout = 2*record.ReportEvery + record.ReportEvery/2

// leaderPoller long-polls the leader for changes to the stores' state, with one request for all
// stores of a process. As long as that request fails, each store reports its status every second.
type leaderPoller struct {
	process string
	node    *client.Client // a template for a copy

	mu     sync.Mutex
	stores map[string]*subscription
	failed bool // the last poll has failed
}

// subscription notifies one store when its state on the leader changes. The notifications come from
// a single long poll that all stores of the process share.
type subscription struct {
	poller  *leaderPoller
	store   *Store
	changed wait.Signal // signaled when revision changes, or the shared poll fails

	revision  int64 // see record.LongPollResponse.News; guarded by listener.mu
	delivered int64 // the last revision that ended awaitStoreStateChange
}

func newLeaderPoller(process string, node *client.Client) *leaderPoller {
	return &leaderPoller{process: process, node: node, stores: map[string]*subscription{}}
}

// subscribe registers a store for notifications about changes of its state on the leader. The long
// poll that is already running does not include the store; the next one does.
func (l *leaderPoller) subscribe(store *Store) *subscription {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.stores[store.Name] = &subscription{poller: l, store: store}
	return l.stores[store.Name]
}

func (s *subscription) close() {
	s.poller.mu.Lock()
	defer s.poller.mu.Unlock()
	delete(s.poller.stores, s.store.Name)
}

// run polls until ctx ends.
func (l *leaderPoller) run(ctx context.Context) {
	for node := *l.node; ctx.Err() == nil; {
		bulletin, err := l.longPollForStateChanges(ctx, &node)
		if l.notifySubscribedStores(&bulletin, err != nil); err != nil { // a lasting error also fails the status reports
			wait.For(ctx, record.ReportEvery)
		}
	}
}

func (l *leaderPoller) longPollForStateChanges(ctx context.Context, node *client.Client) (bulletin record.LongPollResponse, err error) {
	request := api.AllStoresLongPoll{Format: format.Number, Process: l.process, News: map[string]int64{}}
	l.mu.Lock()
	for name, s := range l.stores {
		request.News[name] = s.revision
	}
	l.mu.Unlock()

	ctx, cancel := context.WithTimeout(ctx, pollTimeout)
	defer cancel()
	result, err := node.Execute(ctx, "/api/stores/listen", request)
	if err != nil {
		return bulletin, err
	}

	if err := json.Unmarshal(result.Answer, &bulletin); err != nil {
		return bulletin, fmt.Errorf("decoding the leader's response: %w", err)
	}
	return bulletin, nil
}

// notifySubscribedStores passes the result of a poll to the stores.
func (l *leaderPoller) notifySubscribedStores(bulletin *record.LongPollResponse, failed bool) {
	l.mu.Lock()
	defer l.mu.Unlock()

	for name, s := range l.stores {
		if news, differs := bulletin.News[name]; differs || failed && !l.failed {
			s.revision = news
			s.changed.Broadcast()
		}
		s.store.followPipeline(bulletin.Positions[s.store.Pipeline], bulletin.Servers[s.store.Pipeline])
	}

	l.failed = failed
}

// awaitStoreStateChange implements store.Config.Listen. It waits until the shared long poll sees a
// revision newer than knownRevision, or until the timeout. It returns true if nothing has changed
// and the leader has counted the poll as this store's heartbeat.
func (s *subscription) awaitStoreStateChange(ctx context.Context, knownRevision int64, timeout time.Duration) (renewed bool) {
	timer := time.NewTimer(wait.ClockAlignedPause(timeout))
	defer timer.Stop()

	for timedOut := false; ; {
		changed := s.changed.Next()
		s.poller.mu.Lock()
		polled, failed := s.revision, s.poller.failed
		s.poller.mu.Unlock()

		switch {
		case timedOut:
			return polled == knownRevision && !failed
		// Return when the poll has seen a newer revision, but only once for each revision. Each
		// leader numbers its revisions independently, so the previous leader's last revision can
		// stay above knownRevision. Without the limit, the caller would then spin.
		case polled > knownRevision && polled != s.delivered:
			s.delivered = polled
			return false
		}

		select {
		case <-changed:
		case <-timer.C:
			timedOut = true
		case <-ctx.Done():
			return false
		}
	}
}
