package e2e_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

func TestKill_RepeatedKillsLoseNothing(t *testing.T) {
	tier.Set(t, tier.Smoke)
	r := newKillRun(t, raceBuild)
	r.ddl = startSchemaChanger(t, r.load, r.sandbox, killSlot)

	proved, problems := r.kill(t, envInt(t, "E2E_KILLS", 10))
	reportProblems(t, problems)
	reportProblems(t, r.load.unverified(proved))

	// After a clean shutdown, nothing is resent.
	before := endOffsets(t, r.brokers, r.load.topicNames()...)
	if code := r.node.terminate(t); code != 0 {
		t.Fatalf("got exit status %d after SIGTERM, want 0", code)
	}

	n := r.sandbox.start(t)
	n.awaitState(t, "streaming")
	execute(t, r.load.url, "INSERT INTO ledger VALUES (-1)")
	awaitDrained(t, r.load.url, killSlot)
	if got := endOffsets(t, r.brokers, r.load.topicNames()...).total() - before.total(); got != 1 {
		t.Errorf("got %d messages after an orderly restart and one INSERT, want 1", got)
	}

	if code := n.terminate(t); code != 0 {
		t.Errorf("got exit status %d after SIGTERM, want 0", code)
	}
}

// This binary has a planted bug: it skips the first batch that it reads after a kill. If the loss
// went unnoticed, the test above would prove nothing.
func TestLossChecker_DetectsInjectedBugThatSkipsABatchAfterRestart(t *testing.T) {
	tier.Set(t, tier.Soak)
	r := newKillRun(t, skipFirstBatchBuild)
	const kills = 2
	for range kills {
		// Kill the node while it is idle. Otherwise the skipped batch may have been published
		// before.
		r.load.finish(t)
		awaitDrained(t, r.load.url, killSlot)
		r.node.kill(t)
		r.load.start(t)
		r.load.awaitProgress(t)
		r.node = r.sandbox.start(t)
		r.node.awaitState(t, "streaming")
	}

	_, problems := r.verify(t, kills+1)
	if got := strings.Join(problems, "\n"); !strings.Contains(got, "LOST") {
		t.Errorf("got %q, want a LOST message among the problems", got)
	}
}

const killSlot = "kafkasync_killed"

// killRun is a node under load that is killed.
type killRun struct {
	brokers string
	load    *load
	sandbox *sandbox
	node    *node
	samples *watcher
	ddl     *schemaChanger // changes the schema; may be nil
	rng     *rand.Rand
}

func newKillRun(t testing.TB, f buildVariant) *killRun {
	t.Helper()
	seed := tier.Seed(t)
	r := &killRun{brokers: devtest.Kafka(t).Brokers(), rng: rand.New(rand.NewPCG(seed, writers))}
	r.load = newLoad(devtest.Database(t), devtest.Topic(t), seed)
	execute(t, r.load.url, schema)

	r.sandbox = newSandbox(t, f, kafkaSection(r.brokers, partitions),
		pipelineText("killed", r.load.url+streamEarly, r.load.tables()))

	r.node = r.sandbox.start(t)
	r.node.awaitState(t, "streaming")
	r.load.start(t)
	r.samples = watchPositions(t, r.load.url, killSlot, r.sandbox)
	return r
}

// kill kills and restarts the node the given number of times, and returns the result of verify.
func (r *killRun) kill(t testing.TB, times int) (verifiedCounts, []string) {
	t.Helper()
	for range times {
		if r.rng.IntN(3) > 0 { // otherwise it may be killed before it has read anything
			r.node.awaitState(t, "streaming")
		}
		sleep(t, randomDuration(r.rng, 600*time.Millisecond))
		if r.rng.IntN(8) == 0 { // a new table takes a few seconds to be captured
			sleep(t, randomDuration(r.rng, 5*time.Second))
		}

		if !r.node.alive() {
			t.Fatal("kafkasync has ended by itself")
		}

		r.load.requireNoError(t)
		r.node.kill(t)
		r.node = r.sandbox.start(t)
	}

	r.node.awaitState(t, "streaming")
	if r.ddl != nil {
		t.Logf("the schema was changed: %v", r.ddl.finish(t))
		r.sandbox.awaitCovered(t, r.load)
		r.load.awaitProgress(t)
		r.insertIntoChangeable(t)
	}
	return r.verify(t, times+1)
}

// insertIntoChangeable gives each table that may have just been captured a row that no gap excuses.
// The load picks tables at random, and can miss one.
func (r *killRun) insertIntoChangeable(t testing.TB) {
	t.Helper()
	conn, err := r.load.connect(t.Context())
	must(t, err)
	defer func() { _ = conn.Close(t.Context()) }()

	for _, name := range r.load.changeable() {
		insert := func(s *step, ctx context.Context) error {
			return s.run(ctx, name, kafkasync.Created, r.load.table(name).insert(), r.load.ids.Add(1))
		}
		devtest.Until(t, time.Minute, "an insert into "+name+" commits", func() bool {
			committed, err := r.load.transact(t.Context(), conn, r.rng, insert) // rolls back at random
			must(t, err)
			return committed
		})
	}
}

// verify stops the load, waits for the pipeline, and returns the violations. runs is the number of
// times that the pipeline started.
func (r *killRun) verify(t testing.TB, runs int) (verifiedCounts, []string) {
	t.Helper()
	r.load.finish(t)
	awaitDrained(t, r.load.url, killSlot)

	gaps := r.sandbox.gaps(t)
	for _, g := range gaps {
		t.Logf("gap of %s from %q to %q: %s", g.Table, g.From, g.To, g.Cause)
	}
	return verifyRun(t, r.load, r.brokers, gaps, r.samples.end(), runs)
}

// unverified reports the tables and operations for which the run verified no change.
func (l *load) unverified(proved verifiedCounts) []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	var problems []string
	for _, k := range l.active {
		for _, op := range []kafkasync.Op{kafkasync.Created, kafkasync.Updated, kafkasync.Deleted} {
			if proved[l.topic(k.name)][op] == 0 && (l.lives[k.name] == nil || op == kafkasync.Created) {
				problems = append(problems,
					fmt.Sprintf("got no verified %s of %s, want at least one", op, k.name))
			}
		}
	}
	return problems
}

// pipelineText returns the config text of a Postgres pipeline.
func pipelineText(name, url, tables string) string {
	return fmt.Sprintf("- name: %s\n  source: {postgres: {url: %q}}\n  backfill: off\n  tables:\n%s",
		name, url, indent(indent(tables)))
}

// streamEarly is a parameter of a Postgres URL. With it, the server sends a transaction before its
// end unless it is small.
const streamEarly = "?logical_decoding_work_mem=64kB"

// sleep waits for d, or until the test ends.
func sleep(t testing.TB, d time.Duration) {
	t.Helper()
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-t.Context().Done():
	}
}
