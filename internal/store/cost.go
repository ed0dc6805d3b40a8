package store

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

// meter measures where a store's time goes. Its zero value is ready for use.
type meter struct {
	mu      sync.Mutex
	cost    record.Cost
	waits   map[record.Bottleneck]*waitLoad
	decayed time.Time
}

// waitLoad counts the goroutines that wait for one system. Like a load average, it includes a call
// that has not returned, which a sum of durations would miss.
type waitLoad struct{ now, average float64 }

// charging returns a context whose database time is added to a field of m.cost.
func (m *meter) charging(ctx context.Context, field *float64) context.Context {
	return source.WithTimer(ctx, func(took time.Duration) { m.add(field, took) })
}

func (m *meter) add(field *float64, took time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	*field += took.Seconds()
}

func (m *meter) total() record.Cost {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.cost
}

// waitFor records a wait until the result is called.
func (m *meter) waitFor(what record.Bottleneck) (done func()) {
	began := time.Now()
	m.addWaiters(what, 1)
	return func() {
		if m.addWaiters(what, -1); what == record.OnTarget {
			m.add(&m.cost.Target, time.Since(began))
		}
	}
}

func (m *meter) addWaiters(what record.Bottleneck, n float64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.decayLocked(); m.waits == nil {
		m.waits = map[record.Bottleneck]*waitLoad{}
	}
	if m.waits[what] == nil {
		m.waits[what] = &waitLoad{}
	}
	m.waits[what].now += n
}

func (m *meter) decayLocked() {
	now := time.Now()
	kept := math.Exp(-now.Sub(m.decayed).Seconds() / bottleneckWindow.Seconds())
	for _, load := range m.waits {
		load.average = kept*load.average + (1-kept)*load.now
	}
	m.decayed = now
}

// bottleneck returns what the store has recently waited for most; "" if it has hardly waited.
func (m *meter) bottleneck() (worst record.Bottleneck) {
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

// charged returns a step whose database time is added to a field of m.cost.
func (m *meter) charged(field *float64, do step) step {
	return func(ctx context.Context, answer *record.Answer, known *record.Generation) error {
		return do(m.charging(ctx, field), answer, known)
	}
}

// awaitVisible waits until queries see the commits.
func (l *loader) awaitVisible(ctx context.Context, commits []source.Commit) error {
	defer l.store.meter.waitFor(record.OnCommit)()
	return l.documents.AwaitVisible(ctx, commits)
}

type meterKey struct{}

// embedding records a wait for an Embedder, which must get the returned context.
func (m *meter) embedding(ctx context.Context) (_ context.Context, done func()) {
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
	if m, ok := ctx.Value(meterKey{}).(*meter); ok {
		m.addWaiters(record.OnProvider, -1)
		defer m.addWaiters(record.OnProvider, 1)
		defer m.waitFor(record.OnTarget)()
	}
	return w.Writer.Write(ctx, generation, docs)
}
