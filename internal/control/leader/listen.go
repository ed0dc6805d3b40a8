package leader

import (
	"cmp"
	"context"
	"encoding/json"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/cluster"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/source"
)

// LongPollStore is a long poll by a store process. It returns when the leader's state of one store
// has changed, or after the timeout. Processes of earlier releases use it, and current processes
// fall back to it while LongPollAllStores fails.
func (s *Leader) LongPollStore(ctx context.Context, o api.StoreLongPoll) (api.Result, error) {
	if err := cluster.RequireLeader(s.records); err != nil {
		return api.Result{}, err
	}
	s.mu.Lock()
	h := s.stores[o.Store]
	if h == nil || h.revision != o.News {
		s.mu.Unlock()
		return api.Result{}, nil
	}
	announced := h.revisionChanged.Next()
	s.mu.Unlock()
	select {
	case <-announced:
	case <-time.After(wait.ClockAlignedPause(min(o.Timeout, record.ReportEvery))):
	case <-ctx.Done():
	}
	return api.Result{}, nil
}

// LongPollAllStores is a long poll by a store process for all of its stores. The request has the
// revision number that the process last saw for each store. LongPollAllStores returns when one of
// those numbers is outdated, or after record.ReportEvery. The poll also counts as a heartbeat, so
// the process need not keep repeating the status of an idle store.
func (s *Leader) LongPollAllStores(ctx context.Context, o api.AllStoresLongPoll) (result api.Result, err error) {
	if err := cmp.Or(cluster.RequireLeader(s.records), s.records.Ready()); err != nil {
		return result, err
	}
	timeout := time.NewTimer(wait.ClockAlignedPause(record.ReportEvery))
	defer timeout.Stop()
	announced := s.revisionChanged.Next()
	answer := record.LongPollResponse{News: s.checkLongPollRevisions(o), Positions: map[string]source.Position{}, Servers: map[string]string{}}
	for waiting := true; waiting && len(answer.News) == 0; {
		select {
		case <-announced:
			announced = s.revisionChanged.Next()
			answer.News = s.checkLongPollRevisions(o)
		case <-timeout.C:
			waiting = false
		case <-ctx.Done():
			return result, context.Cause(ctx)
		}
	}
	for _, p := range s.records.Status().Pipelines {
		answer.Positions[p.Name], answer.Servers[p.Name] = p.Position, streamServerID(s.pipelines.Find(p.Name))
	}
	result.Answer, err = json.Marshal(answer)
	return result, err
}

// checkLongPollRevisions counts a long poll as a heartbeat for each store in it. It returns
// the current revision of each store whose revision differs from the one in the poll.
func (s *Leader) checkLongPollRevisions(o api.AllStoresLongPoll) map[string]int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	differing, now := map[string]int64{}, time.Now()
	for name, known := range o.News {
		var news int64
		if h := s.stores[name]; h != nil {
			s.forgetDeadProcesses(h)
			// Count the poll as a heartbeat only if the process has also sent a status report for
			// this store recently. Otherwise a store whose status reports no longer arrive would
			// look alive for as long as the process keeps polling.
			if r, live := h.reports[o.Process]; live && now.Sub(r.received) < record.MaxIdleReportAge {
				r.lastSeen, news = now, h.revision
				h.reports[o.Process] = r
			}
		}
		if news != known {
			differing[name] = news
		}
	}
	return differing
}

// forgetDeadProcesses drops the reports of processes that have timed out. The caller holds s.mu.
func (s *Leader) forgetDeadProcesses(h *storeState) {
	for process, r := range h.reports {
		if time.Since(r.lastSeen) > record.ProcessTimeout {
			delete(h.reports, process)
			s.wakeLongPollsLocked(h) // another process may be in charge now
		}
	}
}

// wakeLongPolls increments a store's revision, which ends the long polls for that store.
func (s *Leader) wakeLongPolls(name string) {
	h, _ := s.storeStateAndLiveReports(name, nil)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.wakeLongPollsLocked(h)
}

func (s *Leader) wakeLongPollsLocked(h *storeState) {
	h.revision++
	h.revisionChanged.Broadcast()
	s.revisionChanged.Broadcast()
}
