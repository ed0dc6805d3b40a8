// Package write loads the documents of one generation from the database, and writes them to the
// target. It adapts to what both can take, and keeps a bad document from blocking the others.
package write

import (
	"context"
	"log/slog"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/target"
	"github.com/kafkasync/kafkasync/source"
)

const (
	// MaxKeys bounds the number of documents that are loaded and written at once.
	MaxKeys = 1000
	// MaxBytes bounds their size. A single document may exceed it.
	MaxBytes = 4 << 20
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
	ReplicaLoads ReplicaLoads
	Embeds       []record.Embed // the vectors that Target.Embedder adds
	Target       target.Target
	Leader       target.Leader
	MayRun       func() error // returns why the query must not run
	// LeavesOut selects the fields that no document gets. It may be nil.
	LeavesOut func(source.Field) bool
	// OnWritten gets the documents that were written, deleted or rejected. It may be nil.
	OnWritten func(docs []target.Document, rejected map[string]error)

	// These are shared with the store's other generations.
	Slots   Slots
	Memory  *Pool // for documents between their load and their write
	Meter   *Meter
	Written *atomic.Uint64 // see record.Report.Written
	Logger  *slog.Logger
}

func (c *Config) state() *record.Generation { return c.Leader.CachedState().StateOf(c.Generation) }

// isLoading reports whether the generation is not live yet.
func (c *Config) isLoading() bool {
	next := c.Leader.CachedState().Record.Next
	return next != nil && next.Name == c.Generation
}

// Slots is a semaphore with one token for each batch that is being loaded or written.
type Slots chan struct{}

// poolBytes is the size of a Pool, and minBytes what even an empty one grants.
const (
	poolBytes = 32 << 20
	minBytes  = 128 << 10
)

// Pool grants less as it empties. It never blocks, so a store whose target hangs makes the
// batches of the other stores smaller, but stops none.
type Pool struct {
	mu    sync.Mutex
	used  int
	large Slots // see largeTurn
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

// bottleneckWindow is the time constant with which a meter forgets past waits.
const bottleneckWindow = 10 * time.Second

// Meter measures where a store's time goes. Its zero value is ready for use.
type Meter struct {
	mu      sync.Mutex
	cost    record.Cost
	waits   map[record.Bottleneck]*waitLoad
	decayed time.Time
}

// waitLoad counts the goroutines that wait for one system. Like a load average, it includes a call
// that has not returned, which a sum of durations would miss.
type waitLoad struct{ now, average float64 }

// Account names a part of record.Cost.
type Account int

// The accounts of a Meter.
const (
	Changes Account = iota
	Loads
	Passes
	Target
	Replica // a part of the database time in the other accounts
)

// Charging returns a context whose database time is added to an account.
func (m *Meter) Charging(ctx context.Context, to Account) context.Context {
	ctx = source.WithReplicaTimer(ctx, func(took time.Duration) { m.Add(Replica, took) })
	return source.WithTimer(ctx, func(took time.Duration) { m.Add(to, took) })
}

// Add adds time to an account.
func (m *Meter) Add(to Account, took time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()

	switch to {
	case Changes:
		m.cost.Changes += took.Seconds()
	case Loads:
		m.cost.Loads += took.Seconds()
	case Passes:
		m.cost.Passes += took.Seconds()
	case Target:
		m.cost.Target += took.Seconds()
	case Replica:
		m.cost.Replica += took.Seconds()
	}
}

// Total returns the time in all accounts.
func (m *Meter) Total() record.Cost {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.cost
}

// waitFor records a wait until the result is called.
func (m *Meter) waitFor(what record.Bottleneck) (done func()) {
	began := time.Now()
	m.addWaiters(what, 1)
	return func() {
		m.addWaiters(what, -1)
		if what == record.OnTarget {
			m.Add(Target, time.Since(began))
		}
	}
}

func (m *Meter) addWaiters(what record.Bottleneck, n float64) {
	m.mu.Lock()
	defer m.mu.Unlock()

	m.decayLocked()
	if m.waits == nil {
		m.waits = map[record.Bottleneck]*waitLoad{}
	}
	if m.waits[what] == nil {
		m.waits[what] = &waitLoad{}
	}
	m.waits[what].now += n
}

func (m *Meter) decayLocked() {
	now := time.Now()
	kept := math.Exp(-now.Sub(m.decayed).Seconds() / bottleneckWindow.Seconds())
	for _, load := range m.waits {
		load.average = kept*load.average + (1-kept)*load.now
	}
	m.decayed = now
}

// Bottleneck returns what the store has recently waited for most; "" if it has hardly waited.
func (m *Meter) Bottleneck() (worst record.Bottleneck) {
	m.mu.Lock()
	defer m.mu.Unlock()

	m.decayLocked()
	most := 0.05
	for what, load := range m.waits {
		if load.average > most {
			worst = what
			most = load.average
		}
	}
	return worst
}

type meterKey struct{}

// embedding records a wait for an Embedder, which must get the returned context.
func (m *Meter) embedding(ctx context.Context) (_ context.Context, done func()) {
	return context.WithValue(ctx, meterKey{}, m), m.waitFor(record.OnProvider)
}

// ForEmbedder returns the target for an Embedder, whose writes then count as time in the target
// rather than as a wait for the provider.
func ForEmbedder(t target.Target) target.Target {
	t.Writer = embedderWriter{t.Writer}
	return t
}

type embedderWriter struct{ target.Writer }

func (w embedderWriter) Write(ctx context.Context, generation string, docs []target.Document) (map[string]error, error) {
	if m, ok := ctx.Value(meterKey{}).(*Meter); ok {
		m.addWaiters(record.OnProvider, -1)
		defer m.addWaiters(record.OnProvider, 1)
		defer m.waitFor(record.OnTarget)()
	}
	return w.Writer.Write(ctx, generation, docs)
}
