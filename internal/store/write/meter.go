package write

import (
	"context"
	"math"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/target"
	"github.com/kafkasync/kafkasync/source"
)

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
)

// Charging returns a context whose database time is added to an account.
func (m *Meter) Charging(ctx context.Context, to Account) context.Context {
	return source.WithTimer(ctx, func(took time.Duration) { m.Add(to, took) })
}

// Add adds time to an account.
func (m *Meter) Add(to Account, took time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	c := &m.cost
	*[...]*float64{Changes: &c.Changes, Loads: &c.Loads, Passes: &c.Passes, Target: &c.Target}[to] += took.Seconds()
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
			worst, most = what, load.average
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
