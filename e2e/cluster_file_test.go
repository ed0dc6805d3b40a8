package e2e_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// The cluster uses mutual TLS. A table is added to the config file of one node at a time. While the
// files differ, only a node with the newer file may lead: any other leader hands over as soon as
// such a node is available.
func TestCluster_AddsTableByRollingConfigChange(t *testing.T) {
	tier.Set(t, tier.Control)
	t.Parallel()

	url := devtest.Database(t)
	topic := devtest.Topic(t)
	brokers := devtest.Kafka(t).Brokers()
	execute(t, url, "CREATE TABLE products (id int PRIMARY KEY)", "CREATE TABLE orders (id int PRIMARY KEY)")

	products := fmt.Sprintf("- {match: public.products, topic: %s-products}", topic)
	older := pipelineText("rolling", url, products)
	newer := pipelineText("rolling", url, products+fmt.Sprintf("\n- {match: public.orders, topic: %s-orders}", topic))

	c := newTestCluster(t, raceBuild, fmt.Sprintf("brokers: [%s]", brokers), older)
	c.enableTLS(t, older)

	c.start(t, nodeIDs...)
	c.awaitHealthy(t)
	c.runCheck(t)

	first := c.follower(t)
	c.restartWith(t, first, newer)
	if _, errs, code := c.anyNode().command(t, "member", "transfer", first, "--yes"); code != 0 {
		t.Fatalf("member transfer: got exit status %d and %s, want 0", code, errs)
	}

	eventually(t, time.Minute, func() string {
		p, err := c.sandboxes[first].pipeline(t.Context())
		if err != nil || !slices.Contains(p.Tables, "public.orders") {
			return fmt.Sprintf("got the tables %v (%v), want public.orders among them", p.Tables, err)
		}
		return ""
	})

	execute(t, url, "INSERT INTO orders VALUES (1)", "INSERT INTO products VALUES (1)")
	awaitDrained(t, url, "kafkasync_rolling")

	// The other nodes have the older file, so their leader waits and reports the fix.
	c.kill(t, first)
	execute(t, url, "INSERT INTO orders VALUES (2)")
	c.awaitOmittedTableError(t)

	out, _, _ := c.anyNode().command(t, "status")
	if !strings.Contains(oneLine(out), "the node's config file omits public.orders of pipeline rolling") {
		t.Errorf("got %s, want the nodes whose file lacks the table", out)
	}

	// Once the node with the newer file is back, it leads.
	began := time.Now()
	c.start(t, first)
	if got := c.leader(t); got != first {
		t.Errorf("got the leader %s, want %s, which has the newer file", got, first)
	}
	t.Logf("the pipeline streams %s after the node with the newer file was started",
		time.Since(began).Round(time.Millisecond))

	c.checkHandoverLogs(t, first)
	for _, id := range nodeIDs {
		if id != first {
			c.restartWith(t, id, newer)
		}
	}

	execute(t, url, "INSERT INTO orders VALUES (3)", "INSERT INTO products VALUES (3)")
	awaitDrained(t, url, "kafkasync_rolling")
	c.requireNoErrors(t)

	found := map[string][]string{}
	names := []string{topic + "-orders", topic + "-products"}
	readTo(t, brokers, endOffsets(t, brokers, names...), func(r *kgo.Record) {
		found[r.Topic] = append(found[r.Topic], string(r.Key))
	})
	for name, want := range map[string][]string{names[0]: {"1", "2", "3"}, names[1]: {"1", "3"}} {
		for _, key := range want {
			if !slices.Contains(found[name], key) {
				t.Errorf("%s: got the keys %v, want %v", name, found[name], want)
			}
		}
	}

	c.checkRemoveAndAdd(t)
}

// checkHandoverLogs checks that both sides have logged each handover to a node. There is more than
// one if the other node with the older file wins an election meanwhile, so
// TestLeadership_MovesToNodeWhoseConfigListsMoreCapturedTables counts the lines of a single
// handover.
func (c *testCluster) checkHandoverLogs(t testing.TB, to string) {
	t.Helper()
	var offered []string
	for _, n := range c.nodes {
		offered = append(offered,
			linesWith(n.Log(), "transferring leadership to a node whose config file is complete")...)
	}

	taken := linesWith(c.nodes[to].Log(),
		"this node takes over leadership from a node whose config file omits captured tables")
	if len(taken) == 0 || len(taken) > len(offered) {
		t.Errorf("got %q from node %s and %q from the others, want a line on both sides of each handover",
			taken, to, offered)
	}
}

// restartWith restarts a node with other pipelines in its config file.
func (c *testCluster) restartWith(t testing.TB, id, pipelines string) {
	t.Helper()
	c.terminate(t, id)
	c.rewrite(t, id, pipelines)
	c.start(t, id)
	c.awaitHealthy(t)
}

// awaitOmittedTableError waits until the pipeline reports a captured table that no rule matches.
func (c *testCluster) awaitOmittedTableError(t testing.TB) {
	t.Helper()
	var status api.Status
	eventually(t, time.Minute, func() (problem string) {
		var err error
		if status, err = c.anyNode().status(t.Context()); err != nil {
			return err.Error()
		}
		return missingText("the pipeline's error", status.Pipelines[0].Error,
			"public.orders is captured by this pipeline, but no longer matches any rule in the config file")
	})
}

// requireNoErrors fails the test if a node or the pipeline reports an error.
func (c *testCluster) requireNoErrors(t testing.TB) {
	t.Helper()
	status, err := c.anyNode().status(t.Context())
	if err != nil {
		t.Fatal(err)
	}

	for _, n := range status.Cluster.Nodes {
		if n.Error != "" {
			t.Errorf("node %s: got %q, want nothing to be wrong", n.ID, n.Error)
		}
	}
	if p := status.Pipelines[0]; p.Error != "" || p.State != "streaming" {
		t.Errorf("got the pipeline %s, %q, want it to stream", p.State, p.Error)
	}
}
