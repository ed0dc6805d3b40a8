package store

import (
	"cmp"
	"context"
	"fmt"
	"reflect"
	"sync"
	"sync/atomic"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/source"
)

const (
	// loadReportInterval is how often the process sends the store's status to the leader during an
	// initial load or reindex. It is shorter than the usual record.ReportEvery, because the leader
	// moves the load to its next stage only when it receives a status report.
	loadReportInterval = 200 * time.Millisecond
	// loadReportIntervalPerStore, multiplied by the number of stores in the process, is the time
	// between status reports during an initial load or reindex. With 50 stores, for example, each
	// store reports every 500 ms, so the process sends about 100 reports per second. The interval
	// is clamped between loadReportInterval and record.ReportEvery.
	loadReportIntervalPerStore = 10 * time.Millisecond
)

// leaderLink is a store's connection to the cluster's leader. It implements compare.Leader and
// compare.Requests.
type leaderLink struct {
	exchange  func(context.Context, *record.Report) (record.Answer, error) // see Config.Report
	addStatus func(*record.Report)
	onAnswer  func(*record.Answer) // runs before any task sees the answer

	reporting wait.Mutex                    // serializes reports, so answers stay in order
	answer    atomic.Pointer[record.Answer] // the latest one; read-only
	reported  atomic.Pointer[record.Report] // the status in the last successful report
	clock     source.Clock                  // the leader's
	wakeTasks wait.Signal                   // wakes Await, and the tasks that run afterReport

	mu     sync.Mutex
	served record.LeaderRequests // see record.Report.Served
}

// report adds this process's status to r, sends r to the leader, and keeps the answer.
func (l *leaderLink) report(ctx context.Context, r record.Report) (*record.Answer, error) {
	l.reporting.Lock()
	defer l.reporting.Unlock()
	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()

	last := l.answer.Load()
	r.Has = last.Digest
	l.addStatus(&r)

	asked := time.Now()
	answer, err := l.exchange(ctx, &r)
	if err != nil {
		return nil, fmt.Errorf("reporting the store's status to the nodes: %w", err)
	}
	l.clock.Observe(asked, cmp.Or(answer.Now, asked), time.Now())
	answer.RestoreKnownRecord(last)
	l.onAnswer(&answer)

	r.Has = ""
	r.Event = nil
	r.Number = false
	r.Explained = nil
	r.SpotChecked = time.Time{}
	l.reported.Store(&r)
	l.answer.Store(&answer)
	return &answer, nil
}

func (l *leaderLink) CachedState() *record.Answer { return l.answer.Load() }

func (l *leaderLink) Send(ctx context.Context, e record.Event) error {
	_, err := l.report(ctx, record.Report{Event: &e})
	return err
}

func (l *leaderLink) Poll(ctx context.Context) (*record.Answer, error) {
	return l.report(ctx, record.Report{})
}

