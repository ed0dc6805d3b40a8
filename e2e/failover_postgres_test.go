package e2e_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// postgresPair is a primary and a standby to promote, with a database "shop".
type postgresPair struct {
	primary, standby *devstack.Postgres
	url              string // selects the server that accepts writes
}

func newPostgresPair(t *testing.T, version string) *postgresPair {
	t.Helper()
	devtest.InstallComponents(t, devstack.PostgresComponent(version))
	var w postgresPair
	var err error
	w.primary, err = devstack.StartPostgres(t.Context(), devstack.PostgresConfig{
		Version: version, Settings: map[string]string{"fsync": "off", "max_connections": "50"},
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { noError(t, w.primary.Close()) })

	if w.standby, err = w.primary.StartStandby(t.Context(), devstack.PostgresConfig{}); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { noError(t, w.standby.Close()) })

	if err := w.primary.CreateDatabase(t.Context(), "shop"); err != nil {
		t.Fatal(err)
	}
	w.url = fmt.Sprintf("postgres://postgres@%s,%s/shop?target_session_attrs=read-write",
		w.primary.Addr(), w.standby.Addr())
	return &w
}

// fail kills the primary and promotes the standby.
func (pp *postgresPair) fail(t *testing.T) {
	t.Helper()
	if err := pp.primary.Kill(); err != nil {
		t.Fatal(err)
	}
	if err := pp.standby.Promote(t.Context()); err != nil {
		t.Fatal(err)
	}
}

// awaitTimeline waits until the pipeline has a position on that timeline.
func (s *sandbox) awaitTimeline(t *testing.T, timeline string) {
	t.Helper()
	eventually(t, 2*time.Minute, func() string {
		p, err := s.pipeline(t.Context())
		if err != nil {
			return err.Error()
		}
		if parts := strings.Split(p.Position, ":"); len(parts) != 3 || parts[1] != timeline {
			return fmt.Sprintf("the pipeline is %s at %s, want timeline %s: %s", p.State, p.Position, timeline, p.Error)
		}
		return ""
	})
}

func TestPostgresFailover_FollowsPromotedStandby(t *testing.T) {
	tier.Set(t, tier.Postgres)
	t.Parallel()

	w := newPostgresPair(t, "18")
	// Otherwise the published WAL could be ahead of the new primary's.
	execute(t, w.primary.URL("postgres"),
		fmt.Sprintf("ALTER SYSTEM SET synchronized_standby_slots = '%s'", w.standby.StandbySlot()),
		"SELECT pg_reload_conf()")

	l := newLoad(w.url, devtest.Topic(t), tier.Seed(t))
	execute(t, l.url, schema)
	brokers := devtest.Kafka(t).Brokers()
	s := newSandbox(t, raceBuild, kafkaSection(brokers, partitions), pipelineText("followed", l.url, l.tables()))
	n := s.start(t)
	n.awaitState(t, "streaming")

	// A standby that found no slot to sync retries only after half a minute, or at startup.
	if err := w.standby.Restart(t.Context(), devstack.Fast); err != nil {
		t.Fatal(err)
	}
	if err := w.standby.WaitSlotSynced(t.Context(), "kafkasync_followed", "0/0"); err != nil {
		t.Fatal(err)
	}

	samples := watchPositions(t, l.url, "kafkasync_followed", s)
	l.start(t)
	l.awaitProgress(t)

	w.fail(t)
	l.awaitProgress(t)
	s.awaitTimeline(t, "2")
	n.awaitState(t, "streaming")

	l.finish(t)
	awaitDrained(t, l.url, "kafkasync_followed")

	gaps := s.gaps(t)
	_, problems := verifyRun(t, l, brokers, gaps, samples.end(), 1+s.restarts(t))
	// Transactions that only the old primary had are gone, and were not published.
	gone := len(problems)
	problems = slices.DeleteFunc(problems, func(problem string) bool {
		return strings.HasPrefix(problem, "the database has lost transaction")
	})
	t.Logf("the new primary lacks %d transactions; the end of the log:\n%s", gone-len(problems), n.Tail(10))
	reportProblems(t, problems)

	if stopped := linesWith(n.Log(), "level=ERROR"); len(gaps) != 0 || len(stopped) != 0 {
		t.Errorf("got the gaps %v and the errors %q, want none", gaps, stopped)
	}
	w.checkOldPrimaryIgnored(t, s, n, l)
}

