package e2e_test

import (
	"os"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// outage is a node under load, with its own Postgres and Kafka.
type outage struct {
	postgres *devstack.Postgres
	kafka    *devstack.Kafka
	name     string
	load     *load
	sandbox  *sandbox
}

func TestKafkaOrPostgresOutage_LosesNothing(t *testing.T) {
	tier.Set(t, tier.Postgres)
	t.Parallel()
	o := newOutage(t)
	t.Run("Kafka", o.checkKafkaOutage)
	t.Run("Postgres", o.checkPostgresOutage)
}

// This binary has a planted bug: it confirms changes before they are published. If that went
// unnoticed, the test above would prove nothing.
func TestPlantedBug_ConfirmingUnpublishedChangesIsDetected(t *testing.T) {
	tier.Set(t, tier.Soak)
	t.Parallel()
	newOutage(t).checkEarlyConfirmationIsDetected(t)
}

func newOutage(t *testing.T) *outage {
	t.Helper()
	devtest.InstallComponents(t, devstack.ComponentPostgres, devstack.ComponentKafka)
	o := &outage{}
	var err error
	o.postgres, err = devstack.StartPostgres(t.Context(), devstack.PostgresConfig{
		Settings: map[string]string{"wal_sender_timeout": "15s", "max_connections": "50"},
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { noError(t, o.postgres.Close()) })

	o.kafka, err = devstack.StartKafka(t.Context(), devstack.KafkaConfig{
		// A killed broker can rejoin only after the controller has expired its previous session.
		Settings: map[string]string{"broker.session.timeout.ms": "3000", "broker.heartbeat.interval.ms": "500"},
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { noError(t, o.kafka.Close()) })
	return o
}

func noError(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Error(err)
	}
}

// begin creates a database and a config file.
func (o *outage) begin(t *testing.T, name string, f buildVariant) {
	t.Helper()
	o.name = name
	if err := o.postgres.CreateDatabase(t.Context(), name); err != nil {
		t.Fatal(err)
	}

	o.load = newLoad(o.postgres.URL(name), devtest.Topic(t), tier.Seed(t))
	o.load.pace = writers / 2 // most of the load is written while a server starts
	execute(t, o.load.url, schema)
	o.sandbox = newSandbox(t, f, kafkaSection(o.kafka.Brokers(), partitions),
		pipelineText(name, o.load.url, o.load.tables()))
}

// end verifies the run and stops the node.
func (o *outage) end(t *testing.T, n *node, w *watcher) {
	t.Helper()
	reportProblems(t, o.verify(t, n, w))
	if code := n.terminate(t); code != 0 {
		t.Errorf("got exit status %d after SIGTERM, want 0", code)
	}
}

func (o *outage) verify(t *testing.T, n *node, w *watcher) []string {
	t.Helper()
	n.awaitState(t, "streaming")
	o.load.finish(t)
	awaitDrained(t, o.load.url, "kafkasync_"+o.name)
	restarts := o.sandbox.restarts(t)
	t.Logf("%d runs of the pipeline ended by themselves", restarts)
	_, problems := verifyRun(t, o.load, o.kafka.Brokers(), o.sandbox.gaps(t), w.end(), 1+restarts)
	return problems
}

func (o *outage) checkKafkaOutage(t *testing.T) {
	o.begin(t, "kafka_away", raceBuild)
	unreachable := "Kafka at " + o.kafka.Brokers() + " is unreachable"

	// Kafka is down before the node starts.
	o.stop(t, o.kafka.Stop)
	out, _, code := o.sandbox.command(t, "check")
	if problem := missingText("check", out, "K01", unreachable); problem != "" || code != 1 {
		t.Errorf("check without Kafka: got exit status %d, want 1; %s", code, problem)
	}

	n := o.sandbox.start(t)
	n.awaitState(t, "waiting", unreachable)
	if slots := query[int](t, o.load.url, "SELECT count(*)::int FROM pg_replication_slots"); slots != 0 {
		t.Errorf("got %d slots before Kafka was first reachable, want none that retains WAL", slots)
	}

	o.startKafka(t)
	n.awaitState(t, "streaming")
	w := watchPositions(t, o.load.url, "kafkasync_kafka_away", o.sandbox)
	o.load.start(t)
	o.load.awaitProgress(t)

	// Kafka shuts down cleanly for a while.
	o.stop(t, o.kafka.Stop)
	n.awaitState(t, "waiting", unreachable)
	away := 4 * time.Second
	if os.Getenv("E2E_SOAK") != "" {
		away = 20 * time.Second // longer than wal_sender_timeout
	}
	sleep(t, away)
	n.awaitState(t, "waiting", unreachable)
	o.startKafka(t)
	n.awaitState(t, "streaming")
	o.load.awaitProgress(t)

	// Kafka is killed with requests in flight.
	o.stop(t, o.kafka.Kill)
	n.awaitState(t, "waiting", unreachable)
	o.startKafka(t)
	o.end(t, n, w)
}

func (o *outage) stop(t *testing.T, how func() error) {
	t.Helper()
	if err := how(); err != nil {
		t.Fatal(err)
	}
}

func (o *outage) startKafka(t *testing.T) {
	t.Helper()
	if err := o.kafka.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
}

func (o *outage) checkPostgresOutage(t *testing.T) {
	o.begin(t, "postgres_away", raceBuild)
	n := o.sandbox.start(t)
	n.awaitState(t, "streaming")
	w := watchPositions(t, o.load.url, "kafkasync_postgres_away", o.sandbox)
	o.load.start(t)

	for _, how := range []devstack.Shutdown{devstack.Fast, devstack.Immediate, devstack.Immediate, devstack.Fast} {
		o.load.awaitProgress(t)
		before := o.sandbox.restarts(t)
		if err := o.postgres.Restart(t.Context(), how); err != nil {
			t.Fatal(err)
		}
		eventually(t, time.Minute, func() string { return o.sandbox.restartsProblem(t, before+1) })
		n.awaitState(t, "streaming")
	}

	o.load.awaitProgress(t)
	o.end(t, n, w)
}

func (o *outage) checkEarlyConfirmationIsDetected(t *testing.T) {
	o.begin(t, "confirming", confirmBeforeAckBuild)
	n := o.sandbox.start(t)
	n.awaitState(t, "streaming")
	w := watchPositions(t, o.load.url, "kafkasync_confirming", o.sandbox)
	o.load.start(t)
	o.load.awaitProgress(t)

	o.stop(t, o.kafka.Stop)
	n.awaitState(t, "waiting", "is unreachable") // by then it has committed what it had read

	n.kill(t)
	o.startKafka(t)
	n = o.sandbox.start(t)

	problems := strings.Join(o.verify(t, n, w), "\n")
	if !strings.Contains(problems, "EARLY") && !strings.Contains(problems, "LOST") {
		t.Errorf("got %q, want an EARLY confirmation or a LOST message", problems)
	}
}
