package e2e_test

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// newShop returns an installation on the shared Kafka, with its own database. The tables products,
// a and b have 50 rows each, and the topics PREFIX-TABLE.
func newShop(t *testing.T, prefix string) (*sandbox, *sourceDB) {
	db := newPostgresDB(t)
	for _, table := range []string{"products", "a", "b"} {
		db.exec("CREATE TABLE " + table + " (id int PRIMARY KEY); INSERT INTO " + table + " SELECT generate_series(1, 50)")
	}

	rules := fmt.Sprintf("- {match: public.*, topic: '%s-{table}'}", prefix)
	return newSandbox(t, plainBuild, kafkaSection(devtest.Kafka(t).Brokers(), 3), withBackfill(db.pipeline(rules))), db
}

func (s *sandbox) checkFindsOtherOwner(t *testing.T, parts ...string) {
	t.Helper()
	out, _, code := s.command(t, "check")
	if code != 1 {
		t.Errorf("check: got exit status %d, want 1", code)
	}
	checkContains(t, "check", oneLine(out), append(parts, "K13")...)
}

func TestStaging_WritesNothingUntilItAdopts(t *testing.T) {
	tier.Set(t, tier.Repair)
	t.Parallel()

	prefix := devtest.Topic(t)
	products := prefix + "-products"
	production, _ := newShop(t, prefix)
	owner := production.start(t)
	awaitRecords(t, 1, products, "sweep=")

	staging, db := newShop(t, prefix)
	staging.write(t, strings.Replace(staging.text(t), staging.name, production.name, 1))
	host, _ := os.Hostname()
	staging.checkFindsOtherOwner(t, "the name "+production.name+" belongs to another kafkasync", "on host "+host)

	staging.start(t).awaitState(t, "stopped", "belongs to another kafkasync", "set another top-level name", "kafkasync adopt --yes")
	db.exec("TRUNCATE products")
	checkContains(t, "the dry run", oneLine(staging.dryRun(t, "adopt")), "takes over the name", "on host "+host)

	if got := query[int](t, db.url, "SELECT count(*) FROM pg_replication_slots WHERE database = current_database()"); got > 0 {
		t.Errorf("got %d slots in staging, want none", got)
	}
	if got := countRecords(t, products, "pipeline="+db.name); got > 0 {
		t.Errorf("got %d messages of staging, want none", got)
	}
	production.awaitStatusText(t, "All is well")

	staging.mustRun(t, "adopt", "--yes")
	owner.awaitState(t, "stopped", "belongs to another kafkasync")
}

// dryRun returns what a command prints without --yes.
func (s *sandbox) dryRun(t *testing.T, args ...string) string {
	t.Helper()
	out, errs, _ := s.command(t, args...)
	return out + errs
}

func TestTopicOfOtherProgram_WaitsForAdoptionAndStopsNoOtherTable(t *testing.T) {
	tier.Set(t, tier.Repair)
	t.Parallel()

	prefix := devtest.Topic(t)
	brokers := devtest.Kafka(t).Brokers()
	taken := []string{prefix + "-products", prefix + "-later"}
	for _, topic := range taken {
		createTopic(t, brokers, topic)
		must(t, newClient(t, brokers).ProduceSync(t.Context(), &kgo.Record{Topic: topic, Value: []byte("theirs")}).FirstErr())
	}

	s, db := newShop(t, prefix)
	s.checkFindsOtherOwner(t, taken[0], "another program")
	s.start(t)
	awaitRecords(t, 1, prefix+"-a", "sweep=")

	db.exec("CREATE TABLE later (id int PRIMARY KEY); INSERT INTO later VALUES (1); DELETE FROM products WHERE id = 7")
	s.awaitStatusText(t, taken[0], taken[1], "records from another program", "kafkasync adopt --yes")
	db.exec("INSERT INTO later VALUES (2); INSERT INTO a VALUES (51)")
	awaitRecords(t, 1, prefix+"-a", `{"id":51}`, "op=c", "installation=")

	for _, topic := range taken {
		if got := recordsOf(t, topic); !slices.Equal(got, []string{"theirs"}) {
			t.Errorf("got %q in %s, want only the other program's record", got, topic)
		}
	}

	s.mustRun(t, "adopt", "--yes")
	awaitRecords(t, 49, taken[0], "op=r")
	awaitRecords(t, 1, taken[1], `{"id":2}`)
	s.awaitStatusText(t, "All is well")
}

func TestMovedTable_GetsNoTruncateFromItsFormerInstallation(t *testing.T) {
	tier.Set(t, tier.Repair)
	t.Parallel()

	prefix := devtest.Topic(t)
	former, db := newShop(t, prefix)
	former.start(t)
	former.awaitStatusText(t, "All is well")

	next, moved := newShop(t, prefix)
	next.start(t)
	next.awaitStatusText(t, prefix+"-products", "the pipeline "+db.name+" of installation")
	next.mustRun(t, "adopt", "--yes")
	next.awaitStatusText(t, "All is well")

	db.exec("TRUNCATE a; DROP TABLE products")
	former.awaitStatusText(t, "dropped table public.products get a truncate at")
	former.mustRun(t, "table", "forget", db.name, "public.products", "--truncate", "--yes")
	former.awaitStatusText(t, "another installation has published to the same topic")

	for _, topic := range []string{prefix + "-products", prefix + "-a"} {
		if got := countRecords(t, topic, "op=t"); got > 0 || countRecords(t, topic, "pipeline="+moved.name) == 0 {
			t.Errorf("got %d truncates in %s, want none, and the messages of its new owner", got, topic)
		}
	}
}

func TestAdopt_MakesClusterWholeAfterLossOfEveryDataDir(t *testing.T) {
	tier.Set(t, tier.Repair)

	for _, flavour := range []string{"postgres", "mysql"} {
		t.Run(flavour, func(t *testing.T) {
			w := newStoreCluster(t, sourceDBs()[flavour](t))
			w.startAll()

			for _, id := range nodeIDs {
				w.kill(t, id)
				must(t, os.RemoveAll(filepath.Join(w.sandboxes[id].dir, "data")))
			}
			w.change(200)
			sweeps := countRecords(t, w.topic, "sweep=")

			w.start(t, nodeIDs...)
			w.anyNode().awaitStatusText(t, "belongs to another kafkasync")
			w.anyNode().mustRun(t, "adopt", "--yes")

			w.change(100)
			w.awaitEqual("the adoption")
			awaitRecords(t, sweeps+1, w.topic, "sweep=")
			w.anyNode().awaitStatusText(t, "All is well")
		})
	}
}
