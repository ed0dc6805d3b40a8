package consumers

import (
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/control/database"
	"github.com/kafkasync/kafkasync/internal/control/node"
	"github.com/kafkasync/kafkasync/internal/dev/sim"
	"github.com/kafkasync/kafkasync/source"
)

// world plays a plan. Only the test's goroutine uses it, except for its catalog, fail and
// judgeRemoval.
type world struct {
	*sim.Cluster

	plan     plan
	catalog  *catalog
	readers  []*reader
	operator operator
	judges   judges

	steps    []timedStep // the next first
	lastStep time.Time
	struck   map[eventKind]int // the events that have had an effect

	emptied  map[string]time.Time // the tables whose restore has failed, and since when
	unlogged map[rowKey]bool      // the rows that have gone without a message
	verdict  atomic.Pointer[verdict]
}

type timedStep struct {
	at time.Time
	do func()
}

// outcome is the result of a plan.
type outcome struct {
	verdict *verdict // nil if all judges are content
	struck  map[eventKind]int
	log     string
}

// play runs a plan in a new world. A verdict does not fail the test, so that the plan can be
// shrunk.
func play(t *testing.T, p plan) (result outcome) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, p)
		defer w.Shutdown()
		defer w.stopReaders()

		w.begin()
		w.run()
		result = outcome{verdict: w.verdict.Load(), struck: w.struck, log: w.Log.String()}
	})
	return result
}

func (s setup) nodes() []string {
	if s.threeNodes {
		return []string{"a", "b", "c"}
	}
	return []string{"a"}
}

func newWorld(t *testing.T, p plan) *world {
	s := sim.NewClusterOf(t, p.nodes(), p.pipelineKeys())
	w := &world{
		Cluster: s, plan: p, catalog: newCatalog(s.DB),
		struck: map[eventKind]int{}, emptied: map[string]time.Time{}, unlogged: map[rowKey]bool{},
	}
	w.operator.seen = map[string]time.Time{}
	w.judges.droppedAt = map[string]int{}

	var pageTime time.Duration
	if p.slowPages {
		pageTime = time.Second
	}
	s.PrepareNode = func(parts *node.Dependencies) {
		parts.Timing.RoutineEvery = 5 * time.Minute // an hour takes seconds of CPU

		open := parts.NewSource
		parts.NewSource = func(c *config.Config, p config.Pipeline, sel source.Selector, heals bool, log *slog.Logger) (database.Source, error) {
			db, err := open(c, p, sel, heals, log)
			return catalogSource{db, w.catalog, pageTime}, err
		}
	}

	for i, spec := range p.readers {
		r := &reader{readerSpec: spec, name: fmt.Sprint(spec.kind, i), world: w}
		r.kept = map[rowKey]stored{}
		w.readers = append(w.readers, r)
	}
	return w
}

// begin starts the servers, and schedules the plan.
func (w *world) begin() {
	for _, table := range tableNames[:firstTables] {
		w.catalog.commit(table, w.catalog.inserts(table, firstRows), true)
	}
	for _, topic := range w.plan.topics() {
		w.createTopic(topic)
	}
	sim.Sleep(replicaLag)

	w.Start(w.plan.nodes()...)
	w.AwaitCluster()

	warmUp := w.warmUp()
	for _, r := range w.readers {
		if r.startsAt == 0 {
			r.start()
		} else {
			w.after(warmUp+r.startsAt, r.start)
		}
	}

	w.after(warmUp, func() {})
	for _, e := range w.plan.events {
		w.after(warmUp+e.at, func() { w.strike(e) })
	}
}

// warmUp returns the time before the first event. The manual promises reports of losses only for a
// group of another client that has been in use for an hour.
func (w *world) warmUp() time.Duration {
	if w.plan.hasFrozenReader() && slices.ContainsFunc(w.plan.events, event.losesMessages) {
		return time.Hour + time.Minute
	}
	return time.Minute
}

func (w *world) createTopic(topic string) {
	if err := w.Kafka.CreateTopic(w.T.Context(), topic); err != nil {
		w.T.Fatal(err)
	}
}

// after schedules a step.
func (w *world) after(d time.Duration, do func()) {
	at := time.Now().Add(d)
	later := slices.IndexFunc(w.steps, func(s timedStep) bool { return s.at.After(at) })
	if later < 0 {
		later = len(w.steps)
	}
	w.steps = slices.Insert(w.steps, later, timedStep{at, do})
}

// run takes the steps, and looks at the status in between, until the judges have decided.
func (w *world) run() {
	w.lastStep = time.Now()

	for nextLook := time.Now(); w.verdict.Load() == nil; {
		if len(w.steps) > 0 && !w.steps[0].at.After(nextLook) {
			next := w.steps[0]
			w.steps = w.steps[1:]
			sim.Sleep(time.Until(next.at))
			next.do()
			w.lastStep = time.Now()
			continue
		}

		sim.Sleep(time.Until(nextLook))
		if w.look() {
			return
		}

		// Most of a run is the wait for an hour to pass, in which looks would only cost CPU.
		nextLook = time.Now().Add(min(max(time.Since(w.lastStep)/10, 15*time.Second), time.Minute))
	}
}

// look shows the status to the operator and the judges, and reports whether the run is over.
func (w *world) look() (over bool) {
	if len(w.Running) == 0 {
		w.judges.wellSince = time.Time{}
		return false
	}

	status := w.Status()
	if status.Cluster.Leader != "" {
		w.operate(&status)
	}
	return w.judge(&status)
}

func (w *world) stopReaders() {
	for _, r := range w.readers {
		if r.isRunning() {
			r.stop(false)
		}
	}
}

// note adds a line to the log of the nodes.
func (w *world) note(format string, args ...any) {
	_, _ = fmt.Fprintf(&w.Log, "time=%s WORLD %s\n", time.Now().Format(time.RFC3339Nano), fmt.Sprintf(format, args...))
}
