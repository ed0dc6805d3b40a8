package registry

import (
	"maps"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/timex"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

type receivedReport struct {
	record.Report

	received time.Time
	lastSeen time.Time // of the process's last report or long poll
}

// Receive keeps a process's report. It returns the process's previous one, or nil.
func (r *Registry) Receive(name string, latest *record.Report) (previous *record.Report) {
	r.mu.Lock()
	defer r.mu.Unlock()

	e := r.entryLocked(name)
	if before, known := e.reports[latest.Process]; known {
		previous = &before.Report
	}

	// An idle process would otherwise not learn for a while that it is in charge.
	if len(e.reports) > 0 && mayChangeRoles(previous, latest) {
		r.wakeLocked(e)
	}

	now := time.Now()
	e.reports[latest.Process] = receivedReport{Report: *latest, received: now, lastSeen: now}
	return previous
}

func mayChangeRoles(previous, latest *record.Report) bool {
	return previous == nil ||
		previous.Ready != latest.Ready ||
		previous.Reach.Stalled != latest.Reach.Stalled ||
		previous.Definition.Hash != latest.Definition.Hash
}

// Live returns the latest reports of a store's live processes.
func (r *Registry) Live(name string) (live record.Reports) {
	r.mu.Lock()
	defer r.mu.Unlock()

	e := r.entryLocked(name)
	r.forgetDeadLocked(e)

	for _, process := range slices.Sorted(maps.Keys(e.reports)) {
		live = append(live, e.reports[process].Report)
	}
	return live
}

// LastSeen returns when a live process of the store was last heard from; zero if there is none.
func (r *Registry) LastSeen(name string) (last time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()

	e := r.entryLocked(name)
	r.forgetDeadLocked(e)

	for _, report := range e.reports {
		last = timex.Later(last, report.lastSeen)
	}
	return last
}

// Names returns the stores that this leader has heard of, or was asked about.
func (r *Registry) Names() []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Collect(maps.Keys(r.stores))
}

// HeardFromAll reports whether this node has led for long enough to know every live process.
func (r *Registry) HeardFromAll() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return !r.leaderSince.IsZero() && time.Since(r.leaderSince) > record.ProcessTimeout
}

func (r *Registry) forgetDeadLocked(e *entry) {
	for process, report := range e.reports {
		if time.Since(report.lastSeen) > record.ProcessTimeout {
			delete(e.reports, process)
			r.wakeLocked(e) // another process may be in charge now
		}
	}
}
