// Package write loads the documents of one generation from the database, and writes them to the
// target. It adapts to what both can take, and keeps a bad document from blocking the others.
package write

import (
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/target"
)

const (
	// MaxKeys and MaxBytes bound the documents that are loaded and written at once. A single
	// document may exceed MaxBytes.
	MaxKeys, MaxBytes = 1000, 4 << 20
	// MaxWriters is how many such writes a store runs at once, besides one small write.
	MaxWriters = target.Writers - 1
	// MaxCountedQueryTime caps the duration that is counted for one query. A longer query was
	// stalled, not working: the process was frozen, or a server was down.
	MaxCountedQueryTime = 10 * time.Second
)

// Config holds what the Loader and the Writer of one generation need.
type Config struct {
	Generation   string
	Definition   record.Definition
	Encoding     route.Encoding
	ReplicaLoads bool           // large batches are loaded from the read replica
	Embeds       []record.Embed // the vectors that Target.Embedder adds
	Target       target.Target
	Leader       target.Leader
	MayRun       func() error // returns why the query must not run

	// These are shared with the store's other generations.
	Slots   Slots
	Memory  *Pool // for documents between their load and their write
	Meter   *Meter
	Written *atomic.Uint64 // see record.Report.Written
	Logger  *slog.Logger
}

func (c *Config) state() *record.Generation { return c.Leader.CachedState().StateOf(c.Generation) }

// Slots is a semaphore with one token for each batch that is being loaded or written.
type Slots chan struct{}

// poolBytes is the size of a Pool, and minBytes what even an empty one grants.
const poolBytes, minBytes = 32 << 20, 128 << 10

// Pool grants less as it empties. It never blocks, so a store whose target hangs makes the
// batches of the other stores smaller, but stops none.
type Pool struct {
	mu   sync.Mutex
	used int
}

// Take reserves and returns up to MaxBytes.
func (p *Pool) Take() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	n := min(max((poolBytes-p.used)/8, minBytes), MaxBytes)
	p.used += n
	return n
}

// Release returns n reserved bytes.
func (p *Pool) Release(n int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.used -= n
}

// Used returns the reserved bytes.
func (p *Pool) Used() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.used
}
