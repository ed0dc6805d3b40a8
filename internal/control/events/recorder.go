// Package events records what happens in the cluster, and since when each problem has lasted.
//
// The leader derives most events from the differences between successive statuses. What a status
// does not show, such as a command, is recorded by the node on which it happens, and passed to the
// leader. The leader keeps the events and the ongoing facts in one value in Raft, so that its
// successor continues where it has stopped.
package events

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/cluster"
	"github.com/kafkasync/kafkasync/internal/control/status/health"
	"github.com/kafkasync/kafkasync/internal/lib/timex"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/raftstate"
)

const (
	// lookEvery is how often the leader builds a status of its own.
	lookEvery = 10 * time.Second
	// pollEvery is how often a node checks who leads.
	pollEvery = 2 * time.Second
	// minPause separates two rounds of the recorder, and so limits its writes to Raft.
	minPause     = time.Second
	roundTimeout = 10 * time.Second
	// leaderlessAfter is how long a node has to be without a leader for that to be an event.
	leaderlessAfter = 10 * time.Second
	// maxPending limits the events that wait for a leader. The oldest are dropped.
	maxPending = 100
)

// Raft stores the journal. It is implemented by *raftstate.Node.
type Raft interface {
	cluster.Peers
	Events() string
	SaveEvents(ctx context.Context, encoded string) error
}

// Recorder keeps the journal of events. Only Run waits for anything.
type Recorder struct {
	raft    Raft
	status  func(context.Context) (api.Status, error)
	log     *slog.Logger
	started time.Time
	wake    chan struct{}

	mu      sync.Mutex
	pending []api.Event // recorded on this node, and not yet taken over by a leader
	// journal is the leader's working copy. It was decoded from base in the Raft term.
	journal *journal
	base    string
	term    uint64
	// leaderlessSince is zero while this node knows a leader.
	leaderlessSince time.Time
}

// New returns a Recorder. status returns the leader's status, which has been through AddProblems.
func New(raft Raft, status func(context.Context) (api.Status, error), log *slog.Logger) *Recorder {
	return &Recorder{raft: raft, status: status, log: log, started: currentTime(), wake: make(chan struct{}, 1)}
}

func currentTime() time.Time { return asStored(time.Now()) }

// asStored returns a time that survives encoding unchanged.
func asStored(t time.Time) time.Time { return t.UTC().Truncate(time.Millisecond) }

// Record queues events for the journal. An event without a time has just happened. An event must
// quote no row data.
func (r *Recorder) Record(events ...api.Event) {
	r.mu.Lock()
	defer r.mu.Unlock()

	for _, e := range events {
		e.Time = cmp.Or(asStored(e.Time), currentTime())
		e.Text, e.Detail = tidy(e.Text), tidy(e.Detail)
		r.pending = append(r.pending, e)
	}

	r.pending = slices.Delete(r.pending, 0, max(0, len(r.pending)-maxPending))
	wait.Notify(r.wake)
}

// Events returns the events that this node knows, the oldest first. It needs no leader.
func (r *Recorder) Events() []api.Event {
	// Read the queue first. Otherwise an event could leave it after the journal has been read.
	pending := r.pendingEvents()

	known, _ := decodeJournal(r.raft.Events()) // the leader logs the error
	for _, e := range pending {
		known.addOnce(e)
	}
	return known.events()
}

// LastingProblems returns, by ID, the start of each stored problem that has not gone.
func (r *Recorder) LastingProblems() map[string]time.Time {
	known, _ := decodeJournal(r.raft.Events()) // the leader logs the error

	lasting := map[string]time.Time{}
	for key, open := range known.Open {
		if open.isProblem() && open.Gone.IsZero() {
			lasting[key] = open.Since
		}
	}
	return lasting
}

// AddProblems sets status.Problems, status.Unconfirmed, and the start of each condition. On the
// leader, it also notes the problems that have begun or gone.
func (r *Recorder) AddProblems(status *api.Status) {
	now := currentTime()
	state := r.raft.Status()
	problems := problemsOf(status, now)

	r.mu.Lock()
	defer r.mu.Unlock()

	var known *journal
	if status.Cluster.Leader == "" {
		// Nothing can be stored. What the last leader did not know of began when it was lost.
		known, _ = decodeJournal(r.raft.Events())
		known.closeSettled(now)
		known.begin(problems, r.noteLeaderless(state))
	} else {
		known = r.journalOfTerm(state.Term)
		if known.followProblems(status, problems, now) {
			wait.Notify(r.wake)
		}
		status.Unconfirmed = known.unconfirmed(problems)
	}

	since := func(key string) time.Time { return cmp.Or(known.Open[key].Since, now) }

	for _, p := range problems {
		if p.listed == "" {
			status.Problems = append(status.Problems, api.Problem{ID: p.key, Since: since(p.key), Text: p.event.Text})
		}
	}

	for i := range status.Conditions {
		c := &status.Conditions[i]
		for _, id := range c.ProblemIDs() {
			c.Since = timex.EarlierKnown(c.Since, since(id))
		}
	}

	for i := range status.Stores {
		s := &status.Stores[i]
		for k := range s.Conditions {
			s.Conditions[k].Since = since(health.ProblemOf(s, &s.Conditions[k]).IDs[0])
		}
	}
}