// checkOldPrimaryIgnored starts the old primary next to the new one. It is the first host in the
// URL and accepts writes, so a starting node connects to it, but must not stream from it.
func (pp *postgresPair) checkOldPrimaryIgnored(t *testing.T, s *sandbox, n *node, l *load) {
	t.Helper()
	if err := pp.primary.Start(t.Context()); err != nil {
		t.Fatal(err)
	}

	before := endOffsets(t, devtest.Kafka(t).Brokers(), l.topicNames()...).total()
	// A streaming node stays on the new primary, and so do its catalog connections.
	execute(t, pp.standby.URL("shop"), "CREATE TABLE late (id int PRIMARY KEY)",
		"SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name LIKE 'kafkasync%' "+
			"AND backend_type = 'client backend'")
	eventually(t, time.Minute, func() string {
		p, err := s.pipeline(t.Context())
		if err != nil || !slices.Contains(p.Tables, "public.late") {
			return fmt.Sprintf("got the tables %v (%v), want public.late of the new primary", p.Tables, err)
		}
		return ""
	})

	execute(t, pp.standby.URL("shop"), "INSERT INTO ledger VALUES (-1)")
	eventually(t, time.Minute, func() string {
		if got := endOffsets(t, devtest.Kafka(t).Brokers(), l.topicNames()...).total() - before; got != 1 {
			return fmt.Sprintf("got %d messages, want the one of the new primary", got)
		}
		return ""
	})

	if code := n.terminate(t); code != 0 {
		t.Errorf("got exit status %d after SIGTERM, want 0", code)
	}
	execute(t, pp.primary.URL("shop"), "INSERT INTO ledger VALUES (-2)")
	n = s.start(t)
	n.awaitState(t, "stopped", "the server is on timeline 1, but the pipeline's checkpoint at ",
		" is on timeline 2: the server is the old primary from before a failover",
		"stop this server and point source.postgres.url at the current primary")

	if code := n.terminate(t); code != 0 {
		t.Errorf("got exit status %d after SIGTERM, want 0", code)
	}
	noError(t, pp.primary.Stop())
	n = s.start(t)
	n.awaitState(t, "streaming")
	execute(t, pp.standby.URL("shop"), "INSERT INTO ledger VALUES (-3)")
	awaitDrained(t, pp.standby.URL("shop"), "kafkasync_followed")

	if got := endOffsets(t, devtest.Kafka(t).Brokers(), l.topicNames()...).total() - before; got != 2 {
		t.Errorf("got %d messages since the old primary came back, want the two of the new one", got)
	}
	if code := n.terminate(t); code != 0 {
		t.Errorf("got exit status %d after SIGTERM, want 0", code)
	}
}

func TestPostgresFailover_MissingSlotStopsPipelineAndSuggestedCommandWorks(t *testing.T) {
	tier.Set(t, tier.Postgres)
	t.Parallel()

	w := newPostgresPair(t, "") // a version that does not sync slots
	s := newScenarioAt(t, w.standby, "left_behind", w.url)
	s.begin()
	s.writePublished()
	if err := w.standby.WaitReplayed(t.Context(), formatLSN(s.position("pg_current_wal_lsn()"))); err != nil {
		t.Fatal(err)
	}

	w.fail(t)
	s.writeLost()
	message := s.awaitHalted("stopped", "the replication slot kafkasync_left_behind does not exist on this server. "+
		"The server was promoted or restored from a backup without the slot (server on timeline 2, "+
		"checkpoint on timeline 1)")

	s.runFix(s.commandIn(message)...)
	s.writePublished()
	s.checkGaps(s.gaps(len(scenarioTables)), false)
	s.sandbox.awaitTimeline(t, "2")
	s.end()
}
