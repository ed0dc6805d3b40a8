package e2e_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// An old leader would read the store's record without its tenants.
func TestUpgrade_StoreWithTenantsStartsOnceAllNodesAreUpgraded(t *testing.T) {
	tier.Set(t, tier.Soak)
	t.Parallel()

	db := newTenantDB(t, "postgres")
	db.create("t_a", "a")
	db.create("t_b", "b")
	target := newTenantCache(t, db)

	pipeline := fmt.Sprintf("- {name: %s, source: {postgres: {url: %q}}, "+
		"tables: [{match: shared.currencies, topic: %s}]}", db.role, db.url, devtest.Topic(t))
	c := newTestCluster(t, raceBuild, kafkaSection(devtest.Kafka(t).Brokers(), 2), pipeline)

	program := c.sandboxes["a"].binary
	for _, s := range c.sandboxes {
		s.binary = release(t, "942d3f84") // v0.8.0, the last release without tenants
	}
	c.start(t, nodeIDs...)
	c.awaitHealthy(t)

	c.text += storesSection("{match: 't_*'}", tenantQuery, target.entry)
	upgrade := func(id string) {
		c.terminate(t, id)
		c.sandboxes[id].binary = program
		c.rewrite(t, id, pipeline)
		c.start(t, id)
		c.awaitHealthy(t)
	}

	startStores := func() process {
		return launch(t, "kafkasync stores", c.sandboxes["a"].newCmd(context.WithoutCancel(t.Context()), "stores"))
	}

	// Each step has a new process, which has heard only from the leader of that step.
	checkStoreWaits := func(step string) {
		p := startStores()
		defer p.kill(t)

		eventually(t, time.Minute, func() string {
			return missingText(step, p.Log(), "a node runs a release that does not support tenants")
		})
		if docs, err := target.read(t.Context()); err != nil || len(docs) > 0 {
			t.Fatalf("%s: got %d documents and %v, want none", step, len(docs), err)
		}
	}

	// A node that stops hands over its leadership.
	upgrade("a")
	for c.leader(t) == "a" {
		upgrade("a")
	}
	checkStoreWaits("under an old leader")

	upgrade("b")
	c.terminate(t, "c")
	c.leader(t)
	c.start(t, "c")
	c.awaitHealthy(t)
	checkStoreWaits("beside an old follower")

	startStores()
	upgrade("c")
	db.exec("t_b", "UPDATE $.categories SET name = 'b changed'")
	c.anyNode().mustRun(t, "store", "wait", "products", "--timeout", "100s", "--strict")

	got, err := target.read(t.Context())
	must(t, err)
	if problem := got.diff(db.documents("t_a", "t_b")); problem != "" {
		t.Error(problem)
	}
}

func TestUpgrade_TenantsThatDifferNeedNoPass(t *testing.T) {
	tier.Set(t, tier.Soak)
	t.Parallel()
	for _, flavour := range []string{"postgres", "mysql", "mariadb"} {
		t.Run(flavour, func(t *testing.T) {
			db := newCountingTenantDB(t, flavour)
			db.createPriced("t_a")
			db.createPriced("t_b")
			db.drifts()["bigint keys"]("t_b")
			db.analyze("t_b")

			s := newQuietTenantFixture(t, db, newTenantCache(t, db))
			program := s.binary
			restart := func(binary string) {
				s.binary = binary
				s.run("{match: 't_*'}", pricedQuery)
			}

			want := db.pricedDocuments("t_a", "t_b")
			restart(release(t, lastRelease))
			s.requireDocuments("the initial load", want, "--strict")
			s.checkNoPass("the upgrade", want, func() { restart(program) })

			restart(release(t, lastRelease))
			db.exec("t_b", "UPDATE $.categories SET name = 'changed' WHERE id = 1")
			s.requireDocuments("a change after the rollback", db.pricedDocuments("t_a", "t_b"), "--strict")
		})
	}
}

func TestUpgrade_WaitUnderOldLeaderNeedsNoPass(t *testing.T) {
	tier.Set(t, tier.Soak)
	t.Parallel()

	db := newTenantDB(t, "postgres")
	db.createPriced("t_a")
	db.createPriced("t_b")
	want := db.pricedDocuments("t_a", "t_b")

	s := newTenantFixture(t, db, newTenantCache(t, db))
	s.rewrite(t, fmt.Sprintf("brokers: [%s]", devtest.Kafka(t).Brokers()), db.quietPipeline())
	s.addToken(t)
	s.write(t, s.text(t)+storesSection("{match: 't_*'}", pricedQuery, s.target.entry))

	ctx := context.WithoutCancel(t.Context())
	newStores := s.newCmd(ctx, "stores")
	s.binary = release(t, conditionlessRelease)
	launch(t, "the old node", s.newCmd(ctx, "run", "--stores=false"))
	launch(t, "kafkasync stores", newStores)
	s.requireDocuments("the initial load", want, "--strict")

	s.checkNoPass("waits", want, func() {
		for range 3 {
			s.requireDocuments("a wait", want, "--strict")
		}
	})
}
