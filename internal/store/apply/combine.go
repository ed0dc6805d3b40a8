package apply

import (
	"slices"
	"sync"

	"github.com/kafkasync/kafkasync/internal/lib/pace"
	"github.com/kafkasync/kafkasync/source"
)

// combiner holds the small writes that wait for a writer slot. The first to get a slot takes the
// others along, so that they share one visibility check, one load and one request.
//
// Each write has its own goroutine in waitCombined. Suppose that A and B find all slots busy:
//
//  1. A and B add themselves to waiting, and both wait for a slot.
//  2. A gets a slot. It takes the documents of both into one turn, and wakes B.
//  3. B stops waiting without a slot. It finds that it was taken, and waits for A's write.
//  4. A writes the documents and closes done. A and B return the same result.
//
// Step 2 can race with B in two ways, and mu decides both. If B gets a slot too, the second to call
// combine finds itself taken, and releases its slot unused. If B gives up, it either removes itself
// first, so that A never sees it, or it is taken first, and continues with step 3.
// A write that does not fit into A's is not taken, and keeps waiting for a slot.
type combiner struct {
	mu      sync.Mutex
	waiting []*smallWrite
}

// takeFunc returns at most pace.Small documents, and the commits that must be visible first.
type takeFunc func() ([]*pendingDoc, []source.Commit)

type smallWrite struct {
	take takeFunc
	wake func()
	in   *turn // nil until it is taken; guarded by combiner.mu
}

func (c *combiner) add(s *smallWrite) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.waiting = append(c.waiting, s)
}

// remove returns the turn that has taken s, or nil.
func (c *combiner) remove(s *smallWrite) *turn {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.waiting = slices.DeleteFunc(c.waiting, func(other *smallWrite) bool { return other == s })
	return s.in
}

// combine takes first and the waiting writes that fit. It returns nil if first is already taken.
func (c *combiner) combine(first *smallWrite, abort func()) *turn {
	c.mu.Lock()
	defer c.mu.Unlock()

	if first.in != nil {
		return nil
	}

	all := newSharedTurn(abort)
	for _, s := range append([]*smallWrite{first}, c.waiting...) {
		if s.in != nil || len(all.docs)+pace.Small > pace.Combined {
			continue
		}

		docs, commits := s.take()
		for _, d := range docs {
			all.include(d)
		}
		all.commits = append(all.commits, commits...)

		s.in = all
		s.wake()
	}
	return all
}
