package catchup

import (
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

	step      string    // what the running phase is waiting for
	published time.Time // when the first phase last ended

	catchUp, drain, analyze, spotCheck int64 // request IDs: see record.Answer
	lastRequestID                      int64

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

// ask sends a request to a store's processes. It stores a new ID in request, which is a field of
// state, and returns that ID. A process that has finished echoes the ID in its report.
func (wt *Waiter) ask(name string, state *shared, request *int64) int64 {
	defer wt.stores.Wake(name)

	state.mu.Lock()
	defer state.mu.Unlock()

	state.lastRequestID = max(time.Now().UnixNano(), state.lastRequestID+1)
	*request = state.lastRequestID
	return *request
}

// AskToDrain asks a store's processes to apply all remaining messages, and returns the request's
// ID.
func (wt *Waiter) AskToDrain(name string) int64 {
	state := wt.shared.Of(name)
	return wt.ask(name, state, &state.drain)
}

// Hurry returns the record.Answer.Hurry of a store's live generation.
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

	answer.CatchUp = state.catchUp
	answer.Drain = state.drain
	answer.Analyze = state.analyze
	answer.SpotCheck = state.spotCheck
	answer.Hurry = state.lastAwaitedPassID(answer.Record.Live)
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