func (l *leaderLink) Await(ctx context.Context, met func(*record.Answer) bool) error {
	for next := l.wakeTasks.Next(); !met(l.answer.Load()); next = l.wakeTasks.Next() {
		select {
		case <-next:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return nil
}

func (l *leaderLink) servedRequests() record.LeaderRequests {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.served
}

func (l *leaderLink) Open(answer *record.Answer, kind record.RequestKind) (_ record.LeaderRequest, isOpen bool) {
	request := answer.Requests.Of(kind)
	return request, request.IsOpen(l.servedRequests())
}

func (l *leaderLink) Confirm(ctx context.Context, request record.LeaderRequest) {
	l.mu.Lock()
	l.served = l.served.With(request)
	l.mu.Unlock()

	_, _ = l.Poll(ctx) // every later report repeats the confirmation
}

// populateStatusReport adds the store's status in this process to a report.
func (s *Store) populateStatusReport(r *record.Report) {
	s.mu.Lock()
	defer s.mu.Unlock()

	r.Process = s.cfg.Process
	r.Definition = s.cfg.Definition
	r.Started = s.loaded.Load().at
	r.PassShare = s.cfg.PassShare
	r.Verifiable = s.cfg.Target.Reader != nil

	r.Reach = *s.reach.Load()
	r.Ready = s.isReadyLocked() && !r.Reach.HandedOver
	r.Paused = s.hasPausedLocked()
	r.Served = s.leader.servedRequests()

	r.Written = s.written.Load()
	r.Cost = s.meter.Total()
	if embedder := s.cfg.Target.Embedder; embedder != nil {
		r.Embedded = embedder.Counts()
	}
	if s.cfg.DroppedLogLines != nil {
		r.DroppedLogLines = s.cfg.DroppedLogLines()
	}

	r.Generations = map[string]record.Progress{}
	consumerErrs := map[string]error{}
	for name, gen := range s.generations {
		r.Generations[name], consumerErrs[name] = gen.progress()
	}

	r.Conditions = s.conditionsLocked(consumerErrs)
	for i := range r.Conditions {
		if c := &r.Conditions[i]; !c.Since.IsZero() {
			c.Since = c.Since.Add(s.leader.clock.Offset())
		}
	}

	r.Updates = s.updatesLocked(consumerErrs)
	s.addSpotCheckLocked(r)
}

// isReadyLocked reports whether the leader may start a generation with the config file's
// definition.
func (s *Store) isReadyLocked() bool {
	may, _ := s.mayReindexWithNewQuery()
	return s.targetOK && s.queryErr == nil && may
}

// loadedConfig describes the process's latest config file.
type loadedConfig struct {
	at       time.Time // see record.Report.Started
	siblings []string  // see Config.Siblings
}

// RecordConfigReload tells the store that the process has reloaded its config file, and that the
// store's own entry is unchanged. storeNames lists all stores in the new file, and replaces
// Config.Siblings.
func (s *Store) RecordConfigReload(storeNames []string) {
	s.loaded.Store(&loadedConfig{time.Now(), storeNames})
}

// awaitNextReport blocks until the store must send its status to the leader again: when
// the interval has passed, or the store's state on the leader has changed. It returns the time at
// which the leader last counted this process as alive.
func (s *Store) awaitNextReport(ctx context.Context, last *record.Answer) (lastHeartbeat time.Time) {
	lastHeartbeat = time.Now()
	pause := record.ReportEvery
	if r := &last.Record; r.Live == nil || r.Next != nil || r.Live.Stage == record.Created {
		perStore := time.Duration(len(s.loaded.Load().siblings)) * loadReportIntervalPerStore
		pause = min(max(loadReportInterval, perStore), record.ReportEvery)
	}

	due := lastHeartbeat.Add(record.IdleReportEvery - record.ReportEvery/2) // pauses end on whole seconds
	if analysis := time.Unix(0, s.analysisDue.Load()); analysis.After(lastHeartbeat) && analysis.Before(due.Add(pause)) {
		due = analysis
	}

	for s.cfg.Listen(ctx, last.News, pause) {
		lastHeartbeat = time.Now()
		if !lastHeartbeat.Before(due) || !s.isIdle(last) {
			break
		}
	}
	return lastHeartbeat
}

// isIdle reports whether the store can skip sending its status to the leader: the status is healthy
// and unchanged, and no load, reconciliation or other work is waiting for the leader's next
// response.
func (s *Store) isIdle(last *record.Answer) bool {
	if !last.IsStoreIdle() || last.Record.Live.Definition.Hash != s.cfg.Definition.Hash {
		return false
	}
	if !last.Record.Live.Definition.Tenants.Equal(s.cfg.Definition.Tenants) {
		return false
	}

	var now record.Report
	s.populateStatusReport(&now)
	now.SpotChecked = time.Time{}
	return now.Ready && now.Conditions.Stopper() == nil && reflect.DeepEqual(&now, s.leader.reported.Load())
}
