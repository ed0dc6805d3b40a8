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
	"github.com/kafkasync/kafkasync/internal/control/roster"
	"github.com/kafkasync/kafkasync/internal/dev/sim"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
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
	staging  *staging // nil until the config file is copied

	steps    []timedStep // the next first
	lastStep time.Time
	struck   map[eventKind]int // the events that have had an effect

	emptied  map[string]time.Time // the tables whose restore has failed, and since when
	unlogged map[rowKey]bool      // the rows that have gone without a message
	renames  map[string]renamed   // by table
	refused  []string             // the topics that Kafka denies now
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
		defer func() { w.staging.shutdown() }()

		w.catalog.journal.logsOldNames = p.tracked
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

// lastingAfter replaces the hour for which a group of another client must be in use before the
// nodes report its losses.
const lastingAfter = 40 * time.Second

// newInstallation returns nodes that have not started, and their database.
func newInstallation(t *testing.T, s setup) (*sim.Cluster, *catalog) {
	cluster := sim.NewClusterOf(t, s.nodes(), s.pipelineKeys(nil))
	tables := newCatalog(cluster.DB, s)

	var pageTime time.Duration
	if s.slowPages {
		pageTime = time.Second
	}

	cluster.PrepareNode = func(parts *node.Dependencies) {
		// An idle hour takes a second of CPU.
		parts.Timing.RoutineEvery = 2 * time.Minute
		parts.Timing.LastingAfter = lastingAfter
		if !s.threeNodes {
			parts.Raft.ElectionTimeout *= 10 // as for a single node, which has no address
		}

		open := parts.NewSource
		parts.NewSource = func(c *config.Config, p config.Pipeline, sel source.Selector, heals bool, log *slog.Logger) (database.Source, error) {
			db, err := open(c, p, sel, heals, log)
			return catalogSource{db, tables, sel, pageTime}, err
		}
	}
	return cluster, tables
}

func newWorld(t *testing.T, p plan) *world {
	w := &world{plan: p, struck: map[eventKind]int{}, emptied: map[string]time.Time{}, unlogged: map[rowKey]bool{}}
	w.Cluster, w.catalog = newInstallation(t, p.setup)
	w.renames = map[string]renamed{}
	w.operator = operator{seen: map[string]time.Time{}, newRules: map[string]string{}}
	w.judges.droppedAt = map[string]int{}

	for i, spec := range p.readers {
		r := &reader{readerSpec: spec, name: fmt.Sprint(spec.kind, i), world: w, offsets: map[rdkafka.PartitionKey]int64{}}
		r.names, r.topics = slices.Clone(tableNames), p.topics()
		r.kept = map[rowKey]stored{}
		w.readers = append(w.readers, r)
	}
	return w
}

// begin starts the servers, and schedules the plan.
func (w *world) begin() {
	for _, topic := range w.plan.allTopics() {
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

// warmUp returns the time before the first event, in which the nodes get to know the groups.
func (w *world) warmUp() time.Duration {
	const twoPolls = 2 * roster.PollEvery

	if w.plan.hasReader(assigning) { // only its commits show that it is in use
		w.after(twoPolls, func() { w.write(event{}) })
		w.after(2*twoPolls+lastingAfter, func() { w.write(event{}) })
		return 3*twoPolls + lastingAfter
	}
	return twoPolls + lastingAfter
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

		// In a wait for an hour to pass, frequent looks would only cost CPU.
		nextLook = time.Now().Add(min(max(time.Since(w.lastStep)/10, 15*time.Second), time.Minute))
	}
}

// look shows the status to the operator and the judges, and reports whether the run is over.
func (w *world) look() (over bool) {
	if len(w.Running) == 0 {
		w.judges.wellSince = time.Time{}
		clear(w.operator.seen) // the next leader needs a poll before its status is current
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