// Run records events until ctx ends.
func (r *Recorder) Run(ctx context.Context) {
	r.Record(api.Event{Time: r.started, Kind: api.EventNode, Text: "Node " + r.raft.Status().ID + " started"})

	var last raftstate.Status // as of the last round
	var lastRound time.Time
	var reported bool

	for {
		woken := false
		select {
		case <-ctx.Done():
			return
		case <-r.wake:
			woken = true
		case <-time.After(wait.ClockAlignedPause(pollEvery)):
		}

		state := r.raft.Status()
		reported = r.watchLeader(state, reported)

		elected := state.Leader != last.Leader || state.Term != last.Term
		due := time.Since(lastRound) > lookEvery-pollEvery/2
		if state.Leader == "" || !woken && !elected && !due {
			continue
		}

		last = state
		lastRound = time.Now()
		if err := r.runRound(ctx, state); err != nil {
			r.log.DebugContext(ctx, "could not store the events; the next round tries again", "err", err)
		}
		if woken {
			wait.For(ctx, minPause)
		}
	}
}

// watchLeader records, once, that this node has had no leader for a while. It returns whether that
// is recorded.
func (r *Recorder) watchLeader(state raftstate.Status, reported bool) bool {
	r.mu.Lock()
	if state.Leader != "" {
		r.leaderlessSince = time.Time{}
		r.mu.Unlock()
		return false
	}
	since := r.noteLeaderless(state)
	r.mu.Unlock()

	if reported || time.Since(since) < leaderlessAfter {
		return reported
	}

	r.Record(api.Event{Time: since, Kind: api.EventLeader, Text: "Node " + state.ID + " cannot reach a leader"})
	return true
}

// noteLeaderless returns since when this node has had no leader. It remembers the first answer,
// because every vote moves LeaderSeen. The caller holds mu.
func (r *Recorder) noteLeaderless(state raftstate.Status) time.Time {
	r.leaderlessSince = cmp.Or(r.leaderlessSince, asStored(state.LeaderSeen), r.started)
	return r.leaderlessSince
}

func (r *Recorder) runRound(ctx context.Context, state raftstate.Status) error {
	ctx, cancel := context.WithTimeout(ctx, roundTimeout)
	defer cancel()

	pending := r.pendingEvents()
	var err error

	switch {
	case cluster.IsLeader(state):
		err = r.update(ctx, state, pending)
	case len(pending) > 0:
		_, err = cluster.SendRequest[bool](ctx, r.raft.AskLeader, cluster.AskRecordEvents, pending)
	}
	if err != nil {
		return err
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	r.pending = slices.DeleteFunc(r.pending, func(e api.Event) bool {
		return slices.ContainsFunc(pending, func(sent api.Event) bool { return isSameEvent(&e, &sent) })
	})
	return nil
}

func (r *Recorder) pendingEvents() []api.Event {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.pending)
}

// update compares a new status with the journal, and stores the journal if it has changed.
func (r *Recorder) update(ctx context.Context, state raftstate.Status, pending []api.Event) error {
	status, err := r.status(ctx)
	if err != nil {
		return err
	}

	// The status tolerates a quorum that is slow to confirm. A write must build on the latest one.
	if err := r.raft.ConfirmLeadership(ctx); err != nil {
		return err
	}

	encoded, err := r.compare(&status, &state, pending)
	if err != nil || encoded == "" {
		return err
	}

	err = r.raft.SaveEvents(ctx, encoded)

	r.mu.Lock()
	defer r.mu.Unlock()
	if err != nil {
		r.journal.changed = true
		return err
	}
	r.base = encoded
	return nil
}

// compare brings the journal up to date. It returns the journal's encoding if that has changed.
func (r *Recorder) compare(status *api.Status, state *raftstate.Status, pending []api.Event) (string, error) {
	now := currentTime()

	r.mu.Lock()
	defer r.mu.Unlock()

	// The copy was read before Raft had caught up, or a write that seemed to fail was stored.
	if r.base != r.raft.Events() {
		r.journal = nil
	}

	// Otherwise AddProblems has noted the problems of this status, and perhaps of a later one.
	isReread := r.journal == nil
	known := r.journalOfTerm(state.Term)
	if isReread {
		known.followProblems(status, problemsOf(status, now), now)
	}

	for _, e := range pending {
		known.addOnce(e)
	}
	others := slices.Concat(leadershipOf(status, state), activitiesOf(status), damageOf(status.Stores, known))
	known.followOthers(others, endsOf(status), now)

	if !known.changed {
		return "", nil
	}
	known.changed = false
	return known.encode()
}

// journalOfTerm returns the leader's working copy. The caller holds mu.
func (r *Recorder) journalOfTerm(term uint64) *journal {
	if r.journal != nil && r.term >= term {
		return r.journal
	}

	var err error
	r.base = r.raft.Events()
	r.term = term
	if r.journal, err = decodeJournal(r.base); err != nil {
		r.log.Warn("the stored events cannot be read, and are discarded", "err", err)
	}
	return r.journal
}
