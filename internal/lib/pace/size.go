package pace

import "sync"

// Small is the most rows of a change that counts as an edit. Edits go ahead of bulk work.
const Small = 100

// Combined is the most documents of a lookup, statement or write that several edits share.
const Combined = 3 * Small

// Size is the number of items per request. It halves after a failure, and doubles again after
// successes. It is safe for concurrent use.
type Size struct {
	mu          sync.Mutex
	size, limit int
	// size doubles after patience requests of that size have succeeded. patience grows whenever the
	// doubled size fails, so that a server with a fixed limit is seldom tried beyond it.
	successes, patience int
	probing             bool // size has doubled, and no request of that size has ended yet
}

// NewSize returns a size that starts at its limit.
func NewSize(limit int) *Size { return &Size{size: limit, limit: limit, patience: 1} }

// Get returns how many items the next request may have.
func (s *Size) Get() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.size
}

// Shrink records that a request of n items may have been too large.
func (s *Size) Shrink(n int) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.probing && n > s.size/2 {
		s.patience = min(4*s.patience, s.limit)
	}

	s.size = max(1, min(s.size, n/2))
	s.successes = 0
	s.probing = false
}

// Grow records that a request of n items has succeeded with time to spare.
func (s *Size) Grow(n int) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if n < s.size {
		return
	}

	if s.probing {
		s.patience = max(1, s.patience/2)
		s.probing = false
	}

	s.successes++
	if s.successes >= s.patience && s.size < s.limit {
		s.size = min(2*s.size, s.limit)
		s.successes = 0
		s.probing = true
	}
}
