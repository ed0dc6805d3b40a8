package catchup

import (
	"slices"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/source"
)

// shared is the state that concurrent waits for one store share, so that they do not repeat each
// other's work.
type shared struct {
	mu     sync.Mutex
	tokens chan struct{} // see turn

	// The start times of the last successful run of two phases. The first waits until changes are
	// published to Kafka, and the second until they are searchable.
	publishPhaseBegan, searchablePhaseBegan time.Time
	// messagesPhaseBegan is the same for the part of the first phase that a verification needs.
	messagesPhaseBegan time.Time

	step      string    // what the running phase is waiting for
	published time.Time // when the first phase last ended

	requests      record.LeaderRequests
	lastRequestID int64

	traced        time.Time     // when a process last reported tables that may be new
	listed        time.Time     // when a process last reported new or altered tenants
	awaitedPasses []awaitedPass // the last few, oldest first
}

// turn returns the semaphore of the call that runs a phase.
func (s *shared) turn() chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.tokens == nil {
		s.tokens = make(chan struct{}, 1)
	}
	return s.tokens
}

func (s *shared) notePublished() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.published = time.Now()
}

func (s *shared) withdraw(kind record.RequestKind) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.requests = s.requests.With(record.LeaderRequest{Kind: kind})
}

// Ask sends a request to a store's processes.
func (wt *Waiter) Ask(name string, kind record.RequestKind) record.LeaderRequest {
	defer wt.stores.Wake(name)

	state := wt.shared.Of(name)
	state.mu.Lock()
	defer state.mu.Unlock()

	state.lastRequestID = max(time.Now().UnixNano(), state.lastRequestID+1)
	request := record.LeaderRequest{Kind: kind, ID: state.lastRequestID}
	state.requests = state.requests.With(request)
	return request
}

// IsServed reports whether one of the reports confirms a request, or a later one that has replaced
// it. A higher ID than the latest is from a former leader, whose clock was ahead.
func (wt *Waiter) IsServed(name string, request record.LeaderRequest, reports ...record.Report) bool {
	state := wt.shared.Of(name)
	state.mu.Lock()
	latest := max(request.ID, state.requests.Of(request.Kind).ID)
	state.mu.Unlock()

	return slices.ContainsFunc(reports, func(r record.Report) bool {
		served := r.Served.Of(request.Kind).ID
		return request.ID <= served && served <= latest
	})
}

// Hurry returns the ID of the request record.ToHurry for a store's live generation.
func (wt *Waiter) Hurry(name string, gen *record.Generation) int {
	state := wt.shared.Of(name)
	state.mu.Lock()
	defer state.mu.Unlock()
	return state.lastAwaitedPassID(gen)
}

// Exchange notes a process's report, whose event is stored, and adds the requests to the answer.
// before is the live generation's trace before that event, or nil.
func (wt *Waiter) Exchange(name string, r *record.Report, before *source.Trace, answer *record.Answer) {
	state := wt.shared.Of(name)
	state.mu.Lock()
	defer state.mu.Unlock()

	if r.Event != nil && r.Event.Trace != nil && answer.Record.Live != nil {
		state.noteTrace(before, r.Event.Trace)
	}
	if e := r.Event; e != nil && e.Tenants != nil && len(e.Tenants.Listed) > 0 {
		state.listed = time.Now()
	}

	hurry := record.LeaderRequest{Kind: record.ToHurry, ID: int64(state.lastAwaitedPassID(answer.Record.Live))}
	answer.Requests = state.requests.With(hurry)
}

// noteTrace notes whether a reported trace may have a replaced table. The caller holds shared.mu.
func (s *shared) noteTrace(before, reported *source.Trace) {
	now := time.Now()
	s.listed = now // a new tenant changes the trace, and must not cost a wait a whole pass

	if before == nil || !haveSameTables(before, reported) {
		s.traced = now
	}
}

// haveSameTables reports whether two traces show that no table was replaced between them.
func haveSameTables(a, b *source.Trace) bool {
	return a.Identity != "" && a.Identity == b.Identity || a.UsedIdentity != "" && a.UsedIdentity == b.UsedIdentity
}
