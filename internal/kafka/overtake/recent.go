package overtake

import (
	"sync"
	"time"

	"github.com/cespare/xxhash/v2"
)

// recentWindow and maxRecent bound each half of Recent.
const recentWindow, maxRecent = 4 * time.Second, 5000

// Recent counts the changes of rows in the last four to eight seconds. The zero value is ready for
// concurrent use.
type Recent struct {
	mu           sync.Mutex
	newer, older map[uint64]int // by the hash of the key
	rotated      time.Time
}

// Add counts a change, and returns the number of earlier ones.
func (r *Recent) Add(key string) int {
	r.mu.Lock()
	defer r.mu.Unlock()

	if age := time.Since(r.rotated); age >= recentWindow || len(r.newer) >= maxRecent {
		r.older = r.newer
		r.newer = map[uint64]int{}
		r.rotated = time.Now()
		if age >= 2*recentWindow {
			r.older = nil
		}
	}

	hash := xxhash.Sum64String(key)
	r.newer[hash]++
	return r.newer[hash] + r.older[hash] - 1
}
