package registry

import (
	"cmp"
	"context"
	"encoding/json"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/cluster"
	"github.com/kafkasync/kafkasync/internal/control/supervisor"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/source"
)

// LongPollAllStores is a long poll by a store process for all of its stores. The request has the
// revision number that the process last saw for each store. LongPollAllStores returns when one of
// those numbers is outdated, or after record.ReportEvery. The poll also counts as a heartbeat, so
// the process need not keep repeating the status of an idle store.
func (r *Registry) LongPollAllStores(ctx context.Context, o api.AllStoresLongPoll) (result api.Result, err error) {
	if err := cmp.Or(cluster.RequireLeader(r.Raft), r.Raft.Ready()); err != nil {
		return result, err
	}

	timeout := time.NewTimer(wait.ClockAlignedPause(record.ReportEvery))
	defer timeout.Stop()

	announced := r.revisionChanged.Next()
	answer := record.LongPollResponse{
		News:      r.checkLongPollRevisions(o),
		Positions: map[string]source.Position{},
		Servers:   map[string]string{},
	}
	for waiting := true; waiting && len(answer.News) == 0; {
		select {
		case <-announced:
			announced = r.revisionChanged.Next()
			answer.News = r.checkLongPollRevisions(o)
		case <-timeout.C:
			waiting = false
		case <-ctx.Done():
			return result, context.Cause(ctx)
		}
	}

	for _, p := range r.Raft.Status().Pipelines {
		answer.Positions[p.Name] = p.Position
		answer.Servers[p.Name] = StreamServerID(r.Pipelines.Find(p.Name))
	}
	result.Answer, err = json.Marshal(answer)
	return result, err
}

// checkLongPollRevisions counts a long poll as a heartbeat for each store in it. It returns
// the current revision of each store whose revision differs from the one in the poll.
func (r *Registry) checkLongPollRevisions(o api.AllStoresLongPoll) map[string]int64 {
	r.mu.Lock()
	defer r.mu.Unlock()

	differing := map[string]int64{}
	now := time.Now()
	for name, known := range o.News {
		var news int64
		if e := r.stores[name]; e != nil {
			r.forgetDeadLocked(e)
			// Count the poll as a heartbeat only if the process has also sent a status report for
			// this store recently. Otherwise a store whose status reports no longer arrive would
			// look alive for as long as the process keeps polling.
			if report, live := e.reports[o.Process]; live && now.Sub(report.received) < record.MaxIdleReportAge {
				report.lastSeen = now
				e.reports[o.Process] = report
				news = e.revision
			}
		}

		if news != known {
			differing[name] = news
		}
	}
	return differing
}

// Revision returns the number that a store's long polls watch: see record.Answer.News.
func (r *Registry) Revision(name string) int64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.entryLocked(name).revision
}

// Wake raises a store's revision, which ends the long polls for that store.
func (r *Registry) Wake(name string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.wakeLocked(r.entryLocked(name))
}

func (r *Registry) wakeLocked(e *entry) {
	e.revision++
	r.revisionChanged.Broadcast()
}

// StreamServerID returns record.Answer.Server. Without a stream, the server may have restarted.
func StreamServerID(m *supervisor.Pipeline) string {
	if m == nil || m.Outlet.Load() == nil {
		return ""
	}
	return m.Source.StreamServerID()
}
